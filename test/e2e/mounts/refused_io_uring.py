#!/usr/bin/env python3
"""Tests hosts and containers that forbid io_uring, with any errno. Every tool must work, and the log must say why I/O
is slower. A process that used io_uring anyway would be killed."""

import json
import os
import unittest

import support
from support import Volume, run, tool

LAUNCHER = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../support/without-io-uring")
REFUSALS = {"EPERM": "Operation not permitted", "ENOSYS": "Function not implemented",
            "ENOMEM": "Cannot allocate memory"}


class Refused(unittest.TestCase):
    def setUp(self):
        self.volume = Volume(size_mib=128)
        self.addCleanup(self.volume.remove)

    def run_refused(self, error, *command, **how):
        return run(LAUNCHER, "--errno", error, *command, **how)

    def test_programs(self):
        contents = os.urandom(3_000_000)
        for error, reason in REFUSALS.items():
            with self.subTest(error):
                self.run_refused(error, tool("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-j", "1", "-J", "8",
                                 self.volume.image)
                mounted = self.run_refused(error, *self.volume.mount_command("-v"))
                self.assertEqual(mounted.stderr.count(f"io_uring is refused: {reason}; using a thread pool"), 1)
                path = os.path.join(self.volume.root, "file")
                with open(path, "wb") as file:
                    file.write(contents)
                self.volume.umount()
                self.run_refused(error, tool("fsck.corral"), "-n", self.volume.image)
                self.volume.fsck()
                self.volume.mount()  # with io_uring, where this host allows it
                with open(path, "rb") as file:
                    self.assertEqual(file.read(), contents)
                self.volume.umount()

    def test_doctor(self):
        done = self.run_refused("EPERM", tool("corral"), "doctor", "--json", self.volume.image, check=False)
        found = [finding for finding in json.loads(done.stdout)["findings"] if finding["check"] == "io_uring"]
        self.assertEqual([finding["severity"] for finding in found], ["note"], found)
        self.assertIn("disks work, but slower", found[0]["found"])


if __name__ == "__main__":
    support.main()
