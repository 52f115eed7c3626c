#!/usr/bin/env python3
"""The mount process and its companions are locked in memory, and the mount continues when memory is refused."""

import contextlib
import glob
import mmap
import os
import re
import resource
import signal
import threading
import unittest

import cluster
import support
from cluster import Node, assert_logged, read, together, write
from iscsi import free_port
from support import Volume, run, tool, wait_until

MIB = 1 << 20


def status_bytes(process, field):
    return int(re.findall(rf"{field}:\s+(\d+) kB", read(f"/proc/{process}/status").decode())[0]) << 10


def mappings(process):
    """The name, size, resident bytes and flags of each mapping."""
    pattern = r"^\w+-\w+ \S+ \w+ \S+ \d+ *(.*)\nSize: +(\d+)(?s:.*?)^Rss: +(\d+)(?s:.*?)^VmFlags: (.*)"
    found = re.findall(pattern, read(f"/proc/{process}/smaps").decode(), re.MULTILINE)
    return [(name, int(size) << 10, int(resident) << 10, flags.split()) for name, size, resident, flags in found]


def is_locked(process):
    """Whether all private writable memory is locked. The kernel does not lock the rings of io_uring."""
    private = [flags for _, _, _, flags in mappings(process) if "wr" in flags and "sh" not in flags]
    return private and all("lo" in flags for flags in private)


