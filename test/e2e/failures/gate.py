#!/usr/bin/env python3
"""Runs every tool and every kind of mount against a disk that another host's nodes use. Each has a table row.

The tools are discovered, not listed: the test fails if a binary in the tools directory or a command in `corral --help`
has no row. Loop devices on one file stand for the hosts' views of one disk, and a copy of the file stands for a clone.
"""

import hashlib
import itertools
import os
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
import time
import unittest

import cluster
import support
from cluster import AreaHeader, Node, assert_logged, read, write
from fencing import FencingTest
from iscsi import Target, free_port
from support import run, tool, wait_until

# How each mode of a tool is invoked on DEVICE. "beside" may run beside live nodes: it only reads, or changes operator
# settings. "mount" queries a mount. Everything else is "alone": it needs exclusive access, and must be refused.
ROWS = {
    "mkfs.corral": [("alone", "-q", "-O", "-t", "other:two", "-j", "2", "DEVICE"),
                    ("alone", "-q", "-O", "-p", "lock_nolock", "-j", "1", "DEVICE")],
    "mount.corral": [("alone", "-f", "-o", options, "DEVICE", "MOUNT_POINT") for options in (
        "lockproto=lock_nolock", "lockproto=lock_nolock,ro", "lockproto=lock_nolock,norecovery",
        "lockproto=lock_nolock,spectator")],
    "fsck.corral": [("alone", *mode, "DEVICE") for mode in (["-n"], ["-y"], ["-p"], ["-a"], ["-f", "-y"])],
    "corral adopt": [("alone", "DEVICE")],
    "corral config get": [("beside", "DEVICE")],
    "corral config set": [("alone", "DEVICE", "quorum", "majority")],
    "corral df": [("beside", "DEVICE")],
    "corral doctor": [("beside", "DEVICE")],
    "corral dump area": [("beside", "DEVICE")],
    "corral dump block": [("beside", "DEVICE", "20")],
    "corral dump directory": [("beside", "DEVICE", "/")],
    "corral dump inode": [("beside", "DEVICE", "/")],
    "corral dump journal": [("beside", "DEVICE", "0")],
    "corral dump rgrps": [("beside", "DEVICE")],
    "corral dump superblock": [("beside", "DEVICE")],
    "corral events": [("mount",)],
    "corral extents": [("mount",)],
    "corral fence ack": [("beside", "-y", "DEVICE", "nobody")],
    "corral fence clear": [("beside", "--stale", "DEVICE")],
    "corral fence node": [("beside", "DEVICE", "nobody")],
    "corral fence status": [("beside", "DEVICE")],
    "corral freeze": [("mount",)],
    "corral grow": [("alone", "DEVICE"), ("alone", "-T", "DEVICE")],
    "corral image restore": [("alone", "-y", "IMAGE", "DEVICE")],
    "corral image save": [("beside", "DEVICE", "SAVED")],
    "corral journals add": [("alone", "DEVICE")],
    "corral journals list": [("beside", "DEVICE")],
    "corral locks": [("mount",)],
    "corral lost": [("mount",)],
    "corral map": [("mount",)],
    "corral node admit": [("beside", "DEVICE", "nobody")],
    "corral node expel": [("mount",)],  # of an existing node
    "corral node leave": [("mount",)],
    "corral node list": [("beside", "DEVICE")],
    "corral qualify": [("alone", "DEVICE")],
    "corral quota check": [("alone", "DEVICE")],
    "corral quota remove": [("alone", "DEVICE", "directory", "/claim")],
    "corral quota report": [("alone", "DEVICE")],
    "corral quota set": [("alone", "DEVICE", "user", "0", "--limit", "1G")],
    "corral release": [("alone", "DEVICE")],
    "corral replay": [("alone", "DEVICE"), ("alone", "-n", "DEVICE")],
    "corral scrub": [("mount",)],
    **{f"corral service {part}": [("mount",)]
       for part in ("add", "edit", "export", "import", "list", "logs", "move", "remove", "show", "start", "stop")},
    "corral snapshot": [("mount",)],
    "corral status": [("beside", "DEVICE")],
    "corral thaw": [("mount",)],
    "corral top": [("mount",)],
    "corral trim": [("alone", "DEVICE")],
    "corral tune": [("alone", "-U", "random", "DEVICE"), ("alone", "-t", "other:name", "DEVICE"),
                    ("alone", "--accept-mapping", "DEVICE"), ("alone", "--new-secret", "DEVICE")],
    "corral unmap": [("mount",)],
    "corral upgrade": [("mount",)],
}


