#!/usr/bin/env python3
"""No load of an ordinary user may keep a node's heartbeat waiting for more than 100 ms of CPU time.

Each test drives something to its limit (docs/reference/limits.md) or to a large size, and reads longest_turn_seconds
from every node. Meanwhile root asks for the status, as monitoring does. CORRAL_TURNS_WAITERS is the number of threads
that wait for a lock, and CORRAL_TURNS_FILES the number of files and extents."""

import contextlib
import errno
import fcntl
import json
import os
import resource
import signal
import struct
import sys
import threading
import traceback

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import cluster  # noqa: E402
import support  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

GOAL_SECONDS = 0.1
# For the loads that docs/reference/limits.md shows in bold.
KNOWN_MISS_SECONDS = 1.0
WAITERS = int(os.environ.get("CORRAL_TURNS_WAITERS", "24000"))
FILES = int(os.environ.get("CORRAL_TURNS_FILES", "100000"))
RANGES_PER_FILE = 65536
# Python's threads share a lock, and descriptors are limited for each process.
THREADS_PER_PROCESS = 250
OPEN_FILES_PER_PROCESS = 1000
NOBODY = 65534
GIB = 1 << 30
PUNCH_HOLE, ZERO_RANGE = "--punch-hole", "--zero-range"


def lock_range(file, kind, first, length, command=fcntl.F_OFD_SETLKW):
    fcntl.fcntl(file, command, struct.pack("hhqqi4x", kind, os.SEEK_SET, first, length, 0))


def counters(node):
    return json.loads(run(tool("corral"), "top", "--once", "--json", node.root).stdout)[0]


class Turns(cluster.ClusterTest):
    nodes_count = 2
    limit_seconds = GOAL_SECONDS

    def prepare(self):
        # Journals have their default size, which bounds the work of a commit.
        os.truncate(self.image, 64 * GIB)
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:cluster", "-j", "3", self.image)
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "30s")
        self.children = set()
        self.one, self.two = self.mount_all()
        self.addCleanup(self.kill_users)
        os.chmod(self.folder, 0o755)
        os.chmod(self.one.root, 0o777)
        self.longest = 0.0

    def tearDown(self):
        self.kill_users()
        self.note("the end")
        self.umount_all()
        self.assertLess(self.longest, self.limit_seconds)

    def note(self, what):
        turns = [counters(node)["longest_turn_seconds"] for node in self.nodes if node.process.poll() is None]
        self.longest = max(self.longest, *turns)
        shown = " ".join(f"{1000 * turn:.0f} ms" for turn in turns)
        print(f"\n  longest turns up to {what}: {shown}", end=" ", file=sys.stderr)

    def start(self, work, *arguments, stays=False):
        """Runs work() as an ordinary user. If the process `stays`, it stops afterwards, with its files open."""
        child = os.fork()
        if child != 0:
            self.children.add(child)
            return child
        try:
            resource.setrlimit(resource.RLIMIT_NPROC, (resource.getrlimit(resource.RLIMIT_NPROC)[1],) * 2)
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)
            work(*arguments)
            if stays:
                os.kill(os.getpid(), signal.SIGSTOP)
            os._exit(0)
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    def finish(self, *children):
        for child in children:
            status = os.waitpid(child, os.WUNTRACED)[1]
            if not os.WIFSTOPPED(status):
                self.children.remove(child)
                self.assertEqual(status, 0)

    def do(self, what, work, *arguments, stays=False):
        child = self.start(work, *arguments, stays=stays)
        self.finish(child)
        self.note(what)
        return child

    def kill_users(self, *children):
        children = children or tuple(self.children)
        for child in children:
            os.kill(child, signal.SIGKILL)
        for child in children:
            os.waitpid(child, 0)
            self.children.remove(child)

    def start_waiters(self, node, count, job):
        """Returns when job(0) to job(count - 1) are all blocked in a request to the node."""
        def run_threads(numbers):
            threading.stack_size(1 << 17)
            cluster.together(job, numbers)

        children = [self.start(run_threads, range(first, min(first + THREADS_PER_PROCESS, count)))
                    for first in range(0, count, THREADS_PER_PROCESS)]
        wait_until(lambda: counters(node)["running"] >= count, "all threads wait", 600)
        self.note(f"{count} waiters")
        return children

    def watch(self):
        for node in (self.one, self.two):
            run(tool("corral"), "status", "--local", "--json", node.root, check=False)
        self.note("the status")

    def change_membership(self):
        third = self.new_node()
        third.start()
        wait_until(third.ready, "the third node mounts", 90)
        third.umount()
        self.note("a node has joined and left")


