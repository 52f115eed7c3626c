#!/usr/bin/env python3
"""A container is killed through its own cgroup, and no other cgroup is (base/process/victims.h). The containers have
a loop device on /data, and are killed by the command of the Proxmox VE plugin. The CSI driver uses the same code."""

import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

import support
from cgroups import FORKER, entering, is_populated, make_cgroup
from support import run, tool, wait_until

ECHO = ("sh", "-c", "echo; exec cat")


@unittest.skipUnless(os.path.exists("/dev/loop-control"), "there are no loop devices")
class ContainerKills(unittest.TestCase):
    def setUp(self):
        scratch = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="corral-e2e-")))
        self.image, self.root = scratch / "disk.raw", scratch / "root"
        self.root.mkdir()
        run("mkfs.ext4", "-q", str(self.image), "8M")
        self.loop = run("losetup", "--show", "-f", str(self.image)).stdout.strip()
        self.addCleanup(run, "losetup", "-d", self.loop)
        self.processes: list[subprocess.Popen] = []
        self.addCleanup(lambda: [process.communicate(timeout=60) for process in self.processes])
        self.group = make_cgroup(self)

    def start(self, *command):
        """Returns when the process has printed a line."""
        process = subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.processes.append(process)
        assert process.stdout and process.stdout.readline(), command
        return process

    def start_container(self, group, *prefix, setup="true"):
        """The runtime, which is unshare(1), stays outside the cgroup unless the prefix moves it."""
        self.runtime = self.start(*prefix, "unshare", "--mount", "--pid", "--fork", "sh", "-ec", f"""
            mount -n -t tmpfs none {self.root}; cd {self.root}; mkdir data cgroup; cp {shutil.which("busybox")} .
            mount -n {self.loop} data; {setup}; echo 0 > {group}/cgroup.procs
            exec chroot . /busybox sh -c 'echo; read end'""")
        self.init = int(run("pgrep", "-P", str(self.runtime.pid)).stdout)

    def attach(self, *command):
        """The process is in the host's PID namespace and has no file on the disk, so no scan chooses it."""
        return self.start("nsenter", f"--target={self.init}", "--mount", *command)

    def kill(self, *prefix):
        killed = run(*prefix, tool("mount.corral"), "--kill-loop-users", os.path.basename(self.loop), str(self.image))
        self.assertIn(str(self.init), killed.stdout.split())
        self.assertNotEqual(self.runtime.wait(30), 0)

    def check_empties(self, group):
        wait_until(lambda: not is_populated(group), "the cgroup is unpopulated")

    def check_alive(self, process):
        print("alive", file=process.stdin, flush=True)
        self.assertEqual(process.stdout.readline(), "alive\n")

    def test_rapid_forks(self):
        self.start_container(self.group)
        self.attach(*FORKER, self.group, self.root)
        self.kill()
        self.check_empties(self.group)

    def test_rapid_forks_before_linux_5_14(self):
        self.start_container(self.group)
        self.attach(*FORKER, make_cgroup(self, self.group), self.root)
        self.kill("unshare", "--mount", "sh", "-ec",
                  '[ ! -e "$0" ] || mount -n --bind /dev/full "$0"; exec "$@"', f"{self.group}/cgroup.kill")
        self.check_empties(self.group)
        self.assertEqual((self.group / "cgroup.freeze").read_text(), "0\n")

    def test_container_with_a_hierarchy_of_its_own(self):
        """As with LXC, init has moved into a child of the container's cgroup. The cgroups above it are not killed."""
        own, neighbour = (make_cgroup(self, self.group) for _ in range(2))
        init_scope, service = (make_cgroup(self, own) for _ in range(2))
        self.start_container(init_scope, setup=f"mount -n --bind {own} cgroup")
        self.attach(*FORKER, service, self.root)
        bystander = self.start(*entering(neighbour), *ECHO)
        self.kill()
        self.check_empties(own)
        self.check_alive(bystander)

    def test_main_thread_has_exited(self):
        self.start_container(self.group)
        process = self.attach(*entering(self.group), sys.executable, "-c", f"""if True:
            import ctypes, os, sys, threading
            libc = ctypes.CDLL(None)
            ctypes.CDLL("libgcc_s.so.1")  # for pthread_exit()
            os.chroot("{self.root}")
            threading.Thread(target=sys.stdin.read).start()
            print(flush=True)
            libc.pthread_exit(0)""")
        wait_until(lambda: "State:\tZ" in pathlib.Path(f"/proc/{process.pid}/status").read_text(), "the thread exits")
        self.kill()
        self.assertEqual(process.wait(30), -signal.SIGKILL)

    def test_cgroup_of_a_session(self):
        shell = self.start(*entering(self.group), *ECHO)
        self.start_container(self.group)
        self.kill()
        self.check_alive(shell)

    def test_cgroup_of_a_runtime_with_a_mount_namespace(self):
        self.start_container(self.group, *entering(self.group))
        sibling = self.attach(*entering(self.group), *ECHO)
        self.kill()
        self.check_alive(sibling)

    def test_mounted_hierarchy_of_the_host(self):
        own = make_cgroup(self, self.group)
        kubelet = self.start(*entering(make_cgroup(self, self.group)), *ECHO)
        self.start_container(own, setup=f"mount -n --bind {self.group} cgroup")
        self.attach(*FORKER, own, self.root)
        self.kill()
        self.check_empties(own)
        self.check_alive(kubelet)

    def test_cgroup_with_a_mount_process(self):
        self.start_container(self.group)
        mount = self.attach(*entering(self.group), sys.executable, "-c", f"""if True:
            import os, pathlib, sys
            pathlib.Path("/proc/self/comm").write_text("mount.corral")
            os.chroot("{self.root}")
            print(flush=True)
            print(sys.stdin.readline(), end="")""")
        self.kill()
        self.check_alive(mount)

    def test_without_cgroup_v2(self):
        self.start_container(self.group)
        self.kill("unshare", "--mount", "sh", "-ec", 'umount -anl -t cgroup2; exec "$@"', "sh")
        self.check_empties(self.group)


if __name__ == "__main__":
    support.main()
