#!/usr/bin/env python3
"""Tests the rules of docs/internals/COHERENCE.md that the differential tester cannot observe: which caches survive,
which submounts stay mounted, and that nothing depends on the location of the mount point."""

import concurrent.futures
import contextlib
import ctypes
import errno
import fcntl
import itertools
import json
import mmap
import os
import platform
import random
import signal
import struct
import subprocess
import termios
import threading

import cluster
import support
from cluster import read, write
from support import run

PAGE = mmap.PAGESIZE


def requests(node, name):
    return json.loads(os.getxattr(node.root, "corral.statistics"))["requests"].get(name, 0)


def kernel_size(descriptor):
    """FIONREAD reports i_size without a request. The position must be 0."""
    return struct.unpack("i", fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))[0]


def link_count(descriptor):
    """It always sends a GETATTR."""
    at_empty_path, at_statx_force_sync, statx_nlink = 0x1000, 0x2000, 4
    found = ctypes.create_string_buffer(256)
    support.system_call("statx", descriptor, b"", at_empty_path | at_statx_force_sync, statx_nlink, found)
    return struct.unpack_from("16xI", found.raw)[0]


def link_descriptor(descriptor, path):
    """It looks up no name of the file, so the kernel goes by its own i_nlink."""
    at_fdcwd, at_empty_path = -100, 0x1000
    support.system_call("linkat", descriptor, b"", at_fdcwd, os.fsencode(path), at_empty_path)


@contextlib.contextmanager
def stalled_write(descriptor):
    """A write(2) holds the file's inode lock meanwhile, because its source is slow to fault in."""
    sys_userfaultfd = {"x86_64": 323, "aarch64": 282}[platform.machine()]
    uffdio_api, uffdio_register = 0xC018AA3F, 0xC020AA00
    with mmap.mmap(-1, PAGE, mmap.MAP_PRIVATE) as source, concurrent.futures.ThreadPoolExecutor() as pool:
        address = ctypes.addressof(ctypes.c_char.from_buffer(source))
        with open(support.system_call("syscall", sys_userfaultfd, os.O_CLOEXEC), "rb", buffering=0) as faults:
            fcntl.ioctl(faults, uffdio_api, struct.pack("3Q", 0xAA, 0, 0))
            fcntl.ioctl(faults, uffdio_register, struct.pack("4Q", address, PAGE, 1, 0))
            written = pool.submit(os.write, descriptor, source)
            faults.read(32)
            yield
        written.result()


def write_asynchronously(descriptor, data, meanwhile=lambda: None):
    """Writes by Linux AIO, at offset 0."""
    return support.run_aio(descriptor, True, [(bytearray(data), 0)], meanwhile)[0]


