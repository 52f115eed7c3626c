#!/usr/bin/env python3
"""SIGKILL while threads of the mount process wait in the kernel, in calls on its own mount or in notifications.

The test decides when such a wait ends: it freezes the volume, stops a node, or gives the holder of the inode lock a
buffer in another mount, whose process is stopped."""

import contextlib
import errno
import fcntl
import glob
import json
import mmap
import os
import signal
import threading
from concurrent.futures import Future, wait

import support
from cluster import FAILURE_TIMEOUT_SECONDS, ClusterTest, read, write
from handover import PWRITE64, UTIMENSAT, process_of, works
from lifecycle import guard_of
from support import run, tool, wait_until

WRITEV = 20
UMOUNT2 = 166
FCHMODAT2 = 452
SECONDS = 30


def sleepers_in(process, *system_calls):
    """The number of threads that sleep in one of these calls. A running thread shows no call."""
    found = 0
    for thread in glob.glob(f"/proc/{process}/task/*/syscall"):
        with contextlib.suppress(OSError):
            found += read(thread).split()[0] in (b"%d" % call for call in system_calls)
    return found


def is_notification_blocked(process):
    """The event loop's replies are writev(2) too."""
    for thread in glob.glob(f"/proc/{process}/task/*"):
        with contextlib.suppress(OSError):
            if (thread != f"/proc/{process}/task/{process}" and read(f"{thread}/syscall").startswith(b"%d " % WRITEV)
                    and b") D " in read(f"{thread}/stat")):
                return True
    return False


def in_background(call, *arguments):
    """A call that hangs does not keep a failed test from cleaning up."""
    future: Future = Future()

    def work():
        try:
            future.set_result(call(*arguments))
        except OSError as error:
            future.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return future


def requests(node, opcode):
    return json.loads(os.getxattr(node.root, "corral.statistics"))["requests"].get(opcode, 0)


def abort_connection(device):
    with contextlib.suppress(FileNotFoundError):
        write(f"/sys/fs/fuse/connections/{os.major(device) << 20 | os.minor(device)}/abort", b"1")


class KilledTest(ClusterTest):
    nodes_count = 2

    def prepare(self):
        # No node is meant to be fenced for the load, or while a test has stopped it.
        run(tool("corral"), "config", "set", self.image, "failure-timeout", f"{max(15, FAILURE_TIMEOUT_SECONDS)}s")

    @contextlib.contextmanager
    def stalled_page(self):
        """Yields a buffer. A system call that touches it waits until the block ends."""
        slow = support.Volume(size_mib=64)
        self.addCleanup(slow.remove)
        slow.mount()
        write(os.path.join(slow.root, "page"), b"p" * 4096, sync=True)
        server = slow.server()
        with open(os.path.join(slow.root, "page"), "rb") as file:
            page = mmap.mmap(file.fileno(), 4096, mmap.MAP_PRIVATE)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            os.kill(server, signal.SIGSTOP)
            try:
                yield page
            finally:
                os.kill(server, signal.SIGCONT)