def commands_of(words):
    """The leaf subcommands below that command."""
    shown = run(tool(words[0]), *words[1:], "--help").stdout.partition("Subcommands:")[2]
    names = re.findall(r"^  ([a-z]+)\b", shown, re.MULTILINE)
    return [command for name in names for command in commands_of([*words, name])] or [" ".join(words)]


def programs():
    """Everything that a user can run: the binaries in the directory, and the commands of corral."""
    found = [name for name in os.listdir(support.TOOLS)
             if re.fullmatch(r"([a-z]+\.)?corral", name) and os.path.isfile(tool(name))]
    return sorted(command for name in found for command in (commands_of([name]) if name == "corral" else [name]))


def first_line(path):
    try:
        with open(path, encoding="ascii", errors="replace") as file:
            return file.readline().strip()
    except OSError:  # it has exited
        return ""


def is_child(pid, parent):
    return first_line(f"/proc/{pid}/stat").rpartition(")")[2].split()[1:2] == [str(parent)]


def digest(path):
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


class GateTest(FencingTest):
    """Two nodes on loop devices with manual fencing, and further views of their disk."""

    nodes_count = 2
    numbers = itertools.count(10)

    def prepare(self):
        super().prepare()
        self.configure("fence", "manual")
        self.saved = os.path.join(self.folder, "saved.image")
        run(tool("corral"), "image", "save", self.bystander(), self.saved)
        self.mount_point = os.path.join(self.folder, "elsewhere")
        os.mkdir(self.mount_point)

    def commands(self, device, kind):
        places = {"DEVICE": device, "MOUNT_POINT": self.mount_point, "IMAGE": self.saved,
                  "SAVED": os.path.join(self.folder, "another.image")}
        for name in programs():
            for row in ROWS.get(name, ()):
                if row[0] == kind:
                    words = name.split()
                    yield [tool(words[0]), *words[1:], *(places.get(word, word) for word in row[1:])]

    def node_on(self, device, name):
        node = Node(self.folder, next(self.numbers), device, f"node={name},addr=127.0.0.1,port={free_port()}")
        self.addCleanup(node.remove)
        return node

    def refuses(self, device, *wanted):
        """Every tool that needs exclusive access prints this message and changes nothing."""
        for command in self.commands(device, "alone"):
            with self.subTest(" ".join(command[:-1])):
                done = run(*command, check=False)
                said = done.stdout + done.stderr
                self.assertNotEqual(done.returncode, 0, said)
                for words in wanted:
                    self.assertIn(words, said)
                self.assertFalse(os.path.ismount(self.mount_point))


class Programs(unittest.TestCase):
    def test_each_has_a_row(self):
        self.assertEqual(programs(), sorted(ROWS))


