#!/usr/bin/env python3
"""Ordinary programs share a file, and none may stall, fail or see a byte that nobody wrote. The guests run this too.
CORRAL_SHARING_SECONDS is the duration of each mix."""

import concurrent.futures
import contextlib
import fcntl
import mmap
import os
import random
import select
import signal
import struct
import subprocess
import sys
import termios
import threading
import time

import cluster
import support
from cluster import read, write
from support import tool, wait_until

SECONDS = float(os.environ.get("CORRAL_SHARING_SECONDS", "1.5"))
# The server ends a deadlock after ten seconds.
LONGEST_CALL_SECONDS = 8
PF_EXITING = 4
RECORD = b"x" * 100
MAPPED_TRUNCATER = """import mmap, os, sys, time
file = os.open(sys.argv[1], os.O_RDWR)
memory = mmap.mmap(file, 1)
while True:
    memory[0] = 120
    os.ftruncate(file, 1)
    time.sleep(0.01)"""
POLLER = """import os, sys, time
file = os.open(sys.argv[1], os.O_RDONLY)
print(flush=True)
while True:
    os.pread(file, 1 << 20, 0)
    time.sleep(0.001)"""
COPIER = """import os, sys
source, target = os.open(sys.argv[1] + ".source", os.O_RDONLY), os.open(sys.argv[1], os.O_WRONLY)
input("\\n")
print(flush=True)
os.copy_file_range(source, target, 1)"""
STORER = """import mmap, os, sys
print(flush=True)
memory = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
memory[1] = ord("s")
input("\\n")
memory.flush()"""


def stat_fields(pid):
    """The fields of /proc/PID/stat after the command's name."""
    return read(f"/proc/{pid}/stat").rpartition(b")")[2].split()


def kill_before_the_write_is_read(server, descriptor):
    """A child writes the file's second page, and is killed while the mount process is stopped."""
    os.kill(server, signal.SIGSTOP)
    try:
        cluster.wait_until_stopped(server, "the server")
        if (writer := os.fork()) == 0:
            try:
                os.pwrite(descriptor, b"k" * mmap.PAGESIZE, mmap.PAGESIZE)
            finally:
                os._exit(0)
        wait_until(lambda: stat_fields(writer)[0] == b"S", "the writer waits")
        os.kill(writer, signal.SIGKILL)
        # Its exit waits for the server if it sends a FLUSH.
        wait_until(lambda: int(stat_fields(writer)[6]) & PF_EXITING, "the writer exits")
    finally:
        os.kill(server, signal.SIGCONT)
    os.waitpid(writer, 0)


