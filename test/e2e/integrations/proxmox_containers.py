#!/usr/bin/env python3
"""Containers on the hosts of proxmox.py never run twice, nor with a dead disk. The plugin's calls and the commands
between them are in the order of pve-container 6.1. Each docstring names the functions that it follows."""

import contextlib
import json
import os
import re
import shutil
import signal
import time
import unittest

import support
from cgroups import FORKER, is_populated, make_cgroup
from iscsi import TARGET, Target
from proxmox import CALL, ELSEWHERE, HOLDER, ROOT, stop
from proxmox_guests import MIB, GuestTest, file_of
from support import run, tool, wait_until

GUARD = "corral-pve-ct"
# The shell reports the exit of a process that is stopped before it is killed, which nsenter would not.
WAITING = ("sh", "-c", '"$@"; exit $?', "sh")
# Runs each line of its input, and prints the exit status.
INIT = 'echo up; while read line; do /busybox sh -c "$line" 2>&-; echo $?; done'
# Takes the place of the control socket, and refuses the command that release 0.2.0 lacks, in that release's words.
OLDER_SOCKET = """import contextlib, glob, json, os, socket, sys, threading
[path] = glob.glob("/run/corral/*.sock")
os.rename(path, "/run/newer")
listener = socket.create_server(path, family=socket.AF_UNIX)
refusal = {"ok": False, "error": 'command "lease" is not known: there are status, locks and counters'}
def serve():
    while True:
        with contextlib.suppress(OSError), listener.accept()[0] as client, socket.socket(socket.AF_UNIX) as mount:
            mount.connect("/run/newer")
            for line in client.makefile("rb"):
                mount.sendall(line)
                reply = mount.makefile("rb").readline()
                client.sendall(json.dumps(refusal).encode() + b"\\n" if b'"lease"' in line else reply)
threading.Thread(target=serve, daemon=True).start()
print(flush=True)
sys.stdin.read()
"""


def ask(process, line):
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


def is_killed(pid):
    """A killed process may wait for its disk, but runs no more code."""
    try:
        with open(f"/proc/{pid}/status") as status:
            text = status.read()
    except (FileNotFoundError, ProcessLookupError):
        return True
    [pending] = re.findall(r"ShdPnd:\t(\w+)", text)
    return bool(int(pending, 16) & 1 << signal.SIGKILL - 1 or re.search(r"State:\t[XZ]", text))


