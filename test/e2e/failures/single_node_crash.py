#!/usr/bin/env python3
"""A single-node mount crashes: the supervisor kills the jobs that it has hit, and mounts the volume again."""

import contextlib
import errno
import fcntl
import glob
import json
import os
import shutil
import signal
import subprocess
import sys

import support
from cluster import read, write
from iscsi import TARGET, Target
from lost_changes import fsync_error
from remount import WATCHER
from support import run, tool, wait_until

MNT_DETACH = 2
READY = "echo $$; exec sleep 600"
NOBODY = "setpriv --reuid=65534 --regid=65534 --clear-groups"
OFD_LOCK = 'file = open("posix lock"); fcntl.fcntl(file, fcntl.F_OFD_SETLK, bytes(32))'
HOOK = b'#!/bin/sh\ncat >> "$(dirname "$0")/../events"\n'


def state_of(process):
    with contextlib.suppress(OSError):
        return read(f"/proc/{process}/stat").rsplit(b") ", 1)[1][:1].decode()
    return "Z"


class CrashTest(support.MountedTest):
    def setUp(self):
        super().setUp()
        for name in ("file", "lock", "posix lock"):
            self.write(name, bytes(4096))
        run("sync", "-f", self.root)

    def script(self, text, reports=1):
        """Runs in a session of its own, in the mount. Returns the PIDs that it prints."""
        process = subprocess.Popen(["sh", "-c", text], cwd=self.root, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   start_new_session=True)

        def end():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()

        self.addCleanup(end)
        self.last_script = process
        assert process.stdout
        return [int(process.stdout.readline()) for _ in range(reports)]

    def python(self, code):
        return self.script(f"exec {sys.executable} -c 'import fcntl, mmap, os, socket, time; {code}; "
                           "print(os.getpid(), flush=True); time.sleep(600)'")

    def status(self):
        return json.loads(run(tool("corral"), "status", "--json", self.root).stdout)["mount"]

    def mount_in_foreground(self, *options, device=None):
        """Mounts again, with a log."""
        self.volume.umount()
        wait_until(lambda: not self.volume.processes(), "the first mount has exited", 120)
        self.log = os.path.join(self.volume.folder, "log")
        with open(self.log, "wb") as log:
            self.supervisor = subprocess.Popen(self.volume.mount_command("-f", *options, device=device), stderr=log,
                                               start_new_session=True)
        self.addCleanup(support.kill_mount, self.supervisor)
        wait_until(self.volume.in_mount_table, "it is mounted", 120)
        self.await_return()

    def loop_device(self):
        device = run("losetup", "--find", "--show", self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        return device

    def url(self):
        """The dead mount of a URL holds no device."""
        if shutil.which("tgtd") is None:
            self.skipTest("there is no tgtd")
        self.target = Target(self.volume.image)
        self.addCleanup(self.target.stop)
        return f"iscsi://{self.target.address}:{self.target.port}/{TARGET}/1"

    def crash(self, number=signal.SIGKILL):
        server = self.volume.server()
        os.kill(server, number)
        wait_until(lambda: state_of(server) == "Z", "the crash", 120)

    def await_return(self):
        """The supervisor can restart a mount that reports its status. Files are served a moment before that."""
        def reports_status():
            report = run(tool("corral"), "status", "--json", self.root, check=False).stdout
            return json.loads(report or "{}").get("mount")

        wait_until(lambda: reports_status() and run("stat", "-f", self.root, check=False).returncode == 0,
                   "the volume is mounted", 120)

    def await_wait_for(self, process):
        wait_until(lambda: any(b"waiting to mount again" in line and f" {process} (".encode() in line
                               for line in read(self.log).splitlines()), f"the log names process {process}", 120)
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)

    def await_end(self, reason):
        self.assertEqual(self.supervisor.wait(120), 32)
        self.assertIn(reason, read(self.log).decode())

    @contextlib.contextmanager
    def crashed_before_a_successor(self):
        server = self.volume.server()
        supervisor = int(run("ps", "-o", "ppid=", str(server)).stdout)
        self.assertEqual(read(f"/proc/{supervisor}/comm"), b"corral-restart\n")
        os.kill(supervisor, signal.SIGSTOP)
        try:
            wait_until(lambda: state_of(supervisor) == "T", "the supervisor stops")
            os.kill(server, signal.SIGKILL)
            wait_until(lambda: os.listdir(f"/proc/{server}/task") == [str(server)] and state_of(server) == "Z",
                       "the crash")
            yield
        finally:
            os.kill(supervisor, signal.SIGCONT)

    def check(self, ended, spared):
        for name, group in ended.items():
            wait_until(lambda: all(state_of(one) == "Z" for one in group), f"{name} is killed", 120)
        self.assertEqual([name for name, group in spared.items() if {"Z", "T"} & set(map(state_of, group))], [])

    def kill(self, processes):
        for process in processes:
            os.kill(process, signal.SIGKILL)
        self.check({"its user": processes}, {})