class Locks(Turns):
    """The first node masters the file, because its process locks it first."""

    def hold_flock(self):
        return self.do("the first lock", lambda: fcntl.flock(os.open(self.one.path("lock"), os.O_CREAT), fcntl.LOCK_EX),
                       stays=True)

    def queue_for_flock(self, node):
        return self.start_waiters(node, WAITERS, lambda number: self.take_flock(node, number))

    @staticmethod
    def take_flock(node, number):
        with open(node.path("lock")) as file:
            fcntl.flock(file, fcntl.LOCK_SH if number % 2 else fcntl.LOCK_EX)

    def test_flock_queue(self):
        holder = self.hold_flock()
        waiters = self.queue_for_flock(self.two)
        self.watch()
        self.change_membership()
        self.kill_users(holder)
        self.finish(*waiters)

    def test_killed_waiters(self):
        self.hold_flock()
        self.kill_users(*self.queue_for_flock(self.one))

    def test_most_ranges(self):
        def lock_all():
            file = os.open(self.two.path("lock"), os.O_RDWR)
            for number in range(RANGES_PER_FILE - 1):
                lock_range(file, fcntl.F_WRLCK if number % 2 else fcntl.F_RDLCK, 1 + number, 1, fcntl.F_SETLK)
            with self.assertRaises(OSError) as refusal:
                lock_range(file, fcntl.F_RDLCK, 2 * RANGES_PER_FILE, 1, fcntl.F_SETLK)
            self.assertEqual(refusal.exception.errno, errno.ENOLCK)

        self.do("the first lock", lambda: lock_range(os.open(self.one.path("lock"), os.O_CREAT), fcntl.F_RDLCK, 0, 1),
                stays=True)
        self.do("the most ranges", lock_all, stays=True)
        self.watch()
        self.change_membership()

    def test_readers_that_all_want_to_write(self):
        """Each waits for all others. That is no deadlock, because the locks belong to open files."""
        def upgrade(_):
            file = os.open(self.one.path("lock"), os.O_RDWR)
            lock_range(file, fcntl.F_RDLCK, 0, 0)
            lock_range(file, fcntl.F_WRLCK, 0, 0)

        self.do("the first lock", lambda: lock_range(os.open(self.one.path("lock"), os.O_CREAT), fcntl.F_RDLCK, 0, 0),
                stays=True)
        self.start_waiters(self.one, WAITERS // 6, upgrade)

    def test_open_and_locked_files(self):
        self.limit_seconds = KNOWN_MISS_SECONDS

        def lock_files(first):
            for number in range(first, first + OPEN_FILES_PER_PROCESS):
                path = self.one.path(str(number))
                fcntl.flock(os.open(path, os.O_CREAT), fcntl.LOCK_EX)
                os.unlink(path)

        for first in range(0, FILES // 10, OPEN_FILES_PER_PROCESS):
            self.finish(self.start(lock_files, first, stays=True))
        self.note("many locked files")
        self.watch()
        self.change_membership()


class Files(Turns):
    def test_huge_directory(self):
        self.limit_seconds = KNOWN_MISS_SECONDS

        def name(node, number):
            return node.path("huge", f"{number:0200}")

        def create():
            os.mkdir(self.one.path("huge"))
            for number in range(FILES):
                cluster.write(name(self.one, number), b"x")

        def remove():
            for number in range(FILES):
                os.unlink(name(self.two, number))
            os.rmdir(self.two.path("huge"))

        self.do("the creation", create)
        self.do("a scan on the other node", lambda: [entry.stat() for entry in os.scandir(self.two.path("huge"))])
        self.watch()
        self.change_membership()
        self.do("the removal", remove)

    def test_sparse_file(self):
        """Each block has an indirect block of its own, and the last one is at the largest offset."""
        stride = 4 << 20

        def scatter():
            with open(self.one.path("sparse"), "wb", buffering=0) as file:
                for offset in [*range(0, FILES // 5 * stride, stride), (1 << 63) - 2]:
                    os.pwrite(file.fileno(), b"x", offset)
                os.fsync(file.fileno())

        self.do("the writes", scatter)
        self.do("zeroing a part", run, "fallocate", ZERO_RANGE, "-l", str(GIB), self.one.path("sparse"))
        self.do("punching", run, "fallocate", PUNCH_HOLE, "-l", str(FILES // 10 * stride), self.one.path("sparse"))
        self.do("the truncate", os.truncate, self.two.path("sparse"), 0)

    def test_fragmented_file(self):
        def scatter():
            with open(self.one.path("fragments"), "wb", buffering=0) as file:
                for number in range(FILES):
                    os.pwrite(file.fileno(), b"x", number * 7919 % FILES * 8192)

        self.do("the writes", scatter)
        self.do("filling the holes", run, "fallocate", "-l", str(FILES * 8192), self.one.path("fragments"))
        self.do("the seek", lambda: os.lseek(os.open(self.two.path("fragments"), os.O_RDONLY), 0, os.SEEK_HOLE))
        self.do("the unlink", os.unlink, self.two.path("fragments"))

    def test_preallocated_file(self):
        allocate = ("fallocate", "-l", str(60 * GIB), self.one.path("large"))
        self.do("the allocation", run, *allocate)
        self.do("the same again", run, *allocate)
        self.do("the seek", lambda: os.lseek(os.open(self.one.path("large"), os.O_RDONLY), 0, os.SEEK_HOLE))
        self.do("a full volume", lambda: run("fallocate", "-l", str(60 * GIB), self.two.path("more"), check=False))
        self.do("the truncate", os.truncate, self.one.path("large"), 0)

    def test_attributes(self):
        def fill(name, value):
            cluster.write(self.one.path(name), b"")
            with self.assertRaises(OSError) as refusal:
                for number in range(1 << 20):
                    os.setxattr(self.one.path(name), f"user.{number:0250}", value)
            self.assertEqual(refusal.exception.errno, errno.ENOSPC)
            with contextlib.suppress(OSError):  # the kernel refuses a list of more than 64 KiB
                os.listxattr(self.two.path(name))
            os.unlink(self.two.path(name))

        def inherit_largest_acl():
            entries = [(1, 7, 0), *((2, 7, user) for user in range(296)), (4, 7, 0), (16, 7, 0), (32, 7, 0)]
            os.mkdir(self.one.path("acl"))
            os.setxattr(self.one.path("acl"), "system.posix_acl_default",
                        struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries))
            for number in range(1000):
                os.mkdir(self.two.path("acl", str(number)))

        self.do("the most attributes", fill, "many", b"")
        self.do("the largest attributes", fill, "large", bytes(65536))
        self.do("the largest ACL", inherit_largest_acl)


class SmallCache(Turns):
    """The cache shrinks all the time."""

    options = ("cache=16M",)
    test_huge_directory = Files.test_huge_directory


if __name__ == "__main__":
    support.main()