@contextlib.contextmanager
def paused(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@unittest.skipUnless(os.path.exists("/dev/loop-control"), "there are no loop devices")
class ContainerTest(GuestTest):
    # A lease that lapses on a loaded machine would kill the container.
    lease_seconds, failure_timeout = 6, "8s"

    def setUp(self):
        super().setUp()
        # All tests see the same loop devices.
        owner = time.monotonic_ns()
        self.disk = f"{owner}/vm-{owner}-disk-0.raw"
        self.activation = ("activate_volume", "san", "SCFG", self.disk)
        self.mapping = ("map_volume", "san", "SCFG", self.disk)

    def create(self, host):
        """alloc_disk() and format_disk(). MMP is left out, because it delays each mount."""
        host.call(*self.allocation(self.disk, 16 * MIB), "THEN", *self.activation, "THEN", *self.mapping, IS_TASK="1",
                  AFTERWARDS="mkfs.ext4 -q $0 >&2")
        host.call("deactivate_volume", "san", "SCFG", self.disk)

    def hook(self, mount_point="/"):
        """The variables of the pre-start hook, which is no task, and the end of its __mountpoint_mount()."""
        return {"LXC_NAME": "200", "AFTERWARDS": f"""
            mkdir -p /mnt/ct; mount -t tmpfs none /mnt/ct; mkdir -p /mnt/ct{mount_point}
            loop=$(losetup --show -f $(realpath $0)); mount $loop /mnt/ct{mount_point}; losetup -d $loop"""}

    def start(self, host, mount_point="/"):
        """vm_start(), the pre-start hook, and init."""
        with self.task(host, self.disk):
            return host.start(*WAITING, "unshare", "--mount", "--propagation=slave", "sh", "-ec", f"""
                "$@" >/dev/null; cp {shutil.which("busybox")} /mnt/ct; sync -f /mnt/ct
                exec unshare --pid --fork chroot /mnt/ct /busybox sh -c '{INIT}' 2>/dev/null""",
                              "sh", CALL, *self.activation, "THEN", *self.mapping, **self.hook(mount_point))

    def prepare(self):
        self.add(self.one, self.two)
        self.create(self.two)
        self.server = self.two.processes("mount.corral")[0]

    def run_container(self):
        container = self.start(self.two)
        [self.init] = self.two.processes("busybox")
        self.assertEqual(self.write(container, "/kept"), "0")
        self.assertFalse(is_killed(self.init))
        return container

    def write(self, container, path):
        return ask(container, f"/busybox dd if=/busybox of={path} count=8 conv=fsync")

    def check_killed(self, container):
        self.assertNotEqual(container.wait(60), 0)

    def take_over(self):
        """The first host starts the container as early as it can. No status poll helps."""
        one = self.one

        def activate():
            return one.run(CALL, *self.activation, env=one.environment({}), check=False)
        try:
            wait_until(lambda: activate().returncode == 0, "the disk is free", 90)
        except AssertionError as error:
            self.fail(f"{error}: {activate().stderr}{run('ps', '-eLo', 'pid,stat,wchan:30,comm').stdout}")
        self.assertTrue(is_killed(self.init))
        successor = self.start(one)
        self.assertEqual(ask(successor, "/busybox test -s /kept"), "0")
        return successor

    def listeners(self):
        return set(run("ss", "-Hltn").stdout.split()[3::5])


class Failover(ContainerTest):
    def test_fence(self):
        self.prepare()
        container, ports = self.run_container(), self.listeners()
        bystander = self.two.start("sh", "-c", "echo; cat")
        self.one.refuses(ELSEWHERE, *self.activation)
        with self.fenced():
            successor = self.take_over()
        self.check_killed(container)
        self.assertEqual(ask(bystander, "alive"), "alive")
        self.assertEqual(self.listeners(), ports)
        self.two.refuses(ELSEWHERE, *self.activation)
        stop(successor)
        self.one.run("e2fsck", "-fn", file_of(self.disk))

    def test_restart_after_a_fence(self):
        self.prepare()
        container = self.run_container()
        with self.fenced():
            pass
        self.check_killed(container)
        self.run_container()
        with self.fenced():
            self.take_over()

    def test_fence_without_a_guard(self):
        self.prepare()
        container = self.run_container()
        self.two.kill(GUARD)
        with self.fenced():
            self.two.refuses("corral status", "status", "san", "SCFG")
            wait_until(lambda: is_killed(self.init), "the poll kills the container", 30)
        self.check_killed(container)

    def test_same_name_on_another_storage(self):
        """The kernel's paths of both backing files lack the mount point."""
        two = self.two
        self.prepare()
        two.run("sh", "-ec", """mkdir /mnt/other /mnt/bind; mount -t tmpfs none /mnt/other
            mkdir -p $(dirname $0); truncate -s 16M $0; mkfs.ext4 -q $0""", f"/mnt/other/images/{self.disk}")
        user = f"""mount --bind $0 /mnt/bind; loop=$(losetup --show -f /mnt/bind/images/{self.disk})
            umount -l /mnt/bind; root=$(mktemp -d -p /mnt); mount $loop $root; losetup -d $loop
            cd $root; echo; exec cat"""
        with self.task(two, self.disk):
            own, other = (two.start(*WAITING, "sh", "-ec", user, storage) for storage in (ROOT, "/mnt/other"))
        two.run("umount", "-l", "/mnt/other")
        two.clean_up()
        two.kill(HOLDER)
        self.check_killed(own)
        two.clean_up()
        self.assertEqual(ask(other, "alive"), "alive")

    def test_killed_mount(self):
        """The other host takes over at once if the port closes, so a slow guard must keep it open."""
        self.prepare()
        container, ports = self.run_container(), self.listeners()
        with paused(*self.two.processes(GUARD)):
            self.two.kill("corral-restart", "mount.corral")
            time.sleep(0.5)
            self.assertEqual(self.listeners(), ports)
        self.take_over()
        self.check_killed(container)

    def test_crash_and_restart(self):
        self.prepare()
        container, ports = self.run_container(), self.listeners()
        with paused(*self.two.processes(GUARD)):
            os.kill(self.server, signal.SIGKILL)
            time.sleep(2)
        self.check_killed(container)
        wait_until(lambda: self.rejoins(self.two), "the rejoin", 90)
        self.assertEqual(self.listeners(), ports)

    def test_fence_during_a_start(self):
        """One hook has the disk's path before the fence, and another asks for it afterwards."""
        two = self.two
        self.prepare()
        with self.task(two, self.disk):
            hook = two.start(*WAITING, CALL, *self.activation, "THEN", *self.mapping, LINGER="1", **self.hook())
            with self.fenced():
                successor = self.start(self.one)
            stop(hook)
            self.assertEqual(hook.returncode, -signal.SIGKILL)
            two.refuses(ELSEWHERE, *self.mapping, **self.hook())
        self.assertEqual(self.write(successor, "/alone"), "0")

    def test_fence_between_the_hook_and_init(self):
        self.prepare()
        self.two.call(*self.activation, "THEN", *self.mapping, **self.hook())
        with self.fenced():
            pass
        self.check_killed(self.two.start(*WAITING, "sh", "-c", "echo; cd /mnt/ct; read end"))
        self.two.run("umount", "/mnt/ct")

    def test_mount_of_release_0_2_0_is_refused(self):
        self.prepare()
        self.two.start("python3", "-c", OLDER_SOCKET)
        self.two.refuses("upgrade it to release 0.4.0 first", *self.activation)

    def test_unused_mount_point_fails(self):
        self.storage["options"] += ",onloss=error"
        self.add(self.one, self.two)
        self.create(self.two)
        container = self.start(self.two, "/data")
        with self.fenced():
            pass
        self.check_killed(container)
        container = self.start(self.two, "/data")
        self.two.clean_up()
        self.assertEqual(self.write(container, "/data/again"), "0")

        self.two.kill_mount()
        self.two.call("activate_storage", "san", "SCFG", IS_TASK="1")
        self.check_killed(container)

    def test_mapping_fails(self):
        two = self.two
        self.add(self.one, two)
        self.mock_mapper()
        device = two.run("sh", "-ec", f"truncate -s 16M {ROOT}/lun; losetup --show -f {ROOT}/lun").stdout.strip()
        self.addCleanup(run, "losetup", "-d", device)
        two.run("sh", "-ec", f"""mkdir -p /run/dev/mapper; cp -a /dev/null /dev/urandom /dev/loop-control /run/dev
            for n in $(seq 0 255); do mknod /run/dev/loop$n b 7 $n; done
            ln -s {device} /run/dev/mapper/corral-0-1; mount --bind /run/dev /dev""")
        self.create(two)
        container = self.start(two)
        # The mount does not reply to the listing.
        two.run("rm", "/run/maps")
        two.clean_up()
        self.assertEqual(self.write(container, "/works"), "0")
        with self.fenced():
            pass
        self.check_killed(container)


class OnLun(ContainerTest):
    """An image file cannot fence a hung process (fence/life_fencer.h)."""

    def setUp(self):
        after_the_hosts = self.enterContext(contextlib.ExitStack())
        super().setUp()
        target = Target(self.image)
        after_the_hosts.callback(target.stop)
        target.administer("--op", "new", "--mode", "portal", "--param", f"portal=127.0.0.2:{target.port}")
        for number, host in enumerate((self.one, self.two), 1):
            url = f"iscsi://127.0.0.{number}:{target.port}/{TARGET}/1?initiator=iqn.2026-11.corral.test:host-{number}"
            host.variables["STORAGE"] = json.dumps({**self.storage, "device": url})

    def test_hung_mount_after_an_upgrade(self):
        self.prepare()
        container = self.run_container()
        self.two.run(tool("corral"), "upgrade", ROOT)
        time.sleep(self.lease_seconds + 1)
        self.assertEqual(self.write(container, "/upgraded"), "0")
        with paused(self.server):
            self.take_over()
        self.check_killed(container)


class Partition(ContainerTest):
    namespaces = ("--net",)

    def test_losing_side(self):
        self.connect()
        self.prepare()
        self.run_container()
        self.partition()
        self.take_over()


class WithoutFence(ContainerTest):
    failure_timeout = "20s"

    def test_unmount_waits_for_the_guard(self):
        self.prepare()
        container = self.run_container()
        with paused(*self.two.processes(GUARD)):
            os.kill(self.server, signal.SIGTERM)
            wait_until(lambda: "sublease" not in self.two.run("ls", "/run/corral").stdout, "the revocation")
            time.sleep(5)  # a departure takes a tenth of the failure timeout
            self.one.refuses(ELSEWHERE, *self.activation)
        self.take_over()
        self.check_killed(container)

    def test_scan_for_the_container_hangs(self):
        """A scan hangs if it drops the last reference to a container's filesystem. A FIFO replaces that race."""
        two = self.two
        self.prepare()
        container = self.run_container()
        table = f"/proc/{two.run('pgrep', '-x', 'busybox').stdout.strip()}/mountinfo"
        two.run("sh", "-ec", f"mkfifo /run/table; mount -n --bind /run/table {table}")
        os.kill(self.server, signal.SIGTERM)
        # The open returns when a scan has opened the other end.
        two.start("sh", "-ec", f"exec 3>/run/table; umount -nl {table}; echo; cat")
        self.take_over()
        self.check_killed(container)

    def test_container_that_forks_rapidly(self):
        """The forks are outside the container's PID namespace, and have no file on its disk."""
        two = self.two
        self.prepare()
        group = make_cgroup(self)
        container = self.start(two, "/data")
        [init] = two.processes("busybox")
        (group / "cgroup.procs").write_text(str(init))
        inside = ("nsenter", f"--target={two.run('pgrep', '-x', 'busybox').stdout.strip()}", "--mount")
        two.start(*inside, *FORKER, group, "/mnt/ct")
        os.kill(self.server, signal.SIGTERM)
        self.check_killed(container)
        wait_until(lambda: not is_populated(group), "the cgroup is unpopulated")

    def test_container_in_exec(self):
        """The guard must find such a process without its links in /proc. A file replaces its statm."""
        two = self.two
        self.prepare()
        container = self.run_container()
        two.run("sh", "-ec", "echo 1 1 0 0 0 1 0 >/run/statm; mount -nB /run/statm /proc/$(pgrep -x busybox)/statm")
        os.kill(self.server, signal.SIGTERM)
        self.take_over()
        self.check_killed(container)

    def test_killed_guard_and_lock_holder(self):
        two = self.two
        self.prepare()
        container = self.run_container()
        os.kill(two.processes(GUARD)[0], signal.SIGKILL)
        wait_until(lambda: not two.processes(GUARD), "the guard exits")

        def is_replaced():
            two.clean_up()
            return two.processes(GUARD)
        wait_until(is_replaced, "a status poll starts a new guard")
        self.assertEqual(self.write(container, "/guarded"), "0")
        os.kill(two.processes("corral-pve-lock")[0], signal.SIGKILL)
        self.check_killed(container)

    def test_guard_and_lock_holder_killed_together(self):
        self.prepare()
        container = self.run_container()
        self.two.kill(GUARD, HOLDER)
        self.two.clean_up()
        self.check_killed(container)

    def test_callers_that_stay(self):
        """format_disk() in an API daemon, and a restore task that still runs at the start. Neither keeps the disk."""
        two = self.two
        self.add(self.one, two)
        deactivation = ("deactivate_volume", "san", "SCFG", self.disk)
        two.start(CALL, *self.allocation(self.disk, 16 * MIB), "THEN", *self.activation, "THEN", *self.mapping, "THEN",
                  *deactivation, IS_TASK="1", LINGER="1")
        two.start(CALL, *self.activation, "THEN", *self.mapping, LINGER="1")
        two.run("mkfs.ext4", "-q", file_of(self.disk))
        stop(self.run_container())

        def is_released():
            two.call(*deactivation)
            return not two.processes(GUARD)
        wait_until(is_released, "the loop device is gone, and the guard exits")
        self.one.call(*self.activation)

    def test_aborted_journal(self):
        self.add(self.one, self.two)
        self.create(self.two)
        container = self.start(self.two)
        time.sleep(1.1)  # ext4 records whole seconds
        self.one.run("chattr", "+i", file_of(self.disk))
        for name in ("/aborts", "/notices"):
            self.assertNotEqual(ask(container, f"/busybox mkdir {name} && /busybox sync {name}"), "0")
        self.one.run("chattr", "-i", file_of(self.disk))
        self.two.clean_up()
        self.check_killed(container)
        container = self.start(self.two)
        self.two.clean_up()
        self.assertEqual(self.write(container, "/again"), "0")


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