class Jobs(CrashTest):
    def test_hit_jobs_are_killed(self):
        spared = {"synced": self.script(f"cp /etc/passwd synced; sync -f .; cd /; {READY}"),
                  "reader": self.script(f"exec 7< file 8< lock; {READY}")}
        ended = {"descriptor": self.script(f"exec 7>> file; {READY}"),
                 "mapping": self.python('file = open("file", "r+b"); pages = mmap.mmap(file.fileno(), 0)'),
                 "flock": self.script(f"exec flock lock sh -c '{READY}'"),
                 "exited locker": self.script(f"exec 9< .; flock 9; {READY}"),
                 "OFD": self.python(OFD_LOCK),
                 "fcntl": self.python('file = open("posix lock"); fcntl.lockf(file, fcntl.LOCK_SH)'),
                 "cp": self.script(f"cp /etc/passwd copy; {READY}")}
        manager, sibling, job = self.script(
            f"cd /; sleep 600 & echo $$; echo $!; sh -c 'mkdir {self.path('new')}; {READY}' & wait", 3)
        ended["background job"], spared["manager"] = [job], [manager, sibling]
        self.crash()
        self.check(ended, spared)
        self.kill(spared.pop("reader"))
        self.await_return()
        self.check({}, spared)
        self.assertEqual(fsync_error(self.root), errno.EIO)

    def test_a_script_does_not_continue_after_an_error(self):
        source = os.path.join(self.volume.folder, "source")
        write(source, b"the only copy")
        [shell] = self.script(f"cp {source} copy; echo $$; read -r line; echo x > second; rm {source}")
        with self.crashed_before_a_successor():
            assert self.last_script.stdin
            self.last_script.stdin.write(b"\n")
            self.last_script.stdin.flush()
            wait_until(lambda: b"fuse" in read(f"/proc/{shell}/stack"), "the script waits for the mount")
        self.assertEqual(self.last_script.wait(120), -signal.SIGKILL)
        self.assertEqual(read(source), b"the only copy")
        self.await_return()

    def check_mount_during_the_crash(self, prepare, waits_in, device=None):
        with self.crashed_before_a_successor():
            prepare()
            mount = subprocess.Popen(self.volume.mount_command("-f", device=device))
            self.addCleanup(mount.wait)
            self.addCleanup(mount.kill)

            def waits():
                self.assertIsNone(mount.poll())
                threads = f"/proc/{support.mount_process_of(mount.pid)}/task"
                with contextlib.suppress(OSError):
                    return any(waits_in in read(f"{threads}/{thread}/stack") for thread in os.listdir(threads))

            wait_until(waits, "the new mount waits", 120)
        self.assertEqual(self.last_script.wait(120), -signal.SIGKILL)
        wait_until(lambda: run("stat", self.path("file"), check=False).returncode == 0 and
                   run("stat", "-f", self.root, check=False).returncode == 0, "the new mount", 120)
        self.assertEqual([fsync_error(self.path("file")) for _ in range(2)], [errno.EIO, 0])

    def test_a_mount_in_place_waits_for_the_supervisor(self):
        self.script(f"echo new 1<> file; cd /; {READY}")
        self.check_mount_during_the_crash(lambda: None, b"fuse_statfs")

    def test_a_mount_after_a_lazy_unmount_gets_the_record(self):
        """The detached mount would keep a device or an image file busy."""
        self.volume.umount()
        url = self.url()
        self.volume.mount(device=url)
        self.script(f"echo new 1<> file; {READY}")
        self.check_mount_during_the_crash(lambda: support.system_call("umount2", self.root.encode(), MNT_DETACH),
                                          b"fcntl", url)

    def test_events_after_an_upgrade(self):
        hooks = os.path.join(self.volume.folder, "hooks")
        os.mkdir(hooks)
        write(os.path.join(hooks, "record"), HOOK)
        os.chmod(os.path.join(hooks, "record"), 0o755)
        self.remount("-o", f"events={hooks}")
        run(tool("corral"), "upgrade", self.root)
        self.assertTrue(self.status()["supervised"])
        [job] = self.script(f"mkdir new; {READY}")
        self.crash(signal.SIGSEGV)
        self.await_return()
        path = os.path.join(self.volume.folder, "events")
        wait_until(lambda: b"rejoined" in read(path) and read(path).endswith(b"\n"), "the hook has run", 120)
        events = {event["event"]: event for event in map(json.loads, read(path).splitlines())}
        self.assertIn("signal 11", events["crashed"]["detail"])
        self.assertEqual([one["process"] for one in events["killed"]["processes"]], [job])
        run(tool("corral"), "upgrade", self.root)

    def test_the_next_mount_kills_what_a_killed_supervisor_has_not(self):
        job = self.script(f"mkdir new; cd /; {READY}")
        support.kill_node(self.volume.server())
        wait_until(lambda: not self.volume.processes(), "the exit", 120)
        self.check({}, {"job": job})
        self.volume.mount()
        self.check({"job": job}, {})

    def test_options_spare_the_jobs(self):
        self.mount_in_foreground("-o", "lostwriters=wait,lockholders=wait")
        spared = {"writer": self.script(f"mkdir new; cd /; {READY}"),
                  "locker": self.python('file = open("lock"); fcntl.flock(file, fcntl.LOCK_EX)')}
        self.crash()
        for name in ("locker", "writer"):
            self.await_wait_for(*spared[name])
            self.check({}, spared)
            self.kill(spared.pop(name))
        self.await_return()


