#!/usr/bin/env python3
"""A single-node mount crashes: the supervisor kills the jobs that it has hit, and then ends the mount."""

import contextlib
import errno
import json
import os
import shutil
import signal
import subprocess
import sys
import unittest

import support
from cluster import read, write
from iscsi import TARGET, Target
from lost_changes import fsync_error
from support import run, tool, wait_until

MNT_DETACH = 2
READY = "echo $$; exec sleep 600"
HOOK = b'#!/bin/sh\ncat >> "$(dirname "$0")/../events"\n'


def state_of(process):
    with contextlib.suppress(OSError):
        return read(f"/proc/{process}/stat").rsplit(b") ", 1)[1][:1].decode()
    return "Z"


class Crash(support.MountedTest):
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
        return self.script(f"exec {sys.executable} -c 'import fcntl, mmap, os, time; {code}; "
                           "print(os.getpid(), flush=True); time.sleep(600)'")

    def status(self):
        return json.loads(run(tool("corral"), "status", "--json", self.root).stdout)["mount"]

    def crash(self, number=signal.SIGKILL):
        os.kill(self.volume.server(), number)
        wait_until(lambda: not self.volume.processes(), "the supervisor has exited", 120)
        self.refuses(errno.ENOTCONN, os.statvfs, self.root)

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
            wait_until(lambda: all(state_of(one) == "Z" for one in group), f"{name} is killed")
        self.assertEqual([name for name, group in spared.items() if {"Z", "T"} & set(map(state_of, group))], [])

    def kill(self, processes):
        """While they use the dead mount, it holds the image file."""
        for process in processes:
            os.kill(process, signal.SIGKILL)
        self.check({"its user": processes}, {})

    def test_hit_jobs_are_killed_before_the_next_mount(self):
        self.assertIn("a crash kills the affected jobs", run(tool("corral"), "status", self.root).stdout)
        spared = {"synced": self.script(f"cp /etc/passwd synced; sync -f .; cd /; {READY}"),
                  "reader": self.script(f"exec 7< file 8< lock; {READY}")}
        ended = {"descriptor": self.script(f"exec 7>> file; {READY}"),
                 "mapping": self.python('file = open("file", "r+b"); pages = mmap.mmap(file.fileno(), 0)'),
                 "flock": self.script(f"exec flock lock sh -c '{READY}'"),
                 "fcntl": self.python('file = open("posix lock"); fcntl.lockf(file, fcntl.LOCK_SH)'),
                 "cp": self.script(f"cp /etc/passwd copy; {READY}")}
        manager, sibling, job = self.script(
            f"cd /; sleep 600 & echo $$; echo $!; sh -c 'mkdir {self.path('new')}; {READY}' & wait", 3)
        ended["background job"], spared["manager"] = [job], [manager, sibling]
        self.crash()
        self.check(ended, spared)
        self.kill(spared.pop("reader"))
        self.volume.mount()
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
        self.volume.mount()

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

    @unittest.skipIf(shutil.which("tgtd") is None, "there is no tgtd")
    def test_a_mount_after_a_lazy_unmount_gets_the_record(self):
        """The detached mount would keep a device or an image file busy."""
        self.volume.umount()
        target = Target(self.volume.image)
        self.addCleanup(target.stop)
        url = f"iscsi://{target.address}:{target.port}/{TARGET}/1"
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
        events = {event["event"]: event
                  for event in map(json.loads, read(os.path.join(self.volume.folder, "events")).splitlines())}
        self.assertIn("signal 11", events["crashed"]["detail"])
        self.assertEqual([one["process"] for one in events["killed"]["processes"]], [job])
        self.volume.mount()

    def test_the_next_mount_kills_what_a_killed_supervisor_has_not(self):
        job = self.script(f"mkdir new; cd /; {READY}")
        support.kill_node(self.volume.server())
        wait_until(lambda: not self.volume.processes(), "the exit", 120)
        self.check({}, {"job": job})
        self.volume.mount()
        self.check({"job": job}, {})

    def test_options_spare_the_jobs(self):
        self.remount("-o", "lostwriters=keep,lockholders=wait")
        spared = {"writer": self.script(f"exec 7> new; {READY}"),
                  "locker": self.python('file = open("lock"); fcntl.flock(file, fcntl.LOCK_EX)')}
        self.crash()
        self.check({}, spared)
        self.kill(spared["writer"] + spared["locker"])
        self.volume.mount()


if __name__ == "__main__":
    support.main()
