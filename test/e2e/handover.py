#!/usr/bin/env python3
"""A mount that outlives its process: `corral upgrade`, and a crash."""

import contextlib
import ctypes
import errno
import fcntl
import glob
import json
import mmap
import os
import resource
import shutil
import re
import signal
import socket
import stat
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support
from cluster import ClusterTest, LunTest, Node, assert_logged, events_of, read, status, write
from lock_stories import User
from service_support import ServiceTest
from support import run, tool, wait_until

PREAD64 = 17
PWRITE64 = 18
MSYNC = 26
FTRUNCATE = 77
UTIMENSAT = 280
PIDFD_GETFD = 438
MS_SYNC = 4
STATE_MAGIC = b"corral handover state "
WITHOUT_FCHMODAT2 = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support", "without-fchmodat2")


def process_of(root: str) -> int:
    """The process that serves a mount, or 0 while none answers."""
    done = run(tool("corral"), "status", "--local", "--json", root, check=False)
    with contextlib.suppress(KeyError, TypeError, ValueError):
        return int(json.loads(done.stdout)["mount"]["pid"])
    return 0


def is_blocked_in(process: int, system_call: int) -> bool:
    for thread in glob.glob(f"/proc/{process}/task/*/syscall"):
        with contextlib.suppress(OSError):
            if read(thread).startswith(b"%d " % system_call):
                return True
    return False


def upgrade(root: str, *arguments: str) -> dict:
    return dict(json.loads(run(tool("corral"), "upgrade", "--json", *arguments, root).stdout))


def works(directory: str) -> bool:
    with contextlib.suppress(OSError):
        write(os.path.join(directory, "probe"), b"probe", sync=True)
        return True
    return False


def crash(node: Node, how: int = signal.SIGKILL) -> None:
    """Kills the serving process, and waits until its successor serves."""
    old = process_of(node.root)
    assert node.process is not None and old not in (0, node.process.pid), node.said()
    os.kill(old, how)
    try:
        wait_until(lambda: process_of(node.root) not in (0, old) and works(node.root), "the mount is back", 90)
    except AssertionError as error:
        raise AssertionError(f"{error}\n{node.said()[-4000:]}") from None


@contextlib.contextmanager
def counting(paths: list[str]) -> Iterator[None]:
    """Appends numbered lines through each path, all to one file. No call may fail, and no line may be lost."""
    stop = threading.Event()
    written: dict[int, int] = {}

    def append(who: int) -> None:
        count = 0
        with open(paths[who], "ab", buffering=0) as file:
            while not stop.is_set() or count == 0:
                file.write(b"%d %d\n" % (who, count))
                write(f"{paths[who]}.{who}", b"%d" % count)
                os.rename(f"{paths[who]}.{who}", f"{paths[who]}.last")
                count += 1
        written[who] = count

    threads = [threading.Thread(target=append, args=(who,)) for who in range(len(paths))]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    lines = [line.split() for line in read(paths[0]).splitlines()]
    for who in range(len(paths)):
        assert [int(count) for name, count in lines if int(name) == who] == list(range(written[who]))


