#!/usr/bin/env python3
"""Tests the packages of tools/make-packages in root filesystems that contain nothing from this machine. The archive and
the .rpm go into an empty root without any library, and the .deb into Debian releases built by debootstrap. In each
root, two nodes share a volume.

    roots.py DIRECTORY [TEST...]    the directory of the packages"""

import glob
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "e2e"))

from iscsi import free_port
from support import run, wait_until

PACKAGES = None
FIRST_RELEASE = "0.1.0"


def package(kind):
    [found] = glob.glob(os.path.join(PACKAGES, f"corral[-_][0-9]*.{kind}"))
    return found


class Root:
    def __init__(self):
        self.path = tempfile.mkdtemp(prefix="corral-package-")
        os.chmod(self.path, 0o755)

    def enter(self, *command):
        return ["chroot", self.path, *command]

    def run(self, *command, **how):
        return run(*self.enter(*command), **how)

    def inside(self, *names):
        return os.path.join(self.path, *names)

    def add_kernel_directories(self):
        for name in ("dev", "proc", "sys"):
            os.makedirs(self.inside(name), exist_ok=True)
            run("mount", "--rbind", "--make-rslave", f"/{name}", self.inside(name))
        for name in ("run", "tmp"):
            os.makedirs(self.inside(name), exist_ok=True)

    def remove(self):
        for name in ("dev", "proc", "sys"):
            run("umount", "-R", "-l", self.inside(name), check=False)
        # A remaining mount holds files that do not belong to the root.
        if run("findmnt", "-rno", "TARGET", "-R", "-M", self.path, check=False).stdout == "":
            shutil.rmtree(self.path)


class Node:
    """A mount by a process that sees only this root."""

    def __init__(self, root, name):
        self.root = root
        self.path = root.inside(name)
        os.mkdir(self.path)
        options = f"node={name},addr=127.0.0.1,port={free_port()}"
        self.log = tempfile.TemporaryFile("w+")
        self.process = subprocess.Popen(root.enter("/usr/sbin/mount.corral", "-f", "-o", options, "/volume", f"/{name}"),
                                        stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def is_there(self):
        if self.process.poll() is not None:
            self.log.seek(0)
            raise AssertionError(f"{self.path} ended: {self.log.read()}")
        return os.path.ismount(self.path)

    def remove(self):
        run("umount", "-l", self.path, check=False)
        self.process.kill()
        self.process.wait()
        self.log.close()


class RootsTest(unittest.TestCase):
    def setUp(self):
        self.root = Root()
        self.addCleanup(self.root.remove)

    def share_a_volume(self):
        root = self.root
        root.add_kernel_directories()
        with open(root.inside("volume"), "wb") as image:
            image.truncate(256 << 20)
        root.run("/usr/sbin/mkfs.corral", "-q", "-t", "test:roots", "-j", "2", "-J", "8", "/volume")
        nodes = []
        for name in ("a", "b"):
            node = Node(root, name)
            self.addCleanup(node.remove)
            nodes.append(node)
        for node in nodes:
            wait_until(node.is_there, f"{node.path} is mounted", 90)
        one, other = nodes
        with open(os.path.join(one.path, "file"), "w") as file:
            file.write("from a")
        with open(os.path.join(other.path, "file")) as file:
            self.assertEqual(file.read(), "from a")
        self.assertEqual(root.run("/usr/sbin/corral", "status", "/a").stdout.count("Online"), 2)
        for node in nodes:
            run("umount", node.path)
            self.assertEqual(node.process.wait(timeout=60), 0)
        root.run("/usr/sbin/fsck.corral", "-n", "/volume")

    def test_archive_where_there_is_no_library(self):
        run("tar", "-C", self.root.path, "-xzf", package("tar.gz"))
        self.share_a_volume()

    def test_archive_leaves_links_to_directories(self):
        os.makedirs(self.root.inside("usr/bin"))
        os.symlink("bin", self.root.inside("usr/sbin"))
        run("tar", "-C", self.root.path, "-xzf", package("tar.gz"))
        self.assertTrue(os.path.islink(self.root.inside("usr/sbin")))
        self.assertTrue(os.path.exists(self.root.inside("usr/bin/mount.corral")))

    def test_programs_do_not_tell_where_they_were_built(self):
        run("tar", "-C", self.root.path, "-xzf", package("tar.gz"))
        for program in ("corral", "mount.corral", "mkfs.corral", "fsck.corral"):
            with open(self.root.inside(f"usr/sbin/{program}"), "rb") as file:
                contents = file.read()
            self.assertIn(b"base/async/task.h", contents)
            # Relative neither to the source directory nor, as with ccache, to the build directory.
            self.assertNotIn(b"/base/async/task.h", contents, program)

    def test_rpm_replaces_the_first_release(self):
        version = run("rpm", "-qp", "--queryformat", "%{VERSION}", package("rpm")).stdout
        compared = run("rpm", "--eval", f"%{{lua: print(rpm.vercmp('{version}', '{FIRST_RELEASE}'))}}").stdout
        self.assertEqual(compared.strip(), "1", version)

    def test_rpm_needs_only_a_shell(self):
        needed = run("rpm", "-qp", "--requires", package("rpm")).stdout.splitlines()
        self.assertEqual([name for name in needed if not name.startswith("rpmlib(")], ["/bin/sh"])
        run("rpm", "--root", self.root.path, "--install", "--nodeps", package("rpm"))
        self.share_a_volume()

    def know_a_user_from_elsewhere(self):
        """Looks up a user that only the root filesystem's getent knows, like a user in LDAP."""
        getent = self.root.inside("usr/bin/getent")
        with open(getent, "w") as script:
            script.write("""#!/bin/sh
case "$*" in "passwd -- alice" | "passwd -- 4711") echo "alice:x:4711:4711::/:/bin/sh" ;; *) exit 2 ;; esac
""")
        self.root.run("/usr/sbin/corral", "quota", "set", "/volume", "user", "alice", "--limit", "1G")
        report = self.root.run("/usr/sbin/corral", "quota", "report", "/volume").stdout
        self.assertRegex(report, r"user +4711 alice ")

    def install_first_release(self):
        """Installs this package, repacked with the version number of the first release."""
        unpacked = self.root.inside("unpacked")
        run("dpkg-deb", "-R", package("deb"), unpacked)
        run("sed", "-i", f"s/^Version: .*/Version: {FIRST_RELEASE}/", os.path.join(unpacked, "DEBIAN/control"))
        run("dpkg-deb", "-Znone", "-b", unpacked, self.root.inside("first.deb"))
        shutil.rmtree(unpacked)
        self.root.run("apt-get", "install", "-y", "/first.deb")

    def install_on_debian(self, release):
        run("debootstrap", "--variant=minbase", release, self.root.path, timeout=900)
        self.install_first_release()
        shutil.copyfile(package("deb"), self.root.inside("corral.deb"))
        self.root.run("apt-get", "install", "-y", "/corral.deb")
        self.assertEqual(self.root.run("dpkg-query", "-W", "-f=${Version}", "corral").stdout,
                         run("dpkg-deb", "-f", package("deb"), "Version").stdout.strip())
        self.share_a_volume()
        self.know_a_user_from_elsewhere()
        self.root.run("apt-get", "purge", "-y", "corral")
        self.assertFalse(os.path.exists(self.root.inside("usr/sbin/mount.corral")))

    def test_debian_12(self):
        self.install_on_debian("bookworm")

    def test_debian_13(self):
        self.install_on_debian("trixie")


if __name__ == "__main__":
    PACKAGES = sys.argv.pop(1)
    unittest.main(verbosity=2)