class Locks(CrashTest):
    def test_a_waiter_that_gets_the_dead_lock_is_killed(self):
        holder = self.script(f"exec 9< lock; flock 9; {READY}")
        waiter = self.script("exec 9< lock; echo $$; flock 9; exec sleep 600")
        number = f":{os.stat(self.path('lock')).st_ino} "
        wait_until(lambda: any("->" in line and number in line for line in read("/proc/locks").decode().splitlines()),
                   "it waits for the lock", 120)
        self.crash()
        self.await_return()
        self.check({"holder": holder, "waiter": waiter}, {})

    def test_a_passed_lock_kills_no_other_user(self):
        url = self.url()
        self.mount_in_foreground(device=url)
        name = f"corral-test-{os.getpid()}"
        receiver = self.script(
            f"cd /; exec {sys.executable} -c 'import os, socket, time; "
            f'box = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); box.bind(chr(0) + "{name}"); '
            "print(os.getpid(), flush=True); socket.recv_fds(box, 1, 1); print(0, flush=True); time.sleep(600)'")
        received = self.last_script.stdout
        self.kill(self.python(f'os.setuid(65534); {OFD_LOCK}; box = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); '
                              f'box.connect(chr(0) + "{name}"); socket.send_fds(box, [b"x"], [file.fileno()])'))
        assert received and received.readline()
        self.crash()
        self.await_wait_for(*receiver)
        self.assertIn(f"{receiver[0]} (", run(*self.volume.mount_command(device=url), check=False).stderr)
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)
        self.check({}, {"receiver": receiver})
        self.kill(receiver)
        self.await_return()

    def test_a_lock_on_an_inherited_descriptor_kills_no_other_user(self):
        self.mount_in_foreground()
        scheduler, job = self.script(f"exec 9< lock; echo $$; {NOBODY} sh -c 'flock 9; {READY}' & "
                                     "exec sleep 600", 2)
        self.crash()
        self.await_wait_for(job)
        self.kill([job])
        # Each new list of holders is logged.
        wait_until(lambda: read(self.log).endswith(f": {scheduler} (sleep)\n".encode()), "the next look", 120)
        self.check({}, {"scheduler": [scheduler]})
        self.kill([scheduler])
        self.await_return()

    def test_only_open_files_delay_a_mount_without_a_device(self):
        self.mount_in_foreground(device=self.url())
        shell, reader = self.script(READY), self.script(f"exec 7< file; {READY}")
        self.crash()
        self.await_wait_for(*reader)
        self.kill(reader)
        self.await_return()
        self.check({}, {"shell": shell})