class InUse(GateTest):
    def test_named(self):
        one, two = self.mount_all()
        write(one.path("file"), b"synced", sync=True)
        self.refuses(self.bystander(), "node-1", "node-2")
        for command in self.commands(self.bystander(), "beside"):
            with self.subTest(" ".join(command)):
                self.assertNotIn("in use by a cluster", run(*command, check=False).stderr)
        self.goes_on(one, two)
        self.assertEqual(read(two.path("file")), b"synced")
        self.umount_all()

    def test_as_output(self):
        """No command overwrites the disk when the disk is given as its output file."""
        one, two = self.mount_all()
        other = os.path.join(self.folder, "other.img")
        run(tool("corral"), "image", "restore", self.saved, other)
        for words in (("save", other), ("save", self.bystander()), ("restore", "-y", self.saved)):
            self.assertIn("node-1", self.refused(tool("corral"), "image", *words, self.image))
        os.link(self.image, self.saved + ".partial")
        self.assertIn("node-1", self.refused(tool("corral"), "image", "save", other, self.saved))
        self.goes_on(one, two)
        self.umount_all()

    def test_spectator(self):
        self.mount_all()
        done = run(tool("mount.corral"), "-o", "spectator", self.bystander(), self.mount_point, check=False)
        self.assertRegex(done.stderr, "lockproto=lock_nolock,spectator.*node-[12].*node-[12]")
        self.umount_all()

    def test_damaged(self):
        """Live nodes are detected even if the superblock or the system directories are corrupt."""
        one, two = self.mount_all()
        with open(self.image, "r+b") as file:
            file.seek(65536)
            superblock = file.read(512)
            for garbage in (bytes(512), b"\xa5" * 512):
                file.seek(65536)
                file.write(garbage)
                file.flush()
                os.fsync(file.fileno())
                for program in (("fsck.corral", "-y"), ("mkfs.corral", "-q", "-O", "-t", "o:t", "-j", "2")):
                    done = run(tool(program[0]), *program[1:], self.bystander(), check=False)
                    self.assertNotEqual(done.returncode, 0)
                    self.assertIn("node-1", done.stderr)
            file.seek(65536)
            file.write(superblock)
        self.goes_on(one, two)
        self.umount_all()


class UsedAlone(GateTest):
    """A tool with exclusive access is detected by the tools and nodes of other hosts."""

    def start_alone(self):
        """A lock_nolock mount. Returns its directory and its process."""
        mount_point = os.path.join(self.folder, "alone")
        os.mkdir(mount_point)
        process = subprocess.Popen([tool("mount.corral"), "-f", "-o", "lockproto=lock_nolock", self.loops[2],
                                    mount_point])
        self.addCleanup(process.wait)
        self.addCleanup(run, "umount", "--lazy", mount_point, check=False)
        self.addCleanup(process.kill)
        wait_until(lambda: os.path.ismount(mount_point), "the volume is mounted", 60)
        return mount_point, process

    def node_is_refused(self):
        node = self.node_on(self.loops[0], "comer")
        node.start()
        node.process.wait(timeout=60)
        assert_logged("has exclusive access", node)

    def test_mounted(self):
        mount_point, process = self.start_alone()
        write(os.path.join(mount_point, "file"), b"synced", sync=True)
        self.refuses(self.bystander(), f"node {socket.gethostname()}", "alone")
        self.node_is_refused()
        self.assertIn("has exclusive access", run(tool("corral"), "status", self.bystander(), check=False).stdout)
        # A paused lock_nolock mount may resume and write at any time.
        server = support.mount_process_of(process.pid)
        os.kill(server, signal.SIGSTOP)
        time.sleep(6)  # longer than the failure timeout, to show that no node acts on its silence
        self.node_is_refused()
        os.kill(server, signal.SIGCONT)
        os.kill(server, signal.SIGKILL)
        wait_until(lambda: run("stat", "-f", mount_point, check=False).returncode == 0, "the mount returns", 120)
        self.node_is_refused()
        # A killed lock_nolock mount leaves no claim that blocks other nodes.
        support.kill_mount(process)
        run("umount", "--lazy", mount_point)
        one, two = self.mount_all()
        self.assertEqual(read(two.path("file")), b"synced")
        self.goes_on(one, two)
        self.umount_all()

    def test_host_died(self):
        """The mount process and its claim helper are killed together, so nothing proves that the host cannot write."""
        _, process = self.start_alone()
        server = support.mount_process_of(process.pid)
        companion = next(int(pid) for pid in os.listdir("/proc") if pid.isdigit() and is_child(pid, server)
                         and first_line(f"/proc/{pid}/comm") == "corral-alone")
        os.kill(companion, signal.SIGKILL)
        support.kill_mount(process)
        node = self.new_node()
        node.start()
        wait_until(lambda: "corral fence ack" in node.said(), "a person is asked", 60)
        run(tool("corral"), "fence", "ack", "-y", self.bystander(), socket.gethostname())
        wait_until(node.ready, "the volume is mounted", 60)
        node.umount()