class Sharing(cluster.ClusterTest):
    def open(self, path, flags):
        descriptor = os.open(path, flags)
        self.opened.callback(os.close, descriptor)
        return descriptor

    def poller(self, path, holes=False):
        """It must be opened before the writers, or it bypasses the page cache."""
        descriptor = self.open(path, os.O_RDONLY)

        def poll():
            data = os.pread(descriptor, 1 << 20, 0)
            if 0 in data and not holes:
                self.fail(f"{path}: of {len(data)} bytes, {data.count(0)} are zeros, from offset {data.index(0)} on")
        return poll

    def appender(self, path, access=os.O_WRONLY):
        descriptor = self.open(path, access | os.O_APPEND)
        return lambda: os.write(descriptor, RECORD)

    def repeat(self, *steps):
        end = time.monotonic() + SECONDS

        def repeat(step):
            calls = 0
            while time.monotonic() < end or calls < 5:
                begun = time.monotonic()
                step()
                calls += 1
                self.assertLess(time.monotonic() - begun, LONGEST_CALL_SECONDS)
                time.sleep(random.random() / 250)

        cluster.together(repeat, steps)

    def append_beside_tail(self, one, two, three):
        self.repeat(self.poller(one), self.appender(one, os.O_RDWR))

    def append_beside_own_mapping(self, one, two, three):
        log = self.open(one, os.O_RDWR | os.O_APPEND)

        def map_the_end():
            with mmap.mmap(log, 0, mmap.MAP_PRIVATE) as memory:
                self.assertEqual(memory[-1], RECORD[0])

        self.repeat(lambda: os.write(log, RECORD), map_the_end)

    def rewrite_beside_readers(self, one, two, three):
        self.repeat(self.poller(one), lambda: write(one, b"x" * random.randrange(1, 6000)),
                    *(lambda path=path: read(path) for path in (one, one, two, two)))

    def copytruncate(self, one, two, three):
        def rotate():
            with open(two, "r+b") as file:
                file.read()
                file.truncate(0)

        self.repeat(self.poller(one), self.poller(three), self.appender(one), rotate)

    def truncate_through_cached_handle(self, one, two, three):
        poll = self.poller(one)
        cached = self.open(two, os.O_RDWR)

        def rotate():
            os.pread(cached, 1 << 20, 0)
            os.ftruncate(cached, 0)

        self.repeat(poll, self.appender(one), rotate)

    def truncate_beside_own_reader(self, one, two, three):
        poll = self.poller(two)
        cached = self.open(two, os.O_RDWR)
        self.repeat(poll, self.appender(one), lambda: os.ftruncate(cached, 0))

    def copytruncate_through_freezes(self, one, two, three):
        # It starts before the file is open. On older kernels a child's close(2) would wait for the frozen write.
        script = 'while read line; do "$0" freeze "$1" >&2 && sleep .3 && "$0" thaw "$1" >&2; echo $?; done'
        freezer = self.opened.enter_context(subprocess.Popen(
            ["sh", "-c", script, tool("corral"), os.path.dirname(three)], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL, bufsize=0))

        def freeze():
            assert freezer.stdin and freezer.stdout
            freezer.stdin.write(b"\n")
            self.assertEqual(freezer.stdout.readline(), b"0\n")

        self.repeat(self.poller(one), self.appender(one), lambda: os.truncate(two, 0), freeze)

    def truncate_on_two_nodes(self, one, two, three):
        def append_by_name():
            with open(three, "ab") as file:
                file.write(RECORD)

        self.repeat(self.poller(one), self.appender(one), append_by_name, lambda: os.truncate(two, 0),
                    lambda: os.truncate(three, 0))

    def regrow_with_dirty_mapping(self, one, two, three):
        polls = [self.poller(path, holes=True) for path in (two, three)]
        cached = self.open(one, os.O_RDWR)
        with mmap.mmap(cached, 1) as memory:
            def regrow():
                for size in (5000, 7000):
                    memory[0] = RECORD[0]
                    os.ftruncate(cached, size)

            self.repeat(*polls, regrow, lambda: os.chmod(two, 0o644))

    def write_past_a_cut(self, one, two, three):
        polls = [self.poller(path, holes=True) for path in (two, two, three, three)]
        cached = self.open(one, os.O_RDWR)
        os.ftruncate(cached, 3000)
        with mmap.mmap(cached, 3000) as memory:
            def cut_and_regrow():
                for size in (100, 3000):
                    os.ftruncate(cached, size)
                    memory[size - 1] = RECORD[0]

            self.repeat(*polls, cut_and_regrow)

    def extend_a_dirty_mapping(self, one, two, three):
        """These are the manual's ways around the kernels that zero the end of a page under write-back."""
        cached = self.open(one, os.O_RDWR)

        def truncate_and_write():
            size = os.fstat(cached).st_size
            os.ftruncate(cached, size + len(RECORD))
            os.pwrite(cached, RECORD, size)

        def store_and_write_back():
            with mmap.mmap(cached, 0) as memory:
                memory[-1] = RECORD[0]

        for extend in (truncate_and_write, self.appender(one)):
            self.repeat(extend, store_and_write_back)
            self.assertEqual(read(two).count(0), 0)

    def new_name_is_seen_at_once(self, one, two, three):
        for number in range(5):
            self.assertFalse(os.path.exists(f"{two}-{number}"))
            write(f"{one}-{number}", RECORD)
            self.assertEqual(read(f"{two}-{number}"), RECORD)

    def test_a_killed_writer_leaves_no_page(self):
        support.run(tool("corral"), "config", "set", self.image, "failure-timeout", "60s")
        one, two, _ = self.mount_all()
        for name in ("unread", "mapped"):
            with self.subTest(name), contextlib.ExitStack() as self.opened:
                descriptor = self.open(one.path(name), os.O_RDWR | os.O_CREAT)
                os.ftruncate(descriptor, 8192)
                if name == "mapped":
                    self.assertEqual(self.opened.enter_context(mmap.mmap(descriptor, 0))[4096], 0)
                # Only the first write asks for the file's capabilities.
                os.pwrite(descriptor, b"x", 0)
                kill_before_the_write_is_read(one.pid, descriptor)
                if name == "mapped":
                    self.assertEqual(os.pread(descriptor, 1, 4096), bytes(1))
                os.pwrite(self.open(two.path(name), os.O_WRONLY), b"n", 4096)
                self.assertEqual(os.pread(descriptor, 2, 4096), b"n\0")
        self.umount_all()

    def test_direct_reads_in_all_background_slots_see_the_stores(self):
        """Before Linux 6.6 the server writes the stores back for these READs, and that needs a slot too."""
        one, _, _ = self.mount_all()
        self.opened = self.enterContext(contextlib.ExitStack())
        count = 1024
        write(one.path("file"), bytes(count * mmap.PAGESIZE))
        mapping = self.opened.enter_context(mmap.mmap(self.open(one.path("file"), os.O_RDWR), 0))
        reader = self.open(one.path("file"), os.O_RDONLY | os.O_DIRECT)
        pages = [(mmap.mmap(-1, mmap.PAGESIZE), number * mmap.PAGESIZE) for number in range(count)]
        mapping[:] = b"s" * len(mapping)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            thread = pool.submit(threading.get_native_id).result()
            one.send_signal(signal.SIGSTOP)
            try:
                one.wait_until_stopped()
                reading = pool.submit(support.run_aio, reader, False, pages)
                wait_until(lambda: b"sys_io_" in read(f"/proc/{thread}/stack"), "the reader waits for the server")
            finally:
                one.send_signal(signal.SIGCONT)
            self.assertEqual(reading.result(), [mmap.PAGESIZE] * count)
        self.assertEqual({page[:] for page, _ in pages}, {b"s" * mmap.PAGESIZE})
        self.opened.close()
        self.umount_all()

    def test_stat_shows_only_what_can_be_mapped(self):
        """A page fault past i_size gets SIGBUS. A long write is several requests, and raises i_size after the last."""
        one, _, _ = self.mount_all()
        for name, flags in (("buffered", os.O_WRONLY), ("direct", os.O_WRONLY | os.O_APPEND)):
            with self.subTest(name), contextlib.ExitStack() as self.opened:
                write(one.path(name), RECORD)
                self.watch_long_writes(self.open(one.path(name), os.O_RDONLY), self.open(one.path(name), flags))
                os.unlink(one.path(name))
        self.umount_all()

    def watch_long_writes(self, reader, writer):
        data, count = bytes(8 << 20), 4
        written = 0

        def grow():
            nonlocal written
            os.lseek(writer, 0, os.SEEK_END)
            for _ in range(count):
                written += os.write(writer, data)

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            growing = pool.submit(grow)
            while not growing.done():
                returned = len(RECORD) + written
                size = os.fstat(reader).st_size
                (i_size,) = struct.unpack("i", fcntl.ioctl(reader, termios.FIONREAD, bytes(4)))
                self.assertTrue(returned <= size <= i_size, (returned, size, i_size))
            growing.result()
        self.assertEqual(os.fstat(reader).st_size, len(RECORD) + count * len(data))

    def start_script(self, script, path):
        process = self.opened.enter_context(subprocess.Popen([sys.executable, "-c", script, path], bufsize=0,
                                                             stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.opened.callback(process.kill)
        assert process.stdout and process.stdout.readline()
        return process

    def test_a_copy_spares_the_stores_of_a_later_handle(self):
        """The kernel discards the whole page after a copy to one byte of it. A freeze keeps the copy in flight."""
        one, two, _ = self.mount_all()
        write(one.path("file.source"), b"c")
        write(one.path("file"), RECORD)
        with contextlib.ExitStack() as self.opened:
            copier = self.start_script(COPIER, one.path("file"))
            support.run(tool("corral"), "freeze", one.root)
            try:
                copier.stdin.write(b"\n")
                copier.stdout.readline()
                wait_until(lambda: stat_fields(copier.pid)[0] == b"S", "the copy")
                storer = self.start_script(STORER, one.path("file"))
                # The store gets its chance. It may also wait for the copy.
                select.select([storer.stdout], [], [], SECONDS)
            finally:
                support.run(tool("corral"), "thaw", one.root)
            self.assertEqual(copier.wait(60), 0)
            storer.communicate(b"\n", 60)
        self.assertEqual(read(two.path("file")), b"cs" + RECORD[2:])
        self.umount_all()

    def test_mixes(self):
        nodes = self.mount_all()
        for mix in (self.append_beside_tail, self.append_beside_own_mapping, self.rewrite_beside_readers,
                    self.copytruncate, self.truncate_through_cached_handle, self.truncate_beside_own_reader,
                    self.copytruncate_through_freezes, self.truncate_on_two_nodes, self.write_past_a_cut,
                    self.regrow_with_dirty_mapping, self.extend_a_dirty_mapping, self.new_name_is_seen_at_once):
            with self.subTest(mix.__name__), contextlib.ExitStack() as self.opened:
                write(nodes[0].path(mix.__name__), RECORD)
                mix(*(node.path(mix.__name__) for node in nodes))
        for node in nodes:
            self.assertNotIn("could not be tested", node.said())
        self.umount_all()


class Endings(cluster.ClusterTest):
    nodes_count = 2

    def start(self, script, path):
        process = subprocess.Popen([sys.executable, "-c", script, path], stdout=subprocess.PIPE,
                                   stderr=subprocess.DEVNULL)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def append_until(self, path, done, progress):
        with open(path, "ab", buffering=0) as log:
            while not done.wait(0.001):
                log.write(RECORD)
                progress.set()

    @contextlib.contextmanager
    def appending(self, path):
        """The event is set after each record."""
        done, progress = threading.Event(), threading.Event()
        thread = threading.Thread(target=self.append_until, args=(path, done, progress))
        thread.start()
        try:
            yield progress
        finally:
            done.set()
            thread.join()

    def test_death_during_truncates(self):
        one, two = self.mount_all()
        write(one.path("log"), RECORD)
        poller = self.start(POLLER, one.path("log"))
        poller.stdout.readline()
        with self.appending(one.path("log")) as progress:
            truncater = self.start("import os, sys\nwhile True: os.truncate(sys.argv[1], 0); print(flush=True)",
                                   two.path("log"))
            for _ in range(20):
                truncater.stdout.readline()
            two.kill()
            self.wait_for_recovery(one)
            progress.clear()
            self.assertTrue(progress.wait(LONGEST_CALL_SECONDS))
        self.assertIsNone(poller.poll())
        self.assertEqual(set(read(one.path("log"))), {RECORD[0]})

    def test_truncate_beside_readers_at_eof_on_a_slow_node(self):
        # Each read costs a GETATTR while i_size is too high, and the slow server always has one pending.
        one, two = self.mount_all()
        write(one.path("log"), RECORD)
        for _ in range(8):
            self.start(POLLER.replace("1 << 20, 0", "1, 1 << 20"), one.path("log")).stdout.readline()
        with subprocess.Popen(["strace", "-o", os.devnull, "-e", "trace=writev", "-e", "inject=writev:delay_enter=3000",
                               "-p", str(one.pid)], stderr=subprocess.PIPE) as brake:
            try:
                assert brake.stderr and b"attached" in brake.stderr.readline()
                for size in range(90, 0, -10):
                    truncater = self.start(f"import os, sys; os.truncate(sys.argv[1], {size})", two.path("log"))
                    self.assertEqual(truncater.wait(LONGEST_CALL_SECONDS), 0)
                    self.assertEqual(read(one.path("log")), RECORD[:size])
            finally:
                brake.terminate()

    def test_killing_the_reader_ends_the_remaining_deadlock(self):
        # docs/reference/races.md: a truncate with a dirty mapping, beside another node's writer and cached reader.
        one, two = self.mount_all()
        write(one.path("log"), RECORD)
        poller = self.start(POLLER, one.path("log"))
        poller.stdout.readline()
        self.start(MAPPED_TRUNCATER, two.path("log"))
        with self.appending(one.path("log")) as progress:
            end = time.monotonic() + 10
            while progress.wait(1) and time.monotonic() < end:
                progress.clear()
                time.sleep(0.01)
            poller.send_signal(signal.SIGKILL)
            self.assertTrue(progress.wait(LONGEST_CALL_SECONDS))
            poller.wait(LONGEST_CALL_SECONDS)


if __name__ == "__main__":
    random.seed(support.SEED)
    support.main()