class Upgrades(ClusterTest):
    def test_upgrade_keeps_handles_mappings_and_locks(self):
        one, two, three = self.mount_all()
        write(one.path("file"), b"a" * 8192)
        write(one.path("unlinked"), b"still here")
        os.mkdir(one.path("directory"))
        with contextlib.ExitStack() as files:
            file = files.enter_context(open(one.path("file"), "r+b", buffering=0))
            unlinked = files.enter_context(open(one.path("unlinked"), "rb", buffering=0))
            mapped = files.enter_context(mmap.mmap(file.fileno(), 8192))
            directory = os.open(one.path("directory"), os.O_RDONLY)
            files.callback(os.close, directory)
            os.unlink(two.path("unlinked"))
            write(one.path("lock"), b"")
            holder, remote, local = (User(self, node.path("lock")) for node in (one, two, one))
            for user in (holder, remote, local):
                user.answer()
            self.assertEqual(holder.ask("set process write 0 10"), "ok")
            self.assertEqual(holder.ask("flock exclusive"), "ok")
            remote.begin("wait process write 0 5")
            local.begin("wait process write 5 5")
            self.assertTrue(remote.waits() and local.waits())
            mapped[:2] = b"mm"
            nodes = status(two.root)[1]["cluster"]["nodes"]

            for node in (one, one, two, three):
                upgrade(node.root)

            self.assertEqual([node["incarnation"] for node in status(two.root)[1]["cluster"]["nodes"]],
                             [node["incarnation"] for node in nodes])
            self.assertEqual(process_of(one.root), one.pid)
            self.assertIn(("upgraded", one.name), events_of(one))
            self.assertEqual(read(two.path("file"))[:3], b"mma")
            with open(three.path("file"), "r+b") as other:
                other.write(b"three")
            self.assertEqual(mapped[:5], b"three")
            self.assertEqual(os.pwrite(file.fileno(), b"one", 0), 3)
            self.assertEqual(read(two.path("file"))[:5], b"oneee")
            self.assertEqual(unlinked.read(), b"still here")
            write(two.path("directory", "new"), b"")
            self.assertEqual(os.listdir(directory), ["new"])
            third = User(self, three.path("lock"))
            third.answer()
            self.assertEqual(third.ask("flock shared now"), "EAGAIN")
            self.assertEqual(third.ask("set process read 9 1"), "EAGAIN")
            self.assertTrue(remote.waits() and local.waits())
            holder.process.kill()
            self.assertEqual((remote.answer(), local.answer()), ("ok", "ok"))
            self.assertEqual(third.ask("flock shared"), "ok")
            for user in (holder, remote, local, third):
                user.end()
        self.umount_all()

    def test_upgrades_under_load(self):
        nodes = self.mount_all()
        with counting([node.path("log") for node in nodes]):
            for turn in range(12):
                upgrade(nodes[turn % len(nodes)].root)
        for node in nodes:
            self.assertNotIn("recovered node", node.said())
        self.umount_all()


class Crashes(ClusterTest):

    def test_crash_keeps_mount_points_and_readers(self):
        one, two, _ = self.mount_all()
        os.mkdir(one.path("directory"))
        write(one.path("directory", "read"), b"before", sync=True)
        write(one.path("written"), b"synced", sync=True)
        bound = os.path.join(self.folder, "bound")
        os.mkdir(bound)
        run("mount", "--bind", one.path("directory"), bound)
        self.addCleanup(run, "umount", "-l", bound, check=False)
        reader = os.open(os.path.join(bound, "read"), os.O_RDONLY)
        writer = os.open(one.path("written"), os.O_RDWR)
        self.assertEqual(os.pread(reader, 10, 0), b"before")

        for turn in range(2):
            crash(one)
            write(two.path("directory", "read"), b"after %d" % turn)
            self.assertEqual(os.pread(reader, 10, 0), b"after %d" % turn)
            self.assertEqual(read(os.path.join(bound, "read")), b"after %d" % turn)

        self.assertTrue(works(bound))
        self.assertEqual(read(one.path("written")), b"synced")
        with self.assertRaises(OSError) as refused:
            os.pwrite(writer, b"late", 0)
        self.assertEqual(refused.exception.errno, errno.EIO)
        self.assertIn(("crashed", one.name), events_of(one))
        os.close(reader)
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(writer)
        run("umount", bound)
        self.umount_all()
        self.assertEqual(one.process.returncode, 0)


class UpgradeLimits(ClusterTest):
    def patched_program(self, old: bytes, new: bytes) -> str:
        contents = read(tool("mount.corral"))
        self.assertIn(old, contents)
        path = os.path.join(self.folder, "mount.corral")
        write(path, contents.replace(old, new))
        os.chmod(path, 0o755)
        return path

    def test_a_program_that_cannot_take_over_is_refused(self):
        one, two, _ = self.mount_all()
        garbage = os.path.join(self.folder, "garbage")
        write(garbage, os.urandom(4096))
        os.chmod(garbage, 0o755)
        unable = self.patched_program(STATE_MAGIC, STATE_MAGIC.upper())
        with counting([one.path("log"), two.path("log")]):
            for program in ("/nonexistent", "/bin/true", "/bin/false", self.folder, garbage, unable):
                done = run(tool("corral"), "upgrade", "--program", program, one.root, check=False)
                self.assertEqual(done.returncode, 8, program)
                self.assertIn("not upgraded", done.stderr)
            self.assertIn("has given the mount back", done.stderr)
            self.assertTrue(os.path.samefile(f"/proc/{one.pid}/exe", tool("mount.corral")))
            upgrade(one.root)
        self.umount_all()

    def test_ten_thousand_open_files(self):
        one, two, _ = self.mount_all()
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        files = [os.open(one.path(str(number)), os.O_RDWR | os.O_CREAT) for number in range(10000)]
        for number, file in enumerate(files):
            os.write(file, b"%d" % number)
        print("pause:", upgrade(one.root)["pause_ms"], "ms", file=sys.stderr)
        write(two.path("9999"), b"changed")
        for number, file in enumerate(files):
            self.assertEqual(os.pread(file, 10, 0), b"changed" if number == 9999 else b"%d" % number)
            os.close(file)
        self.umount_all()

    def test_a_frozen_volume_is_not_upgraded(self):
        one, _, _ = self.mount_all()
        run(tool("corral"), "freeze", one.root)
        done = run(tool("corral"), "upgrade", one.root, check=False)
        run(tool("corral"), "thaw", one.root)
        self.assertEqual(done.returncode, 8)
        self.assertIn("frozen", done.stderr)
        self.assertTrue(works(one.root))
        self.umount_all()


