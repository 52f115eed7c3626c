#!/usr/bin/env python3
"""An unprivileged user creates a volume in a file and mounts it."""

import os
import shutil
import tempfile
import unittest

import support
from support import run, tool, wait_until

USER = 65534  # nobody


class OrdinaryUser(unittest.TestCase):
    def setUp(self):
        if shutil.which("fusermount3") is None:
            self.skipTest("there is no fusermount3")
        self.directory = tempfile.mkdtemp(prefix="corral-e2e-user-")
        self.addCleanup(shutil.rmtree, self.directory)
        self.addCleanup(run, "umount", "--lazy", self.path("mnt"), check=False)
        os.mkdir(self.path("mnt"))
        os.mkdir(self.path("run"))
        # The user may not be able to search the build directory.
        for name in ("corral", "mkfs.corral", "mount.corral"):
            shutil.copy(tool(name), self.path(name))
        with open(self.path("own.img"), "wb") as image:
            image.truncate(256 << 20)
        for name in (".", "mnt", "run", "own.img"):
            os.chown(self.path(name), USER, USER)

    def path(self, *names):
        return os.path.join(self.directory, *names)

    def as_user(self, *command, **how):
        return run("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", *command, cwd="/",
                   env={"PATH": "/usr/bin:/bin", "XDG_RUNTIME_DIR": self.path("run")}, **how)

    def process_has_ended(self):
        """The mount process finishes writing after fusermount3 has returned, and keeps the file locked until then."""
        return run("flock", "--nonblock", self.path("own.img"), "true", check=False).returncode == 0

    def test_own_image(self):
        self.as_user(self.path("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-j", "1", "-J", "8", self.path("own.img"))
        for text in ("first", "second"):
            self.as_user(self.path("mount.corral"), self.path("own.img"), self.path("mnt"))
            self.as_user("sh", "-c", f"echo {text} >> {self.path('mnt', 'file')}")
            self.assertEqual(self.as_user("stat", "-c", "%u", self.path("mnt", "file")).stdout, f"{USER}\n")
            self.assertRegex(self.as_user(self.path("corral"), "status", self.path("mnt")).stdout,
                             "Supervisor: +none.*mount as root")
            self.as_user("fusermount3", "-u", self.path("mnt"))
            wait_until(self.process_has_ended, "the process ends")
        run("fsck.gfs2", "-n", self.path("own.img"))
        self.as_user(self.path("mount.corral"), "-o", "ro", self.path("own.img"), self.path("mnt"))
        self.assertEqual(self.as_user("cat", self.path("mnt", "file")).stdout, "first\nsecond\n")
        refused = self.as_user("touch", self.path("mnt", "another"), check=False)
        self.assertIn("Read-only file system", refused.stderr)
        self.as_user("fusermount3", "-u", self.path("mnt"))
        wait_until(self.process_has_ended, "the process ends")

    def test_the_owners_on_a_users_mount_are_not_trusted(self):
        self.as_user(self.path("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-j", "1", "-J", "8", self.path("own.img"))
        self.as_user(self.path("mount.corral"), self.path("own.img"), self.path("mnt"))
        refused = self.as_user(self.path("corral"), "config", "set", self.path("own.img"), "health-program",
                               self.path("mnt", "check"), check=False)
        self.assertIn(f"{self.path('mnt')} may be a user's FUSE mount", refused.stderr)
        self.as_user("fusermount3", "-u", self.path("mnt"))
        wait_until(self.process_has_ended, "the process ends")

    def test_refused(self):
        """Access to other users' files is refused, as are operations that need root."""
        self.as_user(self.path("mkfs.corral"), "-q", "-O", "-t", "own:cluster", "-j", "1", "-J", "8", self.path("own.img"))
        mount = (self.path("mount.corral"), self.path("own.img"))
        refused = self.as_user(*mount, self.path("mnt"), check=False)
        self.assertIn("only root can mount a cluster's volume", refused.stderr)
        refused = self.as_user(*mount, "-o", "lockproto=lock_nolock", "/mnt", check=False)
        self.assertEqual(refused.returncode, 32)
        self.assertIn("you must own the mount point", refused.stderr)
        os.chown(self.path("own.img"), 0, 0)
        os.chmod(self.path("own.img"), 0o600)
        self.assertIn("Permission denied", self.as_user(*mount, self.path("mnt"), check=False).stderr)


if __name__ == "__main__":
    support.main()