class Coherence(cluster.ClusterTest):
    nodes_count = 2

    def open(self, path, flags, **where):
        descriptor = os.open(path, flags, 0o644, **where)
        self.descriptors.append(descriptor)
        return descriptor

    def close_all(self):
        while self.descriptors:
            os.close(self.descriptors.pop())

    def prepare(self):
        self.descriptors = []
        self.addCleanup(self.close_all)

    def test_stories(self):
        one, two = self.mount_all()
        for story in (self.writer_keeps_its_pages, self.size_is_pushed, self.mount_is_covered, self.container_mounts,
                      self.mode_and_size_change_together, self.former_writer, self.long_append, self.noappend,
                      self.stat_during_aio, self.stat_during_unlink, self.link_after_removal,
                      self.removal_beside_stat, self.server_is_no_user, self.listing_is_cached,
                      self.listings_follow_changes, self.read_during_append):
            with self.subTest(story.__name__):
                story(one, two)
            self.close_all()
        for node in (one, two):
            self.assertNotIn("coherence=strict", node.said())
        self.umount_all()

    def writer_keeps_its_pages(self, one, two):
        file = self.open(one.path("database"), os.O_RDWR | os.O_CREAT)
        os.write(file, b"o" * 16 * PAGE)
        with mmap.mmap(file, 16 * PAGE) as memory:
            before = requests(one, "READ")
            for number in range(10):
                memory[number] = ord("n")
                self.assertEqual(read(two.path("database"))[:number + 2], b"n" * (number + 1) + b"o")
                os.chmod(two.path("database"), 0o600 + number % 2)
                os.link(two.path("database"), two.path(f"database-{number}"))
                self.assertEqual(len(os.pread(file, 16 * PAGE, 0)), 16 * PAGE)
            self.assertEqual(requests(one, "READ"), before)

    def follow_sizes(self, here, path):
        there = self.open(path, os.O_RDWR)
        for size in (100, 3 * PAGE, 10, 0, 5 * PAGE + 1):
            os.ftruncate(there, size)
            self.assertEqual(kernel_size(here), size)
            os.pwrite(there, b"x", size)
            self.assertEqual(kernel_size(here), size + 1)
            self.assertEqual(os.pread(here, 8 * PAGE, size), b"x")

    def size_is_pushed(self, one, two):
        for name, flags in (("reader", os.O_RDONLY), ("writer", os.O_RDWR), ("appender", os.O_RDWR | os.O_APPEND)):
            self.follow_sizes(self.open(one.path(name), flags | os.O_CREAT), two.path(name))

    def mount_is_covered(self, one, two):
        here = self.open(one.path("covered"), os.O_RDWR | os.O_CREAT)
        run("mount", "-t", "tmpfs", "none", one.root)
        try:
            self.follow_sizes(here, two.path("covered"))
        finally:
            run("umount", one.root)

    def container_mounts(self, one, two):
        """The FUSE server cannot see these mounts, because they are in another mount namespace."""
        for name in ("cache", "config"):
            os.makedirs(one.path("app", name))
        script = f"""set -e; cd {one.path("app")}
            mount -t tmpfs none cache; touch cache/inside; mount --bind -o ro config config
            for round in 1 2 3; do
              touch {two.path("app")}/new$round {two.root}/new$round; rm -f {two.path("app")}/new$((round - 1))
              test -e {one.path("app")}/new$round; test ! -e {one.path("app")}/new$((round - 1))
              test -e {one.path("app", "cache", "inside")}
              if touch {one.path("app", "config", "written")} 2>/dev/null; then exit 1; fi
              test "$(readlink /proc/self/cwd)" = {one.path("app")}
            done"""
        run("unshare", "--mount", "--propagation", "private", "bash", "-c", script)

    def mode_and_size_change_together(self, one, two):
        """The kernel discards the reply that follows a change of i_size, and must still learn the mode."""
        write(one.path("secret"), b"public")
        os.chmod(one.path("secret"), 0o644)
        os.chmod(self.folder, 0o755)

        def nobody_reads():
            return subprocess.run(["cat", one.path("secret")], user=65534, capture_output=True, check=False).stdout

        self.assertEqual(nobody_reads(), b"public")
        os.chmod(two.path("secret"), 0o600)
        write(two.path("secret"), b"for root alone")
        self.assertEqual(nobody_reads(), b"")

    def former_writer(self, one, two):
        """A shared data glock is demoted without the inode lock, whose holder may need that glock."""
        self.open(one.path("reopened"), os.O_RDONLY | os.O_CREAT)
        released = requests(one, "RELEASE")
        with open(os.open(one.path("reopened"), os.O_WRONLY), "wb", buffering=0) as file:
            file.write(b"f....")
            os.pwrite(file.fileno(), b"irst", 1)
        support.wait_until(lambda: requests(one, "RELEASE") > released, "the writer's handle is released")
        self.assertEqual(read(two.path("reopened")), b"first")

        def overwrite():
            return os.write(self.open(two.path("reopened"), os.O_WRONLY), b"F")

        here = self.open(one.path("reopened"), os.O_WRONLY)
        with concurrent.futures.ThreadPoolExecutor() as pool, stalled_write(here):
            self.assertEqual(pool.submit(overwrite).result(timeout=20), 1)

    def stat_during_aio(self, one, _):
        file = self.open(one.path("timed"), os.O_WRONLY | os.O_CREAT | os.O_DIRECT)
        os.ftruncate(file, PAGE)
        os.utime(file, (1000, 1000))

        def stat_and_thaw():
            self.assertEqual(os.fstat(file).st_mtime, 1000)
            run(support.tool("corral"), "thaw", one.root)

        run(support.tool("corral"), "freeze", one.root)
        self.assertEqual(write_asynchronously(file, b"y" * PAGE, stat_and_thaw), PAGE)
        self.assertNotEqual(os.fstat(file).st_mtime, 1000)

    def stat_during_unlink(self, one, _):
        """The kernel must not take the new link count from a GETATTR and then decrement it."""
        os.mkdir(one.path("links"))
        file = self.open(one.path("links", "file"), os.O_RDWR | os.O_CREAT)
        # The thread that unlinks is slow to apply the reply, because it shares its CPU with a busy one.
        cpu = {min(os.sched_getaffinity(0))}
        busy = subprocess.Popen(["sh", "-c", "while :; do :; done"])
        os.sched_setaffinity(busy.pid, cpu)

        def unlink():
            os.sched_setaffinity(0, cpu)
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
            os.unlink(one.path("links", "alias"))

        with busy, contextlib.ExitStack() as at_end, concurrent.futures.ThreadPoolExecutor(1) as pool:
            at_end.callback(busy.kill)
            for _ in range(50):
                os.link(one.path("links", "file"), one.path("links", "alias"))
                unlinked = pool.submit(unlink)
                while not unlinked.done() and link_count(file) == 2:
                    pass
                unlinked.result()
        self.assertEqual(os.fstat(file).st_nlink, 1)

    def link_after_removal(self, one, two):
        """The kernel has not seen the other node's link, and must not count i_nlink down to 0."""
        def replace(path):
            write(path + ".new", b"")
            os.rename(path + ".new", path)

        makers = (lambda path: write(path, b"x"), os.mkfifo)
        for number, (make, remove, names) in enumerate(itertools.product(makers, (os.unlink, replace), (1, 3))):
            directory = f"removal-{number}"
            os.mkdir(one.path(directory))
            os.mkdir(one.path(directory + "-kept"))
            paths = [one.path(directory, str(name)) for name in range(names)]
            make(paths[0])
            for path in paths[1:]:
                os.link(paths[0], path)
            file = self.open(paths[0], os.O_PATH)
            os.link(two.path(directory, "0"), two.path(directory + "-kept", "file"))
            for path in paths:
                remove(path)
            link_descriptor(file, one.path(directory, "again"))
            self.assertEqual(os.fstat(file).st_nlink, 2)

    def removal_beside_stat(self, one, two):
        """Other threads' GETATTRs and writes must neither undo that correction nor hold it up."""
        os.mkdir(one.path("busy"))
        os.mkdir(one.path("busy-kept"))
        file = self.open(one.path("busy", "file"), os.O_RDWR | os.O_CREAT)
        done = threading.Event()

        def repeat(call):
            while not done.is_set():
                call()

        with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as at_end:
            at_end.callback(done.set)
            calls = (lambda: link_count(file), lambda: link_count(file), lambda: os.pwrite(file, b"x", 0))
            bystanders = [pool.submit(repeat, call) for call in calls]
            for _ in range(100):
                os.link(two.path("busy", "file"), two.path("busy-kept", "file"))
                os.unlink(one.path("busy", "file"))
                link_descriptor(file, one.path("busy", "file"))
                os.unlink(two.path("busy-kept", "file"))
                self.assertEqual(link_count(file), 1)
        for bystander in bystanders:
            bystander.result()

    def server_is_no_user(self, one, two):
        """fuser -km must not kill the server for the calls that it has made on its own mount."""
        self.follow_sizes(self.open(one.path("used"), os.O_RDWR | os.O_CREAT), two.path("used"))

        def devices():
            for descriptor in os.scandir(f"/proc/{one.pid}/fd"):
                with contextlib.suppress(FileNotFoundError):
                    yield descriptor.stat().st_dev

        support.wait_until(lambda: os.stat(one.root).st_dev not in devices(), "the server has no file open there", 10)

    def listing_is_cached(self, one, two):
        os.mkdir(one.path("listed"))
        write(one.path("listed", "first"), b"")

        def is_cached(names):
            before = requests(one, "READDIR")
            self.assertEqual(sorted(os.listdir(one.path("listed"))), names)
            return requests(one, "READDIR") == before

        support.wait_until(lambda: is_cached(["first"]), "the kernel caches the listing", 10)
        # The kernel would notice a new mtime by itself.
        times = os.stat(two.path("listed"))
        write(two.path("listed", "second"), b"")
        os.utime(two.path("listed"), ns=(times.st_atime_ns, times.st_mtime_ns))
        support.wait_until(lambda: is_cached(["first", "second"]), "the kernel caches it again", 10)

    def listings_follow_changes(self, one, two):
        """An open handle is rewound without a request, also in the middle of a listing."""
        choices = random.Random(support.SEED)
        for number in range(20):
            name = f"rewound-{number}"
            os.mkdir(one.path(name))
            expected = {f"{entry:0200}" for entry in range(choices.choice((1, 300)))}
            for entry in expected:
                write(one.path(name, entry), b"")
            handle = self.open(one.path(name), os.O_RDONLY)
            for step in range(12):
                action = choices.choice(("list", "list", "begin", "change"))
                if action == "list":
                    self.assertEqual(set(os.listdir(handle)), expected)
                elif action == "begin":
                    with os.scandir(handle) as entries:
                        next(entries)
                else:
                    node, old = choices.choice((one, two, two)), choices.choice(sorted(expected))
                    os.rename(node.path(name, old), node.path(name, str(step)))
                    expected ^= {old, str(step)}
            self.assertEqual(set(os.listdir(one.path(name))), expected)

    def long_append(self, one, _):
        """Its first WRITE waits for the page at the EOF, which a pipe refers to. The second must not pass it."""
        write(one.path("long"), b"x" * 100)
        reader = self.open(one.path("long"), os.O_RDONLY)
        pipe = os.pipe()
        self.descriptors += pipe
        self.assertEqual(os.sendfile(pipe[1], reader, 0, 100), 100)
        appender = self.open(one.path("long"), os.O_WRONLY | os.O_APPEND)
        observer = self.open(one.path("long"), os.O_RDONLY)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            appended = pool.submit(write_asynchronously, appender, b"x" * (3 << 19))
            while not appended.done():
                self.assertIn(os.pread(observer, 1, 2 * PAGE), (b"", b"x"))
        self.assertEqual(appended.result(), 3 << 19)
        self.assertEqual(read(one.path("long")), b"x" * (100 + (3 << 19)))

    def read_during_append(self, one, two):
        """The append waits for a stopped node. Once a read has seen its bytes, no call may find the former EOF."""
        appender = self.open(one.path("growing"), os.O_RDWR | os.O_CREAT | os.O_APPEND)
        self.open(two.path("growing"), os.O_RDONLY)
        observer = self.open(one.path("growing"), os.O_RDWR)
        # The other node takes the inode glock for the first notice only.
        for byte in (b"o", b"l", b"d"):
            os.write(appender, byte)
        with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as at_end:
            at_end.callback(two.send_signal, signal.SIGCONT)
            two.send_signal(signal.SIGSTOP)
            appended = pool.submit(os.write, appender, b"new")
            support.wait_until(lambda: os.pread(appender, 10, 3) == b"new", "a read sees the append", 10)
            self.assertEqual(kernel_size(observer), 6)
        self.assertEqual(appended.result(), 3)

    def noappend(self, one, two):
        file = self.open(one.path("header"), os.O_RDWR | os.O_CREAT | os.O_APPEND)
        os.write(file, b"....body")
        try:
            os.pwritev(file, [b"HEAD"], 0, 0x20)  # RWF_NOAPPEND, Linux 6.9
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            self.skipTest("this kernel has no RWF_NOAPPEND")
        self.assertEqual(read(one.path("header")), b"HEADbody")

        def lock():
            fcntl.flock(file, fcntl.LOCK_EX)
            fcntl.flock(file, fcntl.LOCK_UN)
            return file

        # The nodes take turns, and this one overwrites a part of what the other has appended.
        there = self.open(two.path("header"), os.O_WRONLY | os.O_APPEND)
        expected = b"HEADbody"
        for take_turn in (lock, lambda: self.open(one.path("header"), os.O_WRONLY | os.O_APPEND)):
            os.write(there, b"[....]")
            os.pwritev(take_turn(), [b"MINE"], len(expected) + 1, 0x20)
            os.write(file, b"!")
            expected += b"[MINE]!"
            self.assertEqual(read(two.path("header")), expected)

    def test_strict(self):
        for _ in range(self.nodes_count):
            self.new_node("coherence=strict").start()
        one, two = self.nodes
        support.wait_until(lambda: one.ready() and two.ready(), "the nodes mount", 90)
        file = self.open(one.path("file"), os.O_RDWR | os.O_CREAT)
        os.write(file, b"x" * PAGE)
        for _ in range(5):
            os.pread(file, 10, 0)
        self.assertEqual(requests(one, "READ"), 5)
        self.follow_sizes(self.open(one.path("other"), os.O_RDWR | os.O_CREAT), two.path("other"))
        self.close_all()
        self.umount_all()


if __name__ == "__main__":
    support.main()