class OnlyRead(GateTest):
    """A read-only tool writes nothing, not even a claim. It yields to a node that joins."""

    def test_dirty(self):
        node = self.new_node()
        node.start()
        wait_until(node.ready, "the volume is mounted", 60)
        run(tool("corral"), "quota", "set", node.root, "user", "4711", "--limit", "1G")
        write(node.path("file"), b"synced", sync=True)
        node.kill()
        run(tool("corral"), "fence", "ack", "-y", self.bystander(), node.name)
        before = digest(self.image)
        self.assertIn("4711", run(tool("corral"), "quota", "report", self.bystander()).stdout)
        self.assertIn("nothing to add", run(tool("corral"), "grow", "-T", self.bystander()).stdout)
        self.assertEqual(digest(self.image), before)

    def test_mount_withdraws(self):
        node = self.new_node()
        node.start()
        wait_until(node.ready, "the volume is mounted", 60)
        for name in ("read", "unread"):
            write(node.path(name), b"old" * 10000)
        node.umount()
        for option, stands_still in (("ro", False), ("spectator", True)):
            reader = Node(self.folder, next(self.numbers), self.bystander(), f"lockproto=lock_nolock,{option}")
            self.addCleanup(reader.remove)
            reader.start()
            wait_until(reader.ready, "the volume is mounted", 60)
            self.assertEqual(read(reader.path("read")), b"old" * 10000)
            with open(reader.path("unread"), "rb") as unread:
                if stands_still:
                    reader.send_signal(signal.SIGSTOP)
                node.start()
                wait_until(node.ready, "a node comes", 60)
                write(node.path("unread"), b"new" * 10000)
                node.umount()
                reader.send_signal(signal.SIGCONT)
                self.assertRaisesRegex(OSError, "Input/output error", unread.read)
            wait_until(lambda: f"node {node.name} has started to use the volume" in reader.said(), "the log says why")
            reader.umount()

    def test_findings_are_void(self):
        """The check blocks at its first finding, because its output goes to a full pipe."""
        ends = os.pipe()
        os.set_blocking(ends[1], False)
        while os.write(ends[1], bytes(4096)) and select.select([], [ends[1]], [], 0)[1]:
            pass
        os.set_blocking(ends[1], True)
        with open(self.image, "r+b") as file:
            # Corruption that affects no node, in a slot without a journal.
            file.seek(AreaHeader(self.image).offset + 60 * AreaHeader.RECORD)
            file.write(b"garbage")
        check = subprocess.Popen(["stdbuf", "-o0", tool("fsck.corral"), "-n", self.bystander()], stdout=ends[1],
                                 stderr=subprocess.PIPE, text=True)
        self.addCleanup(check.kill)
        os.close(ends[1])
        with open(ends[0], "rb") as output:
            wait_until(lambda: "pipe" in first_line(f"/proc/{check.pid}/wchan"), "it waits for its output")
            node = self.new_node()
            node.start()
            wait_until(node.ready, "a node comes", 60)
            output.read()
        self.assertIn(f"the findings are void: node {node.name} has started", check.communicate()[1])
        self.assertEqual(check.returncode, 8)
        node.umount()


class Newer(GateTest):
    """No command changes a volume of a newer release."""

    def unchanged(self, *wanted):
        before = digest(self.image)
        self.refuses(self.bystander(), *wanted)
        self.assertEqual(digest(self.image), before)

    def test_formats(self):
        for place, number in ((24, 1803), (24, 1800), (24, 1900), (28, 1901), (28, 2000)):
            with open(self.image, "r+b") as file:
                file.seek(65536 + place)
                old = file.read(4)
                file.seek(65536 + place)
                file.write(struct.pack(">I", number))
            self.unchanged(str(number), "newer release")
            with open(self.image, "r+b") as file:
                file.seek(65536 + place)
                file.write(old)

    def test_cluster_area(self):
        for first in (0, 2):
            records = AreaHeader(self.image, first)
            records.change(AreaHeader.VERSION, struct.pack(">I", 2))
            self.unchanged("format version 2")
            before = digest(self.image)
            node = run(tool("mount.corral"), "-f", "-o", "node=late", self.bystander(), self.mount_point, check=False)
            self.assertIn("format version 2", node.stderr)
            self.assertEqual(digest(self.image), before)
            records.restore()