class UpgradeAlone(support.MountedTest):
    def test_a_stalled_upgrade_reports_its_result(self):
        server, program = process_of(self.path()), os.path.join(self.volume.folder, "stalling")
        write(program, f"#!/bin/sh\nkill -STOP {server}; sleep 7; kill -CONT {server}\n".encode())
        os.chmod(program, 0o755)
        done = run(tool("corral"), "upgrade", "--program", program, self.path(), check=False)
        self.assertIn("not upgraded", done.stderr)

    def test_single_node_mount(self):
        self.write("unlinked", b"still here")
        with open(self.path("unlinked"), "rb") as unlinked, counting([self.path("log")]):
            os.unlink(self.path("unlinked"))
            for _ in range(3):
                upgrade(self.path())
            self.assertEqual(unlinked.read(), b"still here")


class CrashRules(ClusterTest):

    def test_a_fault_is_reported_with_its_backtrace(self):
        one, _, _ = self.mount_all()
        upgrade(one.root)
        crash(one, signal.SIGSEGV)
        assert_logged(re.compile(r'signal 11 .*backtrace.*0x[0-9a-f]+.*"event":"crashed"'), one)
        upgrade(one.root)
        self.umount_all()

    def test_a_successor_answers_while_its_predecessor_has_the_control_socket(self):
        """A crashed process has its descriptors until its last thread has exited. A copy stands in for that."""
        one, _, _ = self.mount_all()
        process = os.pidfd_open(process_of(one.root))
        self.addCleanup(os.close, process)
        kept = 0
        for number in range(64):
            copy = ctypes.CDLL(None).syscall(PIDFD_GETFD, process, number, 0)
            if copy >= 0 and stat.S_ISSOCK(os.fstat(copy).st_mode):
                found = socket.socket(fileno=copy)
                self.addCleanup(found.close)
                if ".sock" in str(found.getsockname()):
                    kept += 1
                else:
                    found.close()
            elif copy >= 0:
                os.close(copy)
        self.assertGreater(kept, 0)
        crash(one)
        self.umount_all()

    def test_a_reader_that_waits_for_pages_continues(self):
        one, _, _ = self.mount_all()
        write(one.path("large"), b"x" * (16 << 20), sync=True)
        with open(one.path("large"), "rb", buffering=0) as file, ThreadPoolExecutor() as threads:
            self.assertEqual(file.read(4096), b"x" * 4096)
            server = process_of(one.root)
            os.posix_fadvise(file.fileno(), 8 << 20, 0, os.POSIX_FADV_DONTNEED)
            os.kill(server, signal.SIGSTOP)
            os.posix_fadvise(file.fileno(), 8 << 20, 4096, os.POSIX_FADV_WILLNEED)
            reading = threads.submit(os.pread, file.fileno(), 1 << 20, 12 << 20)
            os.kill(server, signal.SIGKILL)
            self.assertEqual(reading.result(90), b"x" * (1 << 20))
            self.assertEqual(os.pread(file.fileno(), 4096, 8 << 20), b"x" * 4096)
        self.umount_all()

    def mount_with_unkillable_barriers(self):
        """The first node falls back to utimensat(2), so its barriers wait as on Linux before 6.16."""
        for _ in range(self.nodes_count):
            self.new_node()
        self.nodes[0].command.insert(0, WITHOUT_FCHMODAT2)
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts", 90)
        return self.nodes

    @contextlib.contextmanager
    def blocked_exit(self, one, two):
        """A helper thread waits for an inode lock at the crash. A direct write holds it, and waits for its source.
        Yields a function that lets the write send its request."""
        slow = support.Volume(size_mib=64)
        self.addCleanup(slow.remove)
        slow.mount()
        write(os.path.join(slow.root, "source"), bytes(4096), sync=True)
        write(one.path("contended"), bytes(1 << 20), sync=True)
        contended = os.open(one.path("contended"), os.O_WRONLY | os.O_DIRECT)
        server, slow_server = process_of(one.root), slow.server()
        with (open(os.path.join(slow.root, "source"), "rb") as source, ThreadPoolExecutor() as threads,
              mmap.mmap(source.fileno(), 4096, prot=mmap.PROT_READ) as faulting):
            os.posix_fadvise(source.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            os.kill(slow_server, signal.SIGSTOP)
            try:
                blocking = threads.submit(os.pwrite, contended, faulting, 0)
                wait_until(lambda: is_blocked_in(os.getpid(), PWRITE64), "the write waits for its source")
                truncating = threads.submit(os.truncate, two.path("contended"), 4096)
                wait_until(lambda: is_blocked_in(server, UTIMENSAT), "the server waits for the inode lock")
                os.kill(server, signal.SIGKILL)
                wait_until(lambda: '"crashed"' in one.said(), "the successor runs")
                yield lambda: os.kill(slow_server, signal.SIGCONT)
            finally:
                os.kill(slow_server, signal.SIGCONT)
            self.assertRaises(OSError, blocking.result, 90)
            truncating.result(90)
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(contended)

    def test_a_write_that_blocks_the_exit_fails_alone(self):
        self.options += ("onloss=wait",)
        one, two, _ = self.mount_with_unkillable_barriers()
        write(one.path("guest"), bytes(1 << 20), sync=True)
        guest = os.open(one.path("guest"), os.O_WRONLY | os.O_DIRECT)
        with self.blocked_exit(one, two) as resume_write, mmap.mmap(-1, 4096) as block:
            resume_write()
            self.assertEqual(os.pwrite(guest, block, 0), 4096)
        os.close(guest)
        self.umount_all()

    def test_a_second_successor_frees_the_first_crashed_process(self):
        self.options += ("onloss=wait",)
        one, two, _ = self.mount_with_unkillable_barriers()
        with self.blocked_exit(one, two):
            os.kill(int(run("pgrep", "-n", "-x", "-P", str(one.process.pid), "mount.corral").stdout), signal.SIGKILL)
            wait_until(lambda: one.said().count('"crashed"') == 2, "the second successor runs", 60)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.umount_all()

    def open_as_guest(self, path):
        write(path, bytes(1 << 20), sync=True)
        guest = os.open(path, os.O_RDWR | os.O_DIRECT)
        fcntl.flock(guest, fcntl.LOCK_EX)
        return guest

    def test_a_guest_outlasts_the_users_of_unlocked_files(self):
        self.options += ("onloss=wait",)
        one, two, _ = self.mount_with_unkillable_barriers()
        guest = self.open_as_guest(one.path("guest"))
        write(two.path("read"), b"x" * 4096, sync=True)
        reader = os.open(one.path("read"), os.O_RDONLY | os.O_DIRECT)
        with ThreadPoolExecutor() as threads, self.blocked_exit(one, two):
            reading = threads.submit(os.pread, guest, 4096, 0)
            wait_until(lambda: reading.done() or is_blocked_in(os.getpid(), PREAD64), "the guest waits")
            self.assertRaises(OSError, os.pread, reader, 4096, 0)
        self.assertEqual(reading.result(), bytes(4096))
        os.close(guest)
        os.close(reader)
        self.umount_all()

    def test_a_guest_waits_longer_than_other_users_of_its_image(self):
        """A cached reader that blocks the exit fails after 3 s. No load can make the guest fail early."""
        self.options += ("onloss=wait",)
        one, two, _ = self.mount_with_unkillable_barriers()
        guest = self.open_as_guest(one.path("contended"))
        begun = time.monotonic()
        with self.blocked_exit(one, two):
            self.assertRaises(OSError, os.pread, guest, 4096, 0)
            self.assertGreater(time.monotonic() - begun, 8)
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(guest)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.umount_all()

    def test_a_reader_of_another_file_outlasts_a_blocked_exit(self):
        one, two, _ = self.mount_with_unkillable_barriers()
        write(two.path("read"), b"x" * 4096, sync=True)
        reader = os.open(one.path("read"), os.O_RDONLY | os.O_DIRECT)
        with ThreadPoolExecutor() as threads, self.blocked_exit(one, two) as resume_write:
            reading = threads.submit(os.pread, reader, 4096, 0)
            wait_until(lambda: reading.done() or is_blocked_in(os.getpid(), PREAD64), "the read waits")
            # The successor has begun to fail requests.
            self.assertRaises(OSError, os.mkdir, one.path("directory"))
            resume_write()
        self.assertEqual(reading.result(), b"x" * 4096)
        os.close(reader)
        self.umount_all()

    def check_fails_alone(self, system_call, arguments_for):
        """The call on a file with a dirty page is queued at the crash, and the invalidation waits for it."""
        self.options += ("onloss=wait",)
        one, _, _ = self.mount_all()
        for name in ("mapped", "guest"):
            write(one.path(name), bytes(1 << 20), sync=True)
        server = process_of(one.root)
        mapped, guest = (os.open(one.path(name), os.O_RDWR | os.O_DIRECT) for name in ("mapped", "guest"))
        # The kernel learns that the file has no capabilities, and does not ask before the next truncate.
        os.ftruncate(mapped, 1 << 19)
        with ThreadPoolExecutor() as threads, mmap.mmap(mapped, 4096) as memory, mmap.mmap(-1, 4096) as block:
            arguments = arguments_for(mapped, ctypes.addressof(ctypes.c_char.from_buffer(memory)))
            memory[0] = 1
            os.kill(server, signal.SIGSTOP)
            try:
                wait_until(lambda: b"T (stopped)" in read(f"/proc/{server}/status"), "the server stops")
                call = threads.submit(ctypes.CDLL(None).syscall, system_call, *map(ctypes.c_long, arguments))
                wait_until(lambda: is_blocked_in(os.getpid(), system_call), "the call waits for the server")
            finally:
                os.kill(server, signal.SIGKILL)
            self.assertEqual(os.pwrite(guest, block, 0), 4096)
            self.assertEqual(call.result(90), -1)
        self.assertIn("mapped", run(tool("corral"), "lost", one.root, check=False).stdout)
        os.close(guest)
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(mapped)
        self.umount_all()

    def test_a_write_back_fails_alone(self):
        self.check_fails_alone(MSYNC, lambda _, address: (address, 4096, MS_SYNC))

    def test_a_truncate_that_blocks_the_invalidation_fails_alone(self):
        self.check_fails_alone(FTRUNCATE, lambda file, _: (file, 8192))

    def check_stays_lost(self, node, file):
        with mmap.mmap(-1, 4096) as block, self.assertRaises(OSError) as refused:
            os.preadv(file, [block], 0)
        self.assertEqual(refused.exception.errno, errno.EIO)
        with contextlib.suppress(OSError):  # it is closed nevertheless
            os.close(file)
        self.assertEqual(read(node.path("mapped"))[:1], bytes(1))
        self.umount_all()

    def test_a_second_crash_does_not_revive_a_file(self):
        self.options += ("onloss=wait",)
        one, _, _ = self.mount_all()
        write(one.path("mapped"), bytes(1 << 20), sync=True)
        server = process_of(one.root)
        mapped = os.open(one.path("mapped"), os.O_RDWR | os.O_DIRECT)
        with one.holding_the_rejoin():
            with mmap.mmap(mapped, 4096) as memory:
                memory[0] = 1
                os.kill(server, signal.SIGKILL)
                wait_until(lambda: "the rejoin is held" in one.said(), "the successor waits", 60)
            os.kill(int(run("pgrep", "-n", "-x", "-P", str(one.process.pid), "mount.corral").stdout), signal.SIGKILL)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.check_stays_lost(one, mapped)

    def test_a_failed_write_back_outlasts_an_upgrade_and_a_crash(self):
        self.options += ("onloss=wait",)
        one, _, _ = self.mount_all()
        mapped = os.open(one.path("mapped"), os.O_RDWR | os.O_DIRECT | os.O_CREAT)
        os.ftruncate(mapped, 1 << 20)
        with mmap.mmap(mapped, 1 << 20) as memory:
            run("dd", "if=/dev/zero", f"of={one.path('filler')}", "bs=256k", check=False, timeout=300)
            memory[4096:] = b"x" * (len(memory) - 4096)
            self.assertRaises(OSError, memory.flush)
        os.unlink(one.path("filler"))
        upgrade(one.root)
        # An open writes the file's state to the ledger again.
        os.close(os.open(one.path("mapped"), os.O_RDWR | os.O_DIRECT))
        crash(one)
        self.check_stays_lost(one, mapped)

    def test_lock_holders_are_killed(self):
        one, two, _ = self.mount_all()
        write(one.path("lock"), b"")
        holder, waiter = (User(self, node.path("lock")) for node in (one, two))
        for user in (holder, waiter):
            user.answer()
        self.assertEqual(holder.ask("flock exclusive"), "ok")
        waiter.begin("flock exclusive")
        self.assertTrue(waiter.waits())
        crash(one)
        self.assertEqual(waiter.answer(), "ok")
        self.assertEqual(holder.process.wait(60), -signal.SIGKILL)
        waiter.end()
        self.umount_all()

    def test_no_append_is_repeated_and_none_that_was_synced_is_lost(self):
        one, two, _ = self.mount_all()
        stop = threading.Event()
        synced = []

        def append() -> None:
            number = 0
            while not stop.is_set():
                number += 1
                with contextlib.suppress(OSError), open(one.path("log"), "ab", buffering=0) as file:
                    file.write(b"%d\n" % number)
                    os.fsync(file.fileno())
                    synced.append(number)

        thread = threading.Thread(target=append)
        thread.start()
        try:
            for _ in range(3):
                before = len(synced)
                wait_until(lambda before=before: len(synced) > before + 20, "appends", 60)
                crash(one)
        finally:
            stop.set()
            thread.join()
        found = [int(line) for line in read(two.path("log")).split()]
        self.assertEqual(found, sorted(set(found)))
        self.assertLessEqual(set(synced), set(found))
        self.umount_all()

    def test_killing_the_first_process_ends_the_mount(self):
        one, two, _ = self.mount_all()
        server = process_of(one.root)
        # The guard's abort can overtake the parent's death signal, and a running server would then leave in order.
        one.send_signal(signal.SIGSTOP)
        one.wait_until_stopped()
        one.process.kill()
        one.process.wait()
        wait_until(lambda: not os.path.exists(f"/proc/{server}/fd/0"), "the serving process exits")
        with self.assertRaises(OSError) as refused:
            write(one.path("file"), b"")
        self.assertIn(refused.exception.errno, (errno.ENOTCONN, errno.ECONNABORTED))
        run("umount", "-l", one.root)
        self.wait_for_recovery(*self.nodes[1:])
        two.process.terminate()
        self.assertEqual(two.process.wait(60), 0)
        self.umount_all()

    def test_repeated_crashes_end_the_mount(self):
        one, _, _ = self.mount_all()
        old = 0
        for _ in range(5):
            wait_until(lambda old=old: process_of(one.root) not in (0, old), "a successor answers", 60)
            old = process_of(one.root)
            os.kill(old, signal.SIGABRT)
        self.assertEqual(one.process.wait(60), 32)
        assert_logged("crashes in a row", one)
        run("umount", "-l", one.root)
        self.wait_for_recovery(*self.nodes[1:])
        self.umount_all()


class WithServices(ServiceTest):
    options: Any = ("services",)

    def ticks(self, node):
        return self.service(node, "logs", "-n", "1000", "app").stdout.count("tick")

    def test_a_service_outlasts_upgrades_and_restarts_after_a_crash(self):
        one, _, _ = self.mount_all()
        self.service(one, "add", "app", "-c", self.command("(while echo tick; do sleep .1; done) 9>&- & :"))
        self.wait_for(one, state="running")
        wait_until(self.starts, "the service starts")
        [host] = self.starts()
        for node in (*self.nodes, host):
            upgrade(node.root)
        # Its guard stops it if the new process does not renew its deadline.
        before = self.ticks(host)
        wait_until(lambda: self.ticks(host) > before + 50, "the service runs on")
        self.runs_on(host)
        self.assertEqual(self.starts(), [host])
        crash(host)
        wait_until(lambda: len(self.starts()) == 2, "the service starts again", 60)
        host = self.starts()[-1]
        upgrade(host.root)
        self.service(one, "stop", "app")
        wait_until(lambda: not self.runs(), "the service stops", 60)
        self.umount_all()


class UpgradeOnLun(Upgrades, LunTest):
    pass


class CrashOnLun(Crashes, LunTest):
    pass


if __name__ == "__main__":
    if shutil.which("tgtd") is None:
        print("SKIPPED: there is no tgtd (package tgt)")
        sys.exit(support.SKIPPED)
    support.main()