class Return(CrashTest):
    def mounts(self, column="FSTYPE"):
        return run("findmnt", "-rnCo", column, "-M", self.root, check=False).stdout.splitlines()

    def crash_beside_a_reader(self):
        reader = self.script(f"exec 7< file; {READY}")
        self.crash()
        self.await_wait_for(*reader)
        return reader

    def test_same_options_and_never_the_bare_directory(self):
        self.volume.umount()
        os.mkdir(self.path("bare"))
        self.volume.mount("-o", "noexec,cache=16M")
        run(*self.volume.mount_command("-o", "remount,ro,noexec,nosuid"))
        before = self.mounts("FSTYPE,OPTIONS"), self.status()["options"]
        with subprocess.Popen([sys.executable, "-c", WATCHER, self.root], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, text=True) as watcher:
            assert watcher.stdout and watcher.stdout.readline()
            for _ in range(6):
                self.crash()
                self.await_return()
            self.assertEqual(watcher.communicate()[0].split()[1], "0")
        self.assertEqual((self.mounts("FSTYPE,OPTIONS"), self.status()["options"]), before)
        run(*self.volume.mount_command("-o", "remount,rw"))
        self.write("file", self.read("file"))

    def test_block_device_with_a_working_directory_and_a_bind_mount(self):
        self.volume.umount()
        self.volume.mount(device=(device := self.loop_device()))
        self.mount_in_foreground(device=device)
        bound = os.path.join(self.volume.folder, "bound")
        os.mkdir(bound)
        run("mount", "--bind", self.root, bound)
        self.addCleanup(run, "umount", bound)
        self.crash_beside_idle_shells(device)
        self.assertEqual(self.mounts("SOURCE"), [device])
        self.refuses(errno.EBUSY, os.open, device, os.O_RDONLY | os.O_EXCL)
        self.refuses(errno.ENOTCONN, os.statvfs, bound)
        self.supervisor.terminate()
        self.assertEqual((self.supervisor.wait(120), self.mounts()), (0, []))
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))

    def test_image_with_a_working_directory(self):
        self.crash_beside_idle_shells(self.volume.image)
        self.volume.umount()
        run(tool("fsck.corral"), "-n", self.volume.image)

    def crash_beside_idle_shells(self, device):
        """Each crash leaves one more shell in a dead mount, and one with a private copy of it."""
        shells = []
        for name in ("first", "second"):
            shells += self.script(READY) + self.script(f"cd /; exec unshare --mount sh -c '{READY}'")
            self.crash()
            self.await_return()
            self.write(name, b"new")
            run("sync", "-f", self.root, check=False)
            run(tool("corral"), "upgrade", self.root)
        self.check({}, {"shells": shells})
        self.kill(shells)
        self.assertIn("in use", run(tool("fsck.corral"), "-y", device, check=False).stderr)
        self.assertEqual((self.read("first"), self.read("second")), (b"new", b"new"))

    def test_it_waits_for_a_disk_that_is_away(self):
        self.mount_in_foreground(device=self.url())
        with self.crashed_before_a_successor():
            self.target.stop()
        try:
            wait_until(lambda: b"waiting to mount again" in read(self.log), "the log says why", 120)
        finally:
            self.target.start()
        self.await_return()

    def test_umount_ends_the_wait(self):
        self.mount_in_foreground()
        reader = self.crash_beside_a_reader()
        self.volume.umount()
        self.await_end("the dead mount has been unmounted")
        self.assertEqual(self.mounts(), [])
        self.kill(reader)

    def test_sigterm_ends_the_wait(self):
        self.mount_in_foreground()
        reader = self.crash_beside_a_reader()
        self.supervisor.terminate()
        self.await_end("SIGTERM")
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)
        self.kill(reader)
        self.volume.mount()

    def test_umount_and_fsck_during_an_attempt(self):
        """The successor stops at the record of losses, with the volume open."""
        self.mount_in_foreground()
        reader = self.crash_beside_a_reader()
        uuid = run("blkid", "-p", "-s", "UUID", "-o", "value", self.volume.image).stdout.strip()
        [record] = glob.glob(f"/run/corral/losses/{uuid}.*")

        def waits_for_a_lock(process):
            with contextlib.suppress(OSError):
                return any(b"fcntl" in read(stack) for stack in glob.glob(f"/proc/{process}/task/*/stack"))

        with open(record, "rb") as file:
            fcntl.lockf(file, fcntl.LOCK_SH)
            self.kill(reader)
            wait_until(lambda: waits_for_a_lock(support.mount_process_of(self.supervisor.pid)), "the attempt", 120)
            self.volume.umount()
            fsck = subprocess.Popen([tool("fsck.corral"), "-n", self.volume.image], stdout=subprocess.DEVNULL)
            self.addCleanup(fsck.wait)
            wait_until(lambda: waits_for_a_lock(fsck.pid), "fsck waits", 120)
        self.await_end("the dead mount has been unmounted")
        self.assertEqual((self.mounts(), fsck.wait(120)), ([], 0))

    def test_an_operator_mounts_at_the_same_time(self):
        for round_number in range(4):
            self.crash()
            if round_number % 2:
                wait_until(lambda: self.mounts("SOURCE") == [self.volume.image] or self.volume.mounted(),
                           "the successor has begun", 120)
            self.volume.mount()
            self.await_return()
            self.assertEqual(self.mounts(), ["fuseblk.corral"])
        self.volume.umount()
        wait_until(lambda: not self.volume.processes(), "all supervisors have exited", 120)
        self.assertEqual(self.mounts(), [])

    def test_a_mount_below_prevents_it(self):
        self.mount_in_foreground()
        os.mkdir(self.path("inner"))
        run("sync", self.root)
        run("mount", "-t", "tmpfs", "tmpfs", self.path("inner"))
        self.crash()
        self.await_end(f"would detach the mount on {self.path('inner')}")
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)
        self.volume.mount()

    def test_a_mount_beneath_prevents_it(self):
        self.volume.umount()
        run("mount", "--bind", self.root, self.root)
        self.volume.mount()
        self.mount_in_foreground()
        self.crash()
        self.await_end("would show for a moment")
        self.volume.mount()
        self.volume.umount()
        self.volume.umount()

    def test_a_crash_loop_stops(self):
        """A mount that has served for ten seconds resets the count, as can happen on a loaded machine."""
        self.mount_in_foreground()
        for _ in range(30):
            self.crash(signal.SIGSEGV)
            wait_until(lambda: self.supervisor.poll() is not None or
                       run("stat", "-f", self.root, check=False).returncode == 0, "the outcome", 120)
            if self.supervisor.poll() is not None:
                break
            self.await_return()
        self.await_end("after 4 crashes in a row")
        self.volume.mount()

    def test_oncrash_abort(self):
        self.remount("-o", "oncrash=abort")
        self.crash()
        wait_until(lambda: not self.volume.processes(), "the exit", 120)
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)
        self.volume.mount()


if __name__ == "__main__":
    support.main()