class Copy(GateTest):
    """A copy of a disk that is in use."""

    AGENT = "fence_corral_gate_test"

    def copy_disk(self):
        path = os.path.join(self.folder, f"copy{len(os.listdir(self.folder))}.img")
        shutil.copyfile(self.image, path)
        device = run("losetup", "--find", "--show", path).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        return device

    def test_programs(self):
        one, two = self.mount_all()
        write(one.path("file"), b"synced", sync=True)
        copy = self.copy_disk()
        # They succeed, and print the remaining steps.
        self.assertIn(f"corral tune -U random {copy}", run(tool("corral"), "replay", copy).stderr)
        self.assertIn("its own cluster identity", run(tool("corral"), "tune", "-U", "random", copy).stderr)
        self.beside(copy, one, two)
        released = self.copy_disk()
        run(tool("corral"), "replay", released)
        self.assertIn(f"corral adopt {released}", run(tool("corral"), "release", released).stderr)
        run(tool("corral"), "adopt", released)
        # The new cluster has the default settings.
        run(tool("corral"), "config", "set", released, "fence", "manual")
        self.beside(released, one, two)
        adopted = self.copy_disk()
        run(tool("corral"), "replay", adopted)
        run(tool("corral"), "adopt", adopted)
        self.beside(adopted, one, two)
        self.umount_all()

    def beside(self, copy, *nodes):
        """The copy is mounted while the nodes keep using the original."""
        other = self.node_on(copy, nodes[0].name)
        other.start()
        wait_until(other.ready, "the copy is mounted", 60)
        self.assertEqual(read(other.path("file")), b"synced")
        write(other.path("only here"), b"")
        self.goes_on(*nodes)
        self.assertFalse(os.path.exists(nodes[0].path("only here")))
        other.umount()

    def use_agent(self):
        """Returns the path of a file that exists once the agent has been invoked."""
        path = os.path.join("/usr/sbin", self.AGENT)
        called = os.path.join(self.folder, "called")
        self.addCleanup(os.unlink, path)
        with open(path, "w") as script:
            script.write(f"#!/bin/sh\ngrep -q '^action=metadata$' || touch {called}\nexit 0\n")
        os.chmod(path, 0o755)
        self.configure("fence", f"agent:{self.AGENT}")
        return called

    def test_mounted(self):
        """The copy is refused under any node name, and the agent powers off no host."""
        called = self.use_agent()
        one, two = self.mount_all()
        copy = self.copy_disk()
        for name in ("stranger", one.name):
            other = self.node_on(copy, name)
            other.start()
            other.process.wait(timeout=60)
            assert_logged("a copy of the disk on which nodes", other)
            assert_logged(f"corral tune -U random {copy}", other)
            self.nodes.append(other)
        del self.nodes[2:]
        self.assertFalse(os.path.exists(called))
        self.goes_on(one, two)
        self.umount_all()

    def test_without_a_reply(self):
        """If the original's nodes are unreachable, an operator must confirm that they are off."""
        called = self.use_agent()
        one, two = self.mount_all()
        copy = self.copy_disk()
        for node in (one, two):
            node.kill()
        other = self.node_on(copy, "stranger")
        other.start()
        wait_until(lambda: "corral fence ack" in other.said(), "a person is asked", 60)
        self.assertFalse(os.path.exists(called))
        for node in (one, two):
            run(tool("corral"), "fence", "ack", "-y", copy, node.name)
        wait_until(other.ready, "the copy is mounted", 60)
        self.assertFalse(os.path.exists(called))
        other.umount()
        # The original disk needs no confirmation.
        run(tool("corral"), "fence", "ack", "-y", self.bystander(), two.name)
        one.start()
        wait_until(one.ready, "mounting again", 60)
        one.umount()


if __name__ == "__main__":
    support.main()
