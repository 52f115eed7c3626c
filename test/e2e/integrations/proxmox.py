#!/usr/bin/env python3
"""The Proxmox VE plugin on a stand-in for its base class (test/deploy/proxmox), with real mounts of an image file.
Each host has its own name, processes, /run and /mnt. test/kernel/maps.py tests raw disks through corral map."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import unittest

import support
from support import in_own_mounts, run, tool, wait_until

CALL = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../proxmox/call")
ROOT = "/mnt/pve/san"
DISK = "100/vm-100-disk-0.qcow2"
FILE = f"{ROOT}/images/{DISK}"
HOLDER = "corral-pve-lock"
ELSEWHERE = "in use on another host"
# Opens the image as Proxmox's qemu does, without a lock, and overwrites a block for each line of input.
GUEST = """import mmap, os, sys
image, block = os.open(sys.argv[1], os.O_RDWR | os.O_DIRECT), mmap.mmap(-1, 4096)
os.preadv(image, [block], 0)
print("running", flush=True)
for line in sys.stdin:
    print(os.pwritev(image, [block], 0), flush=True)
"""


class Host:
    def __init__(self, test, name, *namespaces):
        self.test = test
        self.started = []
        self.variables = {}
        script = f"hostname {name} && mount -t tmpfs none /run && mount -t tmpfs none /mnt && echo up && read end"
        command = in_own_mounts("unshare", *namespaces, "--uts", "--pid", "--fork", "--mount-proc", "sh", "-c", script)
        self.keeper = subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.keeper.stdout and self.keeper.stdout.readline() == "up\n"
        # The kernel reuses the number of a namespace that has ended, also for a host of another test.
        test.addCleanup(os.close, os.open(f"/proc/{self.keeper.pid}/ns/uts", os.O_RDONLY))
        self.namespace = os.readlink(f"/proc/{self.keeper.pid}/ns/uts")
        self.enter = ["nsenter", f"--target={self.keeper.pid}", "--mount", "--uts", *namespaces,
                      f"--pid=/proc/{self.keeper.pid}/ns/pid_for_children"]
        test.addCleanup(self.power_off)

    def run(self, *command, **how):
        return run(*self.enter, *command, **how)

    def environment(self, variables):
        return {**os.environ, "STORAGE": json.dumps(self.test.storage), **self.variables, **variables}

    def call(self, *arguments, **variables):
        return json.loads(self.run(CALL, *map(str, arguments), env=self.environment(variables)).stdout)

    def refuses(self, message, *arguments, **variables):
        done = self.run(CALL, *map(str, arguments), env=self.environment(variables), check=False)
        self.test.assertNotEqual(done.returncode, 0, done.stdout)
        self.test.assertIn(message, done.stderr)

    def start(self, *command, **variables):
        """Returns when the process has printed a line."""
        process = subprocess.Popen([*self.enter, *command], env=self.environment(variables), text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.started.append(process)
        assert process.stdout and process.stdout.readline(), command
        return process

    def start_guest(self, **variables):
        task = self.start(CALL, "activate_volume", "san", "SCFG", DISK, LINGER="1", IS_TASK="1", **variables)
        # The shell belongs to the guest's job, and nsenter passes its fatal signal on.
        guest = self.start("sh", "-c", '"$@"; exit $?', "sh", "python3", "-c", GUEST, FILE)
        stop(task)
        return guest

    def processes(self, name=None):
        found = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            try:
                with open(f"/proc/{pid}/comm") as comm:
                    if os.readlink(f"/proc/{pid}/ns/uts") == self.namespace and name in (None, comm.read().strip()):
                        found.append(int(pid))
            except OSError:
                continue
        return found

    def kill(self, *names):
        """All are paused first, so that none reacts to the end of another."""
        pids = [pid for name in names for pid in self.processes(name)]
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in pids:
                os.kill(pid, number)
        wait_until(lambda: all(map(has_exited, pids)), "the killed processes exit")

    def kill_mount(self):
        self.kill("corral-restart", "mount.corral")
        wait_until(lambda: not self.processes("corral-guard"), "the guard exits")

    def clean_up(self):
        """What pvestatd does periodically, to its end."""
        tasks = self.processes("call")
        self.call("status", "san", "SCFG")
        # One scan can miss a process that forks and exits.
        wait_until(lambda: all(set(self.processes("call")) <= set(tasks) for _ in range(4)), "the cleanup ends")

    def power_off(self):
        # The guard must outlive its mount process, to abort the requests that are in flight.
        for pid in self.processes("corral-restart") + self.processes("mount.corral"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not self.processes("corral-guard"), "the guard exits")
        for process in (*self.started, self.keeper):
            stop(process)


def has_exited(pid):
    try:
        with open(f"/proc/{pid}/status") as status:
            return "State:\tZ" in status.read()
    except (FileNotFoundError, ProcessLookupError):
        return True


def stop(process):
    """Each of these processes exits at the end of its input."""
    if not process.stdout.closed:
        process.communicate(timeout=60)


class StorageTest(unittest.TestCase):
    namespaces: tuple[str, ...] = ()
    failure_timeout = "2s"

    def setUp(self):
        scratch = tempfile.mkdtemp(prefix="corral-e2e-proxmox-")
        self.addCleanup(shutil.rmtree, scratch)
        self.image = os.path.join(scratch, "lun")
        with open(self.image, "wb") as image:
            image.truncate(256 << 20)
        self.storage = {"device": self.image, "options": "addr=127.0.0.1"}
        self.one, self.two = (Host(self, name, *self.namespaces) for name in ("host-1", "host-2"))

    def add(self, *hosts):
        """With a short failure timeout, and a disk."""
        run(tool("mkfs.corral"), "-q", "-t", "pve:san", "-j", "3", "-J", "8", self.image)
        run(tool("corral"), "config", "set", self.image, "failure-timeout", self.failure_timeout)
        self.one.call("on_add_hook", "san", "SCFG")
        for host in hosts:
            host.call("activate_storage", "san", "SCFG", IS_TASK="1")
        self.one.call("alloc_image", "san", "SCFG", 100, "qcow2", "vm-100-disk-0.qcow2", 4096)

    def remove(self, *hosts):
        for host in hosts:
            host.call("on_delete_hook", "san", "SCFG")
            self.assertEqual(host.call("status", "san", "SCFG"), [])
        run("fsck.gfs2", "-n", self.image)


class Storage(StorageTest):
    def test_blank_disk(self):
        one = self.one
        self.assertEqual([one.call("api", API_VERSION=version) for version in ("12", "16")], [["12"], [15]])
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), b"data", 5 << 20)
            one.refuses("is not blank", "on_add_hook", "san", "SCFG")
            self.assertEqual(image.read(16 << 20).strip(b"\0"), b"data")
            os.pwrite(image.fileno(), bytes(4), 5 << 20)
        one.call("on_add_hook", "san", "SCFG")
        self.assertEqual(run(tool("corral"), "config", "get", self.image, "failure-timeout").stdout, "30s\n")
        one.call("activate_storage", "san", "SCFG")
        self.assertEqual(one.run("ls", ROOT).stdout.split(), "backup images import iso rootdir snippets vztmpl".split())
        total, available, used, active = map(int, one.call("status", "san", "SCFG"))
        blocks, size = map(int, one.run("stat", "-f", "-c", "%b %S", ROOT).stdout.split())
        self.assertEqual((total, available + used, active), (blocks * size, total, 1))

        # The storage was added again on another host, with another disk.
        self.storage["device"] = "/dev/disk/by-id/other"
        one.refuses("not this storage's mount", "activate_storage", "san", "SCFG")
        self.two.refuses("/dev/disk/by-id/other", "activate_storage", "san", "SCFG")
        for device, message in (("/dev/sdb", "by-id"), ("sdb", "absolute path"), ("/dev/a b", "absolute path")):
            self.storage["device"] = device
            one.refuses(message, "type")
        self.storage["device"] = self.image
        self.remove(one)

    def test_guest_runs_once(self):
        one, two = self.one, self.two
        self.add(one, two)
        source = one.start_guest()
        one.clean_up()
        one.call("deactivate_volume", "san", "SCFG", DISK)
        two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK, PVE_MIGRATED_FROM="")

        # A migration that failed without a cleanup does not permit a start.
        two.call("activate_volume", "san", "SCFG", DISK, PVE_MIGRATED_FROM="host-1")
        two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)

        two.start_guest(PVE_MIGRATED_FROM="host-1")
        stop(source)
        one.call("deactivate_volume", "san", "SCFG", DISK)
        self.assertEqual(one.processes("corral-pve-lock"), [])
        one.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)

        two.power_off()
        wait_until(lambda: "recovered" in one.run(tool("corral"), "events", ROOT).stdout, "the recovery", 60)
        stop(one.start_guest())
        one.call("deactivate_volume", "san", "SCFG", DISK)
        self.remove(one)

    def test_killed_lock_holder(self):
        one, two = self.one, self.two
        self.add(one, two)
        guest = one.start_guest()
        one.kill(HOLDER)
        one.call("deactivate_volume", "san", "SCFG", DISK)
        one.clean_up()
        two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)
        print(file=guest.stdin, flush=True)
        self.assertEqual(guest.stdout.readline(), "4096\n")

        # The other host is faster than the poll.
        one.kill(HOLDER)
        two.start_guest()
        one.clean_up()
        self.assertEqual(guest.wait(60), 128 + signal.SIGKILL)

    def test_sigterm_ends_a_lock_only_at_shutdown(self):
        one, tools = self.one, os.path.dirname(self.image)
        self.add(one, self.two)
        with open(os.open(f"{tools}/systemctl", os.O_WRONLY | os.O_CREAT, 0o755), "w") as script:
            script.write(f"#!/bin/sh\nmkdir {tools}/asked && echo running || echo stopping\n")
        guest = one.start_guest(CORRAL_TOOLS=f"{tools}:{support.TOOLS}")
        [holder] = one.processes(HOLDER)
        os.kill(holder, signal.SIGTERM)
        wait_until(lambda: os.path.exists(f"{tools}/asked"), "the holder asks systemd")
        self.two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)
        stop(guest)
        os.kill(holder, signal.SIGTERM)
        wait_until(lambda: has_exited(holder), "the holder exits")

    def test_stopped_guests(self):
        one, two = self.one, self.two
        self.add(one, two)
        task = one.start(CALL, "activate_volume", "san", "SCFG", DISK, LINGER="1", IS_TASK="1")
        one.clean_up()
        two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)
        stop(task)
        one.clean_up()
        two.call("activate_volume", "san", "SCFG", DISK)

        [base] = two.call("create_base", "san", "SCFG", DISK)
        self.assertEqual(two.processes("corral-pve-lock"), [])
        [clone] = one.call("clone_image", "SCFG", "san", base, 101)
        for host in (one, two):
            host.call("activate_volume", "san", "SCFG", base)
        [raw] = one.call("alloc_image", "san", "SCFG", 101, "raw", "vm-101-disk-1.raw", 1024)
        one.refuses("size above 0", "alloc_image", "san", "SCFG", 101, "subvol", "subvol-101-disk-2.subvol", 0)
        listed = [(image["volid"], image["size"]) for image in two.call("list_images", "san", "SCFG")[0]]
        self.assertEqual(listed, [(f"san:{base}", 4 << 20), (f"san:{clone}", 4 << 20), (f"san:{raw}", 1 << 20)])
        self.assertEqual([image["volid"] for image in two.call("list_images", "san", "SCFG", 100)[0]], [f"san:{base}"])

        one.call("activate_volume", "san", "SCFG", raw)
        self.assertEqual(one.call("path", "SCFG", raw, "san"), [f"{ROOT}/images/{raw}", "101", "images"])
        one.call("free_image", "san", "SCFG", raw)
        self.assertEqual(one.processes("corral-pve-lock"), [])
        self.remove(one, two)

    def test_fenced_host(self):
        one, two = self.one, self.two
        self.add(one, two)
        guest = two.start_guest()

        def rejoin():
            one.run(tool("corral"), "node", "admit", ROOT, "host-2")
            wait_until(lambda: two.run("stat", "-f", ROOT, check=False).returncode == 0, "the rejoin", 60)

        # No other host has started the guest, so it continues, and still has its lock.
        one.run(tool("corral"), "node", "expel", "-y", ROOT, "host-2")
        two.refuses("corral status", "status", "san", "SCFG")
        print(file=guest.stdin, flush=True)
        rejoin()
        self.assertEqual(guest.stdout.readline(), "4096\n")
        one.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)

        one.run(tool("corral"), "node", "expel", "-y", ROOT, "host-2")
        successor = one.start_guest()
        rejoin()
        self.assertEqual(guest.wait(60), -signal.SIGKILL)
        two.refuses(ELSEWHERE, "activate_volume", "san", "SCFG", DISK)
        stop(successor)
        self.remove(one, two)

    def test_hung_and_dead_mount(self):
        one = self.one
        self.add(one)
        [server] = one.processes("mount.corral")
        os.kill(server, signal.SIGSTOP)
        for method in ("activate_storage", "status"):
            start = time.monotonic()
            # This also waits for the end of the output, which a process that is left behind must not keep open.
            one.refuses("no reply within 5 s", method, "san", "SCFG")
            self.assertLess(time.monotonic() - start, 20)
        wait_until(lambda: len(one.processes("call")) == 1, "only one process waits for the mount")

        os.kill(server, signal.SIGCONT)
        self.assertEqual(one.call("status", "san", "SCFG")[3], 1)
        wait_until(lambda: not one.processes("call"), "no process is left behind")

        guest = one.start_guest()
        one.kill_mount()
        one.refuses("not connected", "status", "san", "SCFG")
        one.call("activate_storage", "san", "SCFG", IS_TASK="1")
        self.assertEqual(guest.wait(60), -signal.SIGKILL)
        stop(one.start_guest())

        # A failed attempt leaves a dead mount, so nothing is written to the host's root filesystem.
        one.kill_mount()
        broken = {**self.storage, "options": "addr=nonsense"}
        one.refuses("nonsense", "activate_storage", "san", "SCFG", IS_TASK="1", STORAGE=json.dumps(broken))
        one.refuses("not connected", "status", "san", "SCFG")
        one.call("activate_storage", "san", "SCFG", IS_TASK="1")
        stop(one.start_guest())
        self.remove(one)


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
