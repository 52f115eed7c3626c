#!/usr/bin/env python3
"""Tests that all tools parse user input alike, and that they never print file names unescaped."""

import fcntl
import json
import os
import signal
import struct
import subprocess
import sys
import unittest

import cluster
import support
from faulty_target import FaultyTarget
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

    def test_profiles(self):
        mkfs = (tool("mkfs.corral"), "-q", "-O", "-t", "test:input", "-J", "8")
        self.refused("--for must be", *mkfs, "--for", "", self.image)
        self.refused("--profile", *mkfs, "--profile", "vm", self.image)
        self.refused("--profile", tool("corral"), "quota", "set", "--profile", "vm", self.image, "user", "1")
        run(*mkfs, "--for", "vm", self.image)
        self.assertNotIn("no longer", corral("config", "set", self.image, "mount-options", "vm,nodev").stdout)
        said = corral("config", "set", self.image, "mount-options", "nodev").stdout
        self.assertRegex(said, "no longer stores .*onloss=wait")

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

    def test_a_link_to_the_mount_point(self):
        link, loop = (os.path.join(self.volume.folder, name) for name in ("link", "loop"))
        os.symlink("../" + os.path.basename(self.volume.folder) + "/./mnt/", link)
        os.symlink("loop", loop)
        self.volume.mount("-o", f"addr=127.0.0.1,port={cluster.free_port()},commit=5sec")
        self.assertIn(self.volume.root, corral("status", link).stdout)
        corral("df", link + "/")
        self.refused("not a Corral mount", tool("corral"), "locks", loop)
        self.refused("not a size per second", tool("corral"), "scrub", "--rate", "1M/h", link)
        corral("node", "leave", link)
        self.assertFalse(self.volume.in_mount_table())

    def test_hooks_that_cannot_start(self):
        hooks, log = (os.path.join(self.volume.folder, name) for name in ("hooks", "log"))
        os.mkdir(hooks)
        cases = {"a": (b"#!/bin/sh\r\ntrue\r\n", "a: it has DOS line endings"),
                 "b": (b"#!/usr/bin/env sh\r\ntrue\r\n", "b: exit status 127; it has DOS line endings"),
                 "c": (b"#! /no/such -e\n", "c: its interpreter /no/such does not exist"),
                 "d": (b"\xef\xbb\xbf#!/bin/sh\n", "d: it starts with a byte order mark")}
        for name, (script, _) in cases.items():
            cluster.write(os.path.join(hooks, name), script)
            os.chmod(os.path.join(hooks, name), 0o755)
        options = f"addr=127.0.0.1,port={cluster.free_port()},events={hooks}"
        with open(log, "wb") as output:
            mount = subprocess.Popen(self.volume.mount_command("-f", "-o", options), stderr=output)
        self.addCleanup(mount.wait)
        self.addCleanup(mount.terminate)
        for _, words in cases.values():
            wait_until(lambda: words.encode() in cluster.read(log), words)

    def test_the_secret_is_not_dumped(self):
        header = cluster.AreaHeader(self.image)
        secret = header.copies[0][header.SECRET:header.SECRET + 32]
        lines = json.loads(corral("dump", "--json", "block", self.image, str(header.offset // 4096)).stdout)["bytes"]
        dumped = bytes.fromhex("".join(line[6:] for line in lines.splitlines()))
        self.assertTrue(dumped.startswith(struct.pack(">I", 0x434F5241)))
        self.assertNotIn(secret[:8], dumped)


class UnwritableOutput(unittest.TestCase):
    def test_a_closed_pipe_and_a_full_disk(self):
        target = FaultyTarget(mebibytes=64)
        self.addCleanup(target.stop)
        device = target.url(0)
        run(tool("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-J", "8", device)
        reader, unread = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, unread)
        # The first has more output than stdio buffers.
        for command in ((tool("corral"), "dump", "block", device, "16"), (tool("corral"), "df", device),
                        (tool("fsck.corral"), "-n", "--json", device)):
            with self.subTest(command), open("/dev/full", "wb") as full:
                done = subprocess.run(command, stdout=unread, stderr=subprocess.PIPE, text=True)
                self.assertEqual((done.returncode, done.stderr), (-signal.SIGPIPE, ""))
                done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True)
                self.assertEqual(done.returncode, 8)
                self.assertIn("cannot write the output", done.stderr)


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
