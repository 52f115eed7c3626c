#!/usr/bin/env python3
"""What a killed process waits for, what it leaves behind, and attribute changes beside the kernel's delayed work.

Each test fixes the order of events with a freeze or a stopped node. test/differential/late tries random orders."""

import contextlib
import fcntl
import json
import mmap
import os
import signal
import struct
import subprocess
import sys
import unittest

import support
from cluster import ClusterTest, read, write
from support import run, tool, wait_until

MIB = 1 << 20
OLD_TIME_NS = 1_000_000_000 * 10**9
# VFS_CAP_REVISION_2, with CAP_NET_RAW permitted.
CAPABILITY = struct.pack("<5I", 0x02000000, 1 << 13, 0, 0, 0)

# After a line of input, one call grows the file by many WRITEs. The second half of its buffer maps the other file.
GROW_DIRECTLY = """
import ctypes, mmap, os, sys
MAP_FIXED, HALF = 0x10, 16 << 20
file, source = os.open(sys.argv[1], os.O_WRONLY | os.O_DIRECT), os.open(sys.argv[2], os.O_RDONLY)
data = mmap.mmap(-1, 2 * HALF)
data.write(b"x" * HALF)
middle = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(data, HALF)))
flags = mmap.MAP_SHARED | MAP_FIXED
assert ctypes.CDLL(None).mmap(middle, ctypes.c_size_t(HALF), mmap.PROT_READ, flags, source, ctypes.c_long(0)) != -1
input("\\n")
os.pwrite(file, data, 0)
"""

# After a line of input, dirties the third page and writes all four. Only the first write asks for the capabilities.
OVERWRITE = """
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR)
os.pwrite(file, b"o", 0)
mapping = mmap.mmap(file, 0)
mapping.read()
input("\\n")
mapping[8192] = mapping[8192]
os.pwrite(file, b"k" * 16384, 0)
"""

# Closes the file, so that its exit sends no FLUSH. After a line of input, io_uring writes one page to the file.
# The second argument says how the descriptor gets O_DIRECT.
WRITE_AFTER_CLOSE = """
import ctypes, fcntl, mmap, os, struct, sys
SETUP, ENTER, REGISTER, REGISTER_FILES, WRITE, FIXED_FILE, SQES = 425, 426, 427, 2, 23, 1, 0x10000000
call = ctypes.CDLL(None).syscall
parameters = ctypes.create_string_buffer(120)
ring = call(SETUP, 1, parameters)
if ring < 0:
    sys.exit()
file = os.open(sys.argv[1], os.O_WRONLY | (os.O_DIRECT if sys.argv[2] == "open" else 0))
fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
assert call(REGISTER, ring, REGISTER_FILES, ctypes.byref(ctypes.c_int(file)), 1) == 0
os.close(file)
data = mmap.mmap(-1, 4096)
data.write(b"d" * 4096)
address = ctypes.addressof(ctypes.c_char.from_buffer(data))
struct.pack_into("BBHiQQI", mmap.mmap(ring, 64, offset=SQES), 0, WRITE, FIXED_FILE, 0, 0, 0, address, 4096)
struct.pack_into("I", mmap.mmap(ring, 4096), struct.unpack_from("I", parameters, 44)[0], 1)
print(flush=True)
input()
assert call(ENTER, ring, 1, 0, 0, None, 0) == 1
input()
"""


def local_status(root, *options):
    """Without --local, status watches a silent node's heartbeat for the whole failure timeout."""
    return run(tool("corral"), "status", "--local", *options, root, check=False).stdout


def waiting_on(root):
    return json.loads(local_status(root, "--json"))["mount"]["waiting"]


def count_writes(root):
    return json.loads(os.getxattr(root, "corral.statistics"))["requests"]["WRITE"]


def is_open_for_writing(path):
    with open(path, "rb") as file, contextlib.suppress(BlockingIOError):
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        return False
    return True


@contextlib.contextmanager
def stopped(node):
    node.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.send_signal(signal.SIGCONT)


