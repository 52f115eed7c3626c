#!/usr/bin/env python3
"""The commands in README.md and in the pages that set a volume up, run as they stand there and in that order: on hosts with a
network, a name, processes and mounts of their own, which share a LUN. Where the pages write /dev/sdb its iscsi:// name is put, as
this machine's kernel has no SCSI disk.

Every line of an indented block is a command, or is known as something else: a command that is added runs here."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest

import support
from package import Root
from support import TOOLS, in_own_mounts, run

TREE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../..")
sys.path.append(os.path.join(TREE, "tools/demo"))
from lab import Lab  # pylint: disable=wrong-import-position

HOSTS = ["my-vm1", "my-vm2"]
CHAP_USER, CHAP_FILE, CHAP_SECRET = "corral", "/etc/corral/chap-secret", "a-secret-of-this-test"
LONGEST_SECONDS = 120  # of one command
# Lines that are no command, or are run elsewhere, and where.
ELSEWHERE = {
    r"tools/quickstart|test/run": "e2e_quickstart, and this run",
    r"tools/install-dependencies|cmake|export PATH|cd build": "the programs are built already",
    r"apt install": "e2e_package, and packages of others",
    r"corral qualify": "e2e_qualify",
    r"iscsiadm|fsck\.gfs2": "for disks of the kernel's",
    r"nft": "the hosts have no firewall",
    r"pcs": "of the cluster that Corral takes the place of",
    r"pvcreate|vgcreate|lvcreate|pvscan|vgchange|modprobe|.*/dev/(my-vg|mapper)": "this machine has no device-mapper",
    r"overrides \{|no_path_retry|\}": "lines of multipath.conf",
    r".*/dev/vdb": "a disk without reservations, with a watchdog in place of them",
}


def commands(page):
    """Line number and text of all lines in indented blocks, and of those after root's prompt in blocks of output."""
    in_output = False
    with open(os.path.join(TREE, page), encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            if line.startswith("```"):
                in_output = line.strip() == "```text"
            elif in_output and line.startswith("# "):
                yield number, line[2:].strip()
            elif not in_output and line.startswith("    ") and line.strip():
                yield number, line.strip()


class Host:
    """A shell on a host of the lab, with mounts of its own. It outlives them: a mount's process that is killed as the last
    one in its mount namespace hangs in the kernel, which waits for its answer."""

    def __init__(self, host, root):
        self.name = host.name
        self.shell = subprocess.Popen([*host.inside()[:-1], *in_own_mounts("chroot", root, "sh")],
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.run("mkdir -p /root/here && cd /root/here && export PATH=/tools:$PATH")

    def run(self, command):
        """Its output. Fails unless the exit status is 0."""
        limit = threading.Timer(LONGEST_SECONDS, self.shell.kill)
        limit.start()
        self.shell.stdin.write(f"{command} </dev/null; echo \"[exit $?]\"\n")
        self.shell.stdin.flush()
        said, status = "", None
        while status is None and (line := self.shell.stdout.readline()):
            status = re.search(r"\[exit (\d+)\]$", line)
            said += line if status is None else line[:status.start()]
        limit.cancel()
        if status is None or status[1] != "0":
            raise AssertionError(f"{self.name}# {command}\n{said}")
        return said

    def end(self):
        self.shell.communicate("umount -l -a -t fuseblk.corral\n")


class DocumentedCommands(unittest.TestCase):
    def setUp(self):
        root = Root()
        self.addCleanup(root.remove)
        os.mkdir(os.path.join(root.path, "tools"))
        run("mount", "--bind", TOOLS, os.path.join(root.path, "tools"))
        for helper in ("mount.corral", "mount.fuseblk.corral"):
            os.symlink("/tools/mount.corral", os.path.join(root.path, "usr/sbin", helper))
        folder = tempfile.mkdtemp(prefix="corral-e2e-documented-")
        self.addCleanup(shutil.rmtree, folder)
        self.lab = Lab(os.path.join(folder, "lab"), TOOLS, HOSTS)
        self.lab.make_folder()
        self.addCleanup(self.lab.take_down)
        self.lab.make_storage()
        self.lab.administer("--op", "new", "--mode", "account", "--user", CHAP_USER, "--password", CHAP_SECRET)
        self.lab.administer("--op", "bind", "--mode", "account", "--tid", "1", "--user", CHAP_USER)
        root.run("install", "-D", "-m", "600", "/dev/stdin", CHAP_FILE, input=CHAP_SECRET)
        self.url = self.lab.url.replace("//", f"//{CHAP_USER}%{CHAP_FILE}@")
        self.lab.make_hosts()
        self.hosts = []
        self.said = {}  # the output of each command
        for host in self.lab.hosts:
            self.hosts.append(Host(host, root.path))
            self.addCleanup(self.hosts[-1].end)

    def unmount(self):
        for host in self.hosts:
            host.run("for place in /mydata /mnt; do ! mountpoint -q $place || umount $place; done")

    def new_disk(self):
        """As if another one stood in the place of the last."""
        size = os.path.getsize(self.lab.disk)
        os.truncate(self.lab.disk, 0)
        os.truncate(self.lab.disk, size)

    def prepare(self, command):
        """What the page takes for granted at this point."""
        if ".img" in command:
            return
        if command.startswith(("mkfs.corral", "mount", "/dev/", "corral adopt", "corral release")):
            self.unmount()
        if command.startswith(("mkfs.corral", "corral adopt")):
            self.new_disk()
        if command.startswith("corral adopt"):
            self.hosts[0].run(f"mkfs.corral -q -p lock_dlm -t my-cluster:storage -j 2 -J 8 {self.url}")

    def run_page(self, page):
        """Runs what has to do with /mydata on every host, the rest on the first; what was run already is not run again."""
        for number, line in commands(page):
            command = line.replace("/dev/sdb", self.url)
            if command in self.said or any(re.match(pattern, line) for pattern in ELSEWHERE):
                continue
            with self.subTest(f"{page}:{number}: {line}"):
                self.prepare(line)
                shown = command
                if line.startswith("/dev/"):
                    command = f"echo '{command}' >> /etc/fstab && mount /mydata"
                if line.startswith("corral doctor"):
                    command += " || test $? -eq 1"  # warnings, of this machine
                for host in self.hosts if "/mydata" in line else self.hosts[:1]:
                    self.said[shown] = host.run(command)

    def test_pages(self):
        self.run_page("README.md")
        self.hosts[0].run("echo written > /mydata/file")
        self.assertEqual(self.hosts[1].run("cat /mydata/file"), "written\n")
        self.run_page("docs/guide/tutorial.md")
        status = self.said["corral status /mydata"]
        self.assertIn("Quorate", status)
        self.assertEqual(status.count("Online"), len(HOSTS))
        keys = self.said[f"corral fence status {self.url}"]
        self.assertIn("write exclusive, registrants only", keys)
        for host in HOSTS:
            self.assertIn(f"node {host}", keys)
        self.run_page("docs/guide/storage.md")
        self.run_page("docs/guide/gfs2.md")
        run("fsck.gfs2", "-n", self.lab.disk)


if __name__ == "__main__":
    if shutil.which("tgtd") is None:
        print("SKIPPED: there is no tgtd (package tgt)")
        sys.exit(support.SKIPPED)
    support.main()