def read_uncached(path):
    with open(path, "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()


class Memory(unittest.TestCase):
    def start(self, options="", prefix=()):
        self.volume = Volume(size_mib=512, journals=2, protocol="lock_corral", table="test:memory")
        self.addCleanup(self.volume.remove)
        run(tool("corral"), "config", "set", self.volume.image, "failure-timeout", "5s")
        options = f"addr=127.0.0.1,port={free_port()},cache=1G{options}"
        self.node = Node(self.volume.folder, 1, self.volume.image, options, prefix)
        self.addCleanup(self.node.remove)
        self.node.start()
        wait_until(self.node.ready, "the node has mounted")

    def server(self):
        return cluster.status(self.node.root)[1].get("mount", {}).get("pid")

    def children(self, process, name):
        return run("pgrep", "-x", "-P", str(process), name, check=False).stdout.split()

    def need_lock(self):
        if "cannot lock the process in memory" in self.node.said():
            self.skipTest("there is no CAP_IPC_LOCK")

    def test_locked_after_upgrade_and_crash(self):
        self.start(",services")
        self.need_lock()
        run(tool("corral"), "service", "add", "idle", "--command", "exec sleep 600")
        first = self.server()
        wait_until(lambda: self.children(first, "corral-service"), "the service has a guard")
        assert self.node.process is not None
        companions = [self.node.process.pid, *self.children(first, "corral-guard")]
        companions += self.children(first, "corral-service")
        self.assertEqual(len(companions), 3)
        for process in (first, *companions):
            wait_until(lambda: is_locked(process), f"process {process} is locked", 5)
        # The reserve and the stacks are not populated.
        self.assertLess(status_bytes(first, "RssAnon"), status_bytes(first, "VmData") - 48 * MIB)
        run(tool("corral"), "upgrade", self.node.root)
        self.assertTrue(is_locked(first))
        os.kill(first, signal.SIGKILL)
        wait_until(lambda: "rejoined the cluster" in self.node.said(), "the successor serves", 60)
        self.assertTrue(is_locked(self.server()))
        run(tool("corral"), "node", "leave", self.node.root)

    def test_refused_lock(self):
        """Under a finite limit the heap must stay unlocked, or its growth would fail."""
        hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)[1]
        limit = 256 * MIB if hard == resource.RLIM_INFINITY else min(hard, 256 * MIB)
        dropped = "-ipc_lock,-sys_resource"
        unprivileged = ("setpriv", f"--bounding-set={dropped}", f"--inh-caps={dropped}")
        self.start(prefix=("prlimit", f"--memlock={limit}", *unprivileged))
        assert_logged("cannot lock the process in memory", self.node)
        self.assertFalse([name for name, _, _, flags in mappings(self.server()) if name == "[heap]" and "lo" in flags])
        write(self.node.path("file"), bytes(32 * MIB), sync=True)
        self.node.umount()

    def test_refused_memory(self):
        """RLIMIT_DATA refuses private memory as strict overcommit does, but only to one process."""
        self.start()
        server = self.server()
        before = resource.prlimit(server, resource.RLIMIT_DATA)
        contents = os.urandom(12 * MIB)
        small, writers = range(600), range(8)
        for shortage in (1, 2):
            resource.prlimit(server, resource.RLIMIT_DATA, (status_bytes(server, "VmData"), before[1]))
            for number in small:
                write(self.node.path(f"small{shortage}-{number}"), contents[number:number + 32768])
            together(lambda number: write(self.node.path(f"large{number}"), contents), writers)
            wait_until(lambda: self.node.said().count("the kernel refuses memory") >= shortage, "the log shows it")
            self.assertEqual(self.node.said().count("the kernel refuses memory"), shortage)
            resource.prlimit(server, resource.RLIMIT_DATA, before)
            wait_until(lambda: self.node.said().count("memory is available again") == shortage, "the shortage ends")
            for number in small:
                found = read_uncached(self.node.path(f"small{shortage}-{number}"))
                self.assertTrue(found == contents[number:number + 32768])
            for number in writers:
                self.assertTrue(read_uncached(self.node.path(f"large{number}")) == contents)
        self.assertNotIn("withdrawn", self.node.said())
        self.node.umount()
        run(tool("fsck.corral"), "-n", self.volume.image)

    def test_many_large_requests_during_a_shortage(self):
        """Their data is several times the reserve."""
        self.start()
        server = self.server()
        before = resource.prlimit(server, resource.RLIMIT_DATA)
        contents = os.urandom(2 * MIB)
        paths = [self.node.path(f"file{number}") for number in range(150)]
        at_once = threading.Barrier(len(paths))

        def transfer(path):
            file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_DIRECT)
            with open(file, "r+b", 0), mmap.mmap(-1, len(contents)) as sent, mmap.mmap(-1, len(contents)) as received:
                sent.write(contents)
                at_once.wait(120)
                self.assertEqual(os.pwrite(file, sent, 0), len(contents))
                at_once.wait(120)
                self.assertEqual(os.preadv(file, [received], 0), len(contents))
                self.assertTrue(received[:] == contents)

        resource.prlimit(server, resource.RLIMIT_DATA, (status_bytes(server, "VmData"), before[1]))
        together(transfer, paths)
        together(lambda path: write(path, contents), paths)
        assert_logged("the kernel refuses memory", self.node)
        resource.prlimit(server, resource.RLIMIT_DATA, before)
        for path in paths:
            self.assertTrue(read_uncached(path) == contents)
        self.node.umount()

    def test_every_thread_can_report_a_shortage(self):
        """Some threads have descriptor tables of their own."""
        def eventfd(thread, number):
            """Its ID, or None."""
            with contextlib.suppress(OSError):
                return re.findall(rb"eventfd-id: (\d+)", read(f"{thread}/fdinfo/{number}")) or None

        self.start()
        main = f"/proc/{self.server()}"
        # The reserve is made before the event loop.
        number = next(number for number in range(100) if eventfd(main, number))
        for thread in glob.glob(f"{main}/task/*"):
            if eventfd(thread, number) != eventfd(main, number):
                wait_until(lambda: not os.path.exists(thread), "a thread without the descriptor has exited", 10)
        self.node.umount()

    def test_shared_tables_have_no_holes(self):
        """Under strict overcommit, a store to a hole can raise SIGBUS."""
        self.start()
        directory = f"/proc/{self.server()}/fd"
        tables = {os.readlink(entry.path): entry.stat() for entry in os.scandir(directory)
                  if re.match("/memfd:corral-(ledger|requests|crash)|/run/corral/losses/", os.readlink(entry.path))}
        self.assertEqual(len(tables), 4)
        for name, table in tables.items():
            self.assertGreaterEqual(table.st_blocks * 512, table.st_size, name)
        self.node.umount()


if __name__ == "__main__":
    support.main()
