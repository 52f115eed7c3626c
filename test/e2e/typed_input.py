#!/usr/bin/env python3
"""Tests that all tools parse user input alike, and that they never print file names unescaped."""

import fcntl
import json
import os
import struct
import subprocess
import sys
import unittest

import cluster
import support
from support import Volume, run, tool, wait_until

HOSTILE = "x\x1b[2J\x9b\nforged line"


def corral(*arguments, check=True):
    return run(tool("corral"), *arguments, check=check)


class Input(unittest.TestCase):
    def setUp(self):
        self.volume = Volume(size_mib=128, protocol="lock_corral", table=f"test:input{os.getpid()}")
        self.addCleanup(self.volume.remove)
        self.image = self.volume.image

    def refused(self, words, *command):
        done = run(*command, check=False, errors="replace")
        self.assertGreater(done.returncode, 0, command)
        self.assertIn(words, done.stderr)
        return done.stderr

    def test_numbers_sizes_and_times(self):
        quota = (tool("corral"), "quota", "set", self.image, "user", "4001")
        self.assertIn("limit 2560 blocks (10.0 MiB)", run(*quota, "--limit", "010m").stdout)
        self.refused("not a number of 0 or more", *quota, "--limit=-1")
        self.refused("not a size", *quota, "--limit=1x")
        self.refused("not a number of 0 or more", tool("corral"), "status", "--timeout", "nan", self.image)
        corral("config", "set", self.image, "failure-timeout", "1.5s")
        self.assertIn("1500ms", corral("config", "get", self.image, "failure-timeout").stdout)
        run(tool("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-j", "010", "-J", "08", self.image)
        status = json.loads(corral("status", "--json", "--timeout", "1m", self.image, check=False).stdout)
        self.assertEqual(len(status["journals"]), 10)
        self.volume.mount("-o", "cache=64m,commit=5s")
        self.volume.umount()

    def test_credentials_are_not_stored(self):
        setting = (tool("corral"), "config", "set", self.image, "fence-agent-options")
        for option in ("Password=", "token=", "snmp_priv_passwd=", "secret-key=", "ip=a,password="):
            self.assertNotIn("hunter2", self.refused("would be stored in clear text", *setting, option + "hunter2"))
        run(*setting, "passwd_script=/root/say identity_file=/root/key ip=a,b")

    def test_the_cause_is_named(self):
        self.refused("takes no arguments", tool("corral"), "config", "set", self.image, "health-program",
                     "/bin/true --x")
        self.refused("unknown lock protocol", *self.volume.mount_command("-o", "lockproto=nolock"))
        self.refused("remove the option", *self.volume.mount_command("-o", "lockproto=lock_dlm"))
        self.volume.mount("-o", f"services,addr=127.0.0.1,port={cluster.free_port()}")
        self.refused("UTF-8", tool("corral"), "service", "add", "-m", self.volume.root, "s", "-c", "sleep 5 # \udce4")
        self.volume.umount()

    def test_devices_by_uuid_and_label(self):
        device = run("losetup", "--find", "--show", self.image).stdout.strip()
        self.addCleanup(run, "losetup", "-d", device)
        for tag in ("UUID", "LABEL"):
            name = f"{tag}=" + run("blkid", "-p", "-s", tag, "-o", "value", device).stdout.strip()
            self.assertEqual(json.loads(run(tool("fsck.corral"), "-n", "--json", name).stdout)["device"], device)
            corral("df", name)
        self.refused("no block device of this host has LABEL=none", tool("corral"), "df", "LABEL=none")

    def test_the_secret_is_not_dumped(self):
        header = cluster.AreaHeader(self.image)
        secret = header.copies[0][header.SECRET:header.SECRET + 32]
        lines = json.loads(corral("dump", "--json", "block", self.image, str(header.offset // 4096)).stdout)["bytes"]
        dumped = bytes.fromhex("".join(line[6:] for line in lines.splitlines()))
        self.assertTrue(dumped.startswith(struct.pack(">I", 0x434F5241)))
        self.assertNotIn(secret[:8], dumped)


class Output(cluster.ClusterTest):
    nodes_count = 2

    def test_names_of_files_and_processes(self):
        one, two = self.mount_all()
        program = ("import fcntl, sys; open('/proc/self/comm', 'w').write(sys.argv[2]);"
                   "fcntl.flock(open(sys.argv[1]), fcntl.LOCK_EX)")
        with open(one.path(HOSTILE), "w") as held:
            fcntl.flock(held, fcntl.LOCK_EX)
            os.fsync(held.fileno())
            waiter = subprocess.Popen([sys.executable, "-c", program, two.path(HOSTILE), HOSTILE])
            self.addCleanup(waiter.kill)
            wait_until(lambda: "[2J" in corral("status", two.root).stdout, "the waiting process is shown")
            said = [corral("status", two.root).stdout, corral("status", "--json", two.root).stdout,
                    corral("locks", "-p", one.root).stdout + corral("locks", "-p", two.root).stdout,
                    corral("node", "leave", two.root, check=False).stderr]
        waiter.wait(timeout=30)
        self.umount_all()
        said += [corral("dump", *form, "directory", self.image, "/").stdout for form in ((), ("--json",))]
        said.append(corral("df", HOSTILE, check=False).stderr)
        for text in said:
            self.assertIn("[2J", text)
            self.assertNotRegex(text, "\x1b|\x9b|\nforged")


if __name__ == "__main__":
    support.main()