class Calls(unittest.TestCase):
    """These hold for a cluster and for a single-node mount."""

    root: str
    other: str  # the same volume, on another node if it has one

    def start(self, *command, **how):
        process = subprocess.Popen(command, **how)
        self.addCleanup(process.kill)
        return process

    def test_killed_between_the_parts_of_a_direct_write(self):
        path, elsewhere = os.path.join(self.root, "file"), os.path.join(self.other, "file")
        # While this volume's server is stopped, the write waits in a page fault after its first half.
        brake = support.Volume()
        self.addCleanup(brake.remove)
        brake.mount()
        source, server = os.path.join(brake.root, "source"), brake.server()
        run("truncate", "--size", "16M", source)
        # An open file keeps its i_size in the kernel.
        with open(path, "ab", buffering=0) as appender:
            with self.start(sys.executable, "-c", GROW_DIRECTLY, path, source, stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE, bufsize=0) as writer:
                writer.stdout.readline()
                os.kill(server, signal.SIGSTOP)
                try:
                    writer.stdin.write(b"\n")
                    wait_until(lambda: os.stat(elsewhere).st_blocks * 512 >= 2 * MIB, "the first parts are written")
                    run(tool("corral"), "freeze", self.root)
                finally:
                    os.kill(server, signal.SIGCONT)
                wait_until(lambda: waiting_on(self.root), "the other parts wait")
                writer.kill()
                writer.wait(timeout=30)
            run(tool("corral"), "thaw", self.root)
            appender.write(b"end")
        # The reply corrects i_size, which would hide the rest of the file on a single-node mount.
        os.chmod(path, 0o600)
        contents = read(elsewhere)
        self.assertEqual(contents.find(b"end"), len(contents) - 3)
        self.assertTrue(MIB <= len(contents) - 3 <= 16 * MIB, len(contents))

    def test_a_write_outlives_the_close_and_the_exit(self):
        self.exit_during_a_write("open")

    def test_such_a_write_gets_its_flag_from_fcntl(self):
        self.exit_during_a_write("fcntl")

    def exit_during_a_write(self, direct_by):
        path = os.path.join(self.root, "file")
        write(path, b"o" * 8192, sync=True)
        with self.start(sys.executable, "-c", WRITE_AFTER_CLOSE, path, direct_by, stdin=subprocess.PIPE,
                        stdout=subprocess.PIPE, bufsize=0) as writer:
            if not writer.stdout.readline() and writer.wait() == 0:
                self.skipTest("the kernel refuses io_uring")
            run(tool("corral"), "freeze", self.root)
            writer.stdin.write(b"\n")
            wait_until(lambda: waiting_on(self.root), "the write waits")
            writer.stdin.write(b"\n")
        self.assertEqual(writer.returncode, 0)
        run(tool("corral"), "thaw", self.root)
        # This change waits for the earlier writes.
        os.chmod(path, 0o600)
        self.assertEqual(read(os.path.join(self.other, "file")), b"o" * 8192)
        wait_until(lambda: not is_open_for_writing(path), "the kernel's worker closes the ring")

    def test_a_killed_write_into_dirty_pages_leaves_a_prefix(self):
        path = os.path.join(self.root, "file")
        write(path, b"o" * 16384, sync=True)
        with self.start(sys.executable, "-c", OVERWRITE, path, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                        bufsize=0) as writer:
            writer.stdout.readline()
            run(tool("corral"), "freeze", self.root)
            try:
                writer.stdin.write(b"\n")
                wait_until(lambda: waiting_on(self.root), "the write waits")
                before = count_writes(self.root)
                writer.kill()
                wait_until(lambda: count_writes(self.root) > before, "the dirty page's write-back")
            finally:
                run(tool("corral"), "thaw", self.root)
        self.assertRegex(read(os.path.join(self.other, "file")), b"^k*o*$")

    def test_times_and_capabilities_outlast_earlier_stores(self):
        path, elsewhere = os.path.join(self.root, "file"), os.path.join(self.other, "file")
        write(path, bytes(8192), sync=True)
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
            mapping[0] = 1
            os.utime(elsewhere, ns=(OLD_TIME_NS, OLD_TIME_NS))
            mapping.flush()
            self.assertEqual(os.stat(elsewhere).st_mtime_ns, OLD_TIME_NS)
            mapping[4096] = 2
            os.setxattr(elsewhere, "security.capability", CAPABILITY)
            mapping.flush()
        self.assertEqual(os.getxattr(elsewhere, "security.capability"), CAPABILITY)
        self.assertEqual(read(elsewhere)[::4096], b"\1\2")


