#!/usr/bin/env python3
"""Calls the resource agent as Pacemaker does. In any state of a mount, the agent never mounts a second one over it, and
never reports an existing mount as stopped."""

import os
import shutil
import signal
import subprocess
import unittest
from xml.etree import ElementTree

import support
from support import run, wait_until

AGENT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../tools/package/ocf/Filesystem")
SUCCESS, FAILED, NOT_INSTALLED, MISCONFIGURED, NOT_RUNNING = 0, 1, 5, 6, 7


class Agent(unittest.TestCase):
    def setUp(self):
        self.volume = support.Volume()
        self.addCleanup(self.volume.remove)
        self.parameters = {"device": self.volume.image, "directory": self.volume.root}
        self.path = f"{support.TOOLS}:{os.environ['PATH']}"
        self.assertEqual(self.call("monitor"), NOT_RUNNING)

    def call(self, action):
        parameters = {f"OCF_RESKEY_{name}": value for name, value in self.parameters.items()}
        done = run(AGENT, action, check=False, env={"PATH": self.path, **parameters})
        self.said = done.stderr
        return done.returncode

    def mounts(self):
        return run("findmnt", "-n", "--mountpoint", self.volume.root, check=False).stdout.count(".corral ")

    def kill_mount(self):
        os.kill(self.volume.server(), signal.SIGKILL)
        wait_until(lambda: not self.volume.processes(), "it has ended")

    def withdraw_mount(self):
        """Withdraws the mount, as if the node had been fenced."""
        top = os.open(self.volume.root, os.O_RDONLY)
        support.shut_down(top, 1)
        os.close(top)

    def begin(self, *command, **how):
        process = subprocess.Popen(command, **how)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def test_whatever_becomes_of_a_mount(self):
        for fate in (None, self.kill_mount, self.withdraw_mount):
            with self.subTest(fate=fate and fate.__name__):
                self.assertEqual(self.call("start"), SUCCESS, self.said)
                self.begin("sleep", "100", cwd=self.volume.root)
                if fate is not None:
                    fate()
                state = SUCCESS if fate is None else FAILED
                self.assertEqual(self.call("monitor"), state)
                self.assertEqual(self.call("start"), state)
                self.assertEqual(self.mounts(), 1)
                self.assertEqual(self.call("stop"), SUCCESS, self.said)
                self.assertEqual(self.mounts(), 0)
                self.assertEqual(self.call("monitor"), NOT_RUNNING)
                self.assertEqual(self.call("stop"), SUCCESS)

    def test_after_a_failed_attempt_by_hand(self):
        self.assertEqual(self.call("start"), SUCCESS, self.said)
        self.kill_mount()
        self.assertEqual(run(*self.volume.mount_command("-o", "oncrash=restart"), check=False).returncode, 32)
        self.assertEqual(self.mounts(), 1)
        for action, status in (("monitor", FAILED), ("stop", SUCCESS), ("start", SUCCESS), ("stop", SUCCESS)):
            self.assertEqual(self.call(action), status, self.said)

    def test_mounts_beside_it(self):
        """One user is in the mount, and one is in a container. Written data must still reach the disk."""
        self.assertEqual(self.call("start"), SUCCESS, self.said)
        os.mkdir(os.path.join(self.volume.root, "folder"))
        run("mount", "-t", "tmpfs", "tmpfs", os.path.join(self.volume.root, "folder"))
        container = self.begin(*support.in_own_mounts("sleep", "100", keep=self.volume.root))
        wait_until(lambda: run("ps", "-o", "comm=", str(container.pid)).stdout == "sleep\n", "the container")
        self.assertEqual(self.call("stop"), SUCCESS, self.said)
        self.assertEqual(self.mounts(), 0)
        self.assertEqual(self.volume.processes(), [])
        self.volume.fsck()

    def test_mount_point_is_not_touched(self):
        """stat(2) on the mount point would block for as long as the mount hangs."""
        os.symlink("mnt", os.path.join(self.volume.folder, "link"))
        self.parameters["directory"] = self.volume.folder + "/./link/"
        self.assertEqual(self.call("start"), SUCCESS, self.said)
        shims = os.path.join(self.volume.folder, "bin")
        os.mkdir(shims)
        # The shims stat their argument, as fuser and the realpath of coreutils 8 do. Version 9 calls only readlink(2).
        for program in ("realpath", "fuser"):
            with open(os.path.join(shims, program), "w") as shim:
                shim.write(f'#!/bin/sh\nfor last; do :; done\nstat -L -c %m "$last" >> {shims}/seen\n'
                           f'exec {shutil.which(program)} "$@"\n')
            os.chmod(shim.name, 0o755)
        self.path = f"{shims}:{self.path}"
        self.begin("sleep", "100", cwd=self.volume.root)
        self.assertEqual(self.call("monitor"), SUCCESS, self.said)
        self.assertEqual(self.call("stop"), SUCCESS, self.said)
        with open(os.path.join(shims, "seen")) as seen:
            self.assertNotIn(self.volume.root, seen.read())

    def test_device_by_uuid(self):
        device = run("losetup", "--find", "--show", self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "-d", device)
        uuid = run("blkid", "-p", "-s", "UUID", "-o", "value", device).stdout.strip()
        for form in ("-U ", "-U", "--uuid=", "UUID="):
            self.parameters["device"] = form + uuid
            self.assertEqual(self.call("start"), SUCCESS, self.said)
            self.assertEqual(self.call("stop"), SUCCESS, self.said)

    def test_what_cannot_be_mounted(self):
        self.parameters["device"] = "/dev/not-there"
        self.assertEqual(self.call("start"), FAILED)
        self.assertRegex(self.said, "ocf-exit-reason:.*/dev/not-there: No such file")
        self.parameters["directory"] = "mydata"
        self.assertEqual(self.call("monitor"), MISCONFIGURED)

    def test_host_without_corral(self):
        """Pacemaker stops a resource that failed to start, and fences the host if the stop fails."""
        self.path = os.environ["PATH"]
        if shutil.which("corral", path=self.path):
            self.skipTest("Corral is installed here")
        for action, status in (("monitor", NOT_INSTALLED), ("start", NOT_INSTALLED), ("stop", SUCCESS)):
            self.assertEqual(self.call(action), status)

    def test_describes_itself(self):
        described = ElementTree.fromstring(run(AGENT, "meta-data").stdout)
        self.assertEqual({one.get("name") for one in described.iter("parameter")}, {"device", "directory", "options"})


if __name__ == "__main__":
    support.main()