class WithTheGuard(KilledTest):
    """As when a container is killed. A connection that is not aborted would make sync(2) hang on the whole host."""

    # A supervisor would keep the connection open, and has a guard of its own.
    options = ("oncrash=abort",)

    def mount_all(self):
        one, two = super().mount_all()
        if not os.path.ismount("/sys/fs/fuse/connections"):
            run("mount", "-t", "fusectl", "none", "/sys/fs/fuse/connections")
            self.addCleanup(run, "umount", "/sys/fs/fuse/connections")
        # A child process closes the test's files, so none may be started while their write-back waits.
        self.device, self.guard = os.stat(one.root).st_dev, guard_of(one.pid)
        return one, two

    def kill_with_guard(self, node):
        # For the same reason this must be the first cleanup.
        self.addCleanup(lambda: node.process.poll() is None and abort_connection(self.device))
        os.kill(self.guard, signal.SIGKILL)
        wait_until(lambda: b") Z " in read(f"/proc/{self.guard}/stat"), "the guard is dead")
        node.process.kill()

    def assert_aborted(self, call):
        if not wait([call], SECONDS).done:
            # A failure closes the test's files before any cleanup runs.
            abort_connection(self.device)
            self.fail("the connection was not aborted")
        self.assertIn(call.exception().errno, (errno.ENOTCONN, errno.ECONNABORTED))

    def finish(self, one, two):
        self.assertEqual(one.process.wait(SECONDS), -signal.SIGKILL)
        self.wait_for_recovery(two)
        run("umount", "-l", one.root, check=False)
        self.umount_all()

    def close(self, descriptor):
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(descriptor)

    def test_a_barrier_does_not_keep_the_connection(self):
        one, two = self.mount_all()
        write(one.path("file"), bytes(1 << 20), sync=True)
        file = os.open(one.path("file"), os.O_WRONLY | os.O_DIRECT)
        with self.stalled_page() as page:
            writing = in_background(os.pwrite, file, page, 0)
            wait_until(lambda: sleepers_in(os.getpid(), PWRITE64), "the write waits for its source")
            truncating = in_background(os.truncate, two.path("file"), 4096)
            wait_until(lambda: sleepers_in(one.pid, UTIMENSAT), "the barrier waits for the inode lock")
            self.kill_with_guard(one)
            self.assert_aborted(in_background(os.statvfs, one.root))
            self.assertIsNone(one.process.poll(), "the barrier has not waited")
        self.assert_aborted(writing)
        self.close(file)
        truncating.result(90)
        page.close()
        self.finish(one, two)

    def test_an_eviction_that_waits_for_a_reply_does_not_keep_the_connection(self):
        """NOTIFY_INVAL_INODE writes a dirty page back, and the server holds that WRITE until the thaw."""
        one, two = self.mount_all()
        write(one.path("file"), bytes(1 << 20), sync=True)
        file, other = os.open(one.path("file"), os.O_RDWR), os.open(two.path("file"), os.O_RDONLY)
        mapping, other_mapping = mmap.mmap(file, 4096), mmap.mmap(other, 4096, prot=mmap.PROT_READ)
        mapping[0] = 1
        run(tool("corral"), "freeze", "--for", "5m", two.root)
        self.addCleanup(lambda: one.process.poll() is None and abort_connection(self.device))
        before = requests(one, "WRITE")
        mapping[0] = 2
        # A fault in this thread would keep Python's global lock.
        reading = in_background(os.write, self.sink(), other_mapping)
        wait_until(lambda: requests(one, "WRITE") > before and is_notification_blocked(one.pid),
                   "the eviction waits for its WRITE")
        self.kill_with_guard(one)
        self.assert_aborted(in_background(os.statvfs, one.root))
        run(tool("corral"), "thaw", two.root)
        self.assertEqual(reading.result(90), 4096)
        for opened in (mapping, other_mapping):
            opened.close()
        self.close(file)
        self.close(other)
        self.finish(one, two)

    def sink(self):
        descriptor = os.memfd_create("sink")
        self.addCleanup(os.close, descriptor)
        return descriptor

    def test_an_unmount_does_not_keep_the_connection(self):
        """A container gets SIGKILL when SIGTERM takes too long. Here umount(2) waits for a reply to DESTROY."""
        one, two = self.mount_all()
        two.send_signal(signal.SIGSTOP)
        try:
            one.process.terminate()
            wait_until(lambda: sleepers_in(one.pid, UMOUNT2) and not os.path.ismount(one.root),
                       "the unmount waits for the other node")
            self.kill_with_guard(one)
            self.assertEqual(one.process.wait(SECONDS), -signal.SIGKILL)
        finally:
            two.send_signal(signal.SIGCONT)
        self.umount_all()


class Supervised(KilledTest):
    options = ("onloss=wait",)

    def test_a_guest_survives_a_second_crash_during_the_barrier_of_a_rejoin(self):
        if support.kernel_version() < (6, 16):
            self.skipTest("no barrier can be killed before Linux 6.16")
        one, _ = self.mount_all()
        write(one.path("image"), bytes(1 << 20), sync=True)
        os.chmod(one.path("image"), 0o2751)
        guest = os.open(one.path("image"), os.O_RDWR | os.O_DIRECT)
        fcntl.flock(guest, fcntl.LOCK_EX)
        first = process_of(one.root)
        with self.stalled_page() as page:
            writing = in_background(os.pwrite, guest, page, 0)
            wait_until(lambda: sleepers_in(os.getpid(), PWRITE64), "the write waits for its source")
            os.kill(first, signal.SIGKILL)
            wait_until(lambda: process_of(one.root) not in (0, first), "the successor runs", 90)
            second = process_of(one.root)
            wait_until(lambda: sleepers_in(second, UTIMENSAT, FCHMODAT2), "the barrier waits for the inode lock", 90)
            os.kill(second, signal.SIGKILL)
            wait_until(lambda: one.said().count('"crashed"') == 2, "the second successor runs", 90)
        self.assertEqual(writing.result(90), 4096)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.assertEqual(os.fstat(guest).st_mode & 0o7777, 0o2751)
        os.close(guest)
        self.assertEqual(read(one.path("image"))[:4097], b"p" * 4096 + bytes(1))
        page.close()
        self.umount_all()


if __name__ == "__main__":
    support.main()