class SingleNode(Calls, support.MountedTest):
    def setUp(self):
        super().setUp()
        self.root = self.other = self.path()


class Cluster(Calls, ClusterTest):
    nodes_count = 2

    def setUp(self):
        super().setUp()
        # A stopped node is not fenced meanwhile.
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "30s")
        self.one, self.two = self.mount_all()
        self.root, self.other = self.one.root, self.two.root

    def tearDown(self):
        self.umount_all()

    @contextlib.contextmanager
    def open_on_other_node(self, name, mode):
        """Another process keeps the file open. A child of this one would inherit it, and its close would block."""
        with open(self.two.path(name), mode, buffering=0) as file:
            if file.writable():
                file.write(b"before")
            holder = self.start("sleep", "600", stdin=file)
        try:
            yield
        finally:
            holder.kill()
            holder.wait()

    def test_a_call_that_has_changed_something_finishes_first(self):
        path = self.one.path("file")
        write(path, b"one ")
        with self.open_on_other_node("file", "rb"), open(path, "ab", buffering=0) as appender:
            # The other node takes the glock for the first notices of growth, and trusts the later ones.
            for letter in b"two ":
                appender.write(bytes([letter]))
            with stopped(self.two):
                # The append is in the file, and waits until the other node knows the new size.
                writer = self.start("printf", "three ", stdout=appender)
                wait_until(lambda: waiting_on(self.root), "the append waits")
                writer.kill()
                wait_until(lambda: any(one["dying"] and one["process"] == writer.pid for one in waiting_on(self.root)),
                           "status names the killed process", 30)
                self.assertIn("it was killed or is exiting", local_status(self.root))
                self.assertIsNone(writer.poll())
            writer.wait(timeout=30)
            appender.write(b"four")
        self.assertEqual(read(self.two.path("file")), b"one two three four")

    def test_calls_that_wait_for_a_stopped_node_can_be_killed(self):
        commands = {
            "truncate": "os.truncate(path, 1)",
            "read": "os.read(os.open(path, os.O_RDONLY), 1)",
            "copy": "os.copy_file_range(os.open(path, os.O_RDONLY), os.open(path + '.copy', os.O_WRONLY), 6)",
            "punch": "os.execvp('fallocate', ['fallocate', '--punch-hole', '--length', '3', path])",
            "times": "os.utime(path, (1, 1))",
        }
        with contextlib.ExitStack() as files:
            for name in commands:
                write(self.one.path(name + ".copy"), b"")
                files.enter_context(self.open_on_other_node(name, "w+b"))
                os.stat(self.one.path(name))
            with stopped(self.two):
                callers = [self.start(sys.executable, "-c", f"import os, sys; path = sys.argv[1]; {command}",
                                      self.one.path(name)) for name, command in commands.items()]
                wait_until(lambda: len(waiting_on(self.root)) == len(callers), "all calls wait", 30)
                for caller in callers:
                    caller.kill()
                for caller in callers:
                    caller.wait(timeout=10)
        for node in self.nodes:
            for name in commands:
                self.assertEqual(read(node.path(name)), b"before")
                self.assertGreater(os.stat(node.path(name)).st_mtime, 1)
                self.assertEqual(read(node.path(name + ".copy")), b"")


# Only its subclasses have a volume.
del Calls

if __name__ == "__main__":
    support.main()
