#!/usr/bin/env python3
"""The mounts and tools that rescue a LUN with a damaged cluster area or with dead nodes."""

import json
import shutil
import signal
import tempfile
import unittest

import support
from cluster import Node, read, status, write
from faulty_target import SECTOR, FaultyTarget, Refusal
from iscsi import free_port
from support import run, tool, wait_until

RECORD = 4096
HEADER, VIEW, SLOT = 0, 2 * RECORD, 4 * RECORD
LAST_SECTOR = SLOT + 64 * RECORD - SECTOR


class WornTarget(FaultyTarget):
    """The sectors at the offsets in `bad` give MEDIUM ERROR until they are written."""

    def __init__(self):
        self.bad = set()
        super().__init__(mebibytes=128)

    def read(self, head, offset, length):
        if any(offset <= at < offset + length for at in self.bad):
            raise Refusal(3, 0x11)
        return super().read(head, offset, length)

    def write(self, session, offset, data):
        reply = super().write(session, offset, data)
        self.bad = {at for at in self.bad if not offset <= at < offset + len(data)}
        return reply


class Rescue(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-rescue-")
        self.addCleanup(shutil.rmtree, self.folder)
        self.target = WornTarget()
        self.addCleanup(self.target.stop)
        self.device = self.target.url(1)
        self.mounts = 0
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:rescue", "-j", "2", "-J", "8", self.device)
        run(tool("corral"), "config", "set", self.device, "failure-timeout", "2s")
        self.area = json.loads(run(tool("corral"), "dump", "--json", "area", self.device).stdout)["offset_bytes"]
        self.node = self.mount()
        write(self.node.path("file"), b"synced", sync=True)

    def mount(self, options=""):
        self.mounts += 1
        node = Node(self.folder, self.mounts, self.target.url(0), options or f"addr=127.0.0.1,port={free_port()}")
        self.addCleanup(node.remove)
        node.start()
        wait_until(node.ready, "the volume is mounted", 60)
        return node

    def check_mount(self, options=""):
        node = self.mount(options)
        self.assertEqual(read(node.path("file")), b"synced")
        node.umount()

    def fsck(self, mode, code):
        done = run(tool("fsck.corral"), mode, self.device, check=False)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)

    def wear(self, *offsets):
        with self.target.lock:
            self.target.bad = {self.area + offset for offset in offsets}

    def test_every_tool(self):
        self.node.umount()
        sectors = (HEADER, VIEW, SLOT, LAST_SECTOR)
        self.wear(*sectors)
        self.assertEqual(json.dumps(status(self.device)[1]).count("has a bad sector"), len(sectors))
        self.assertIn("2s", run(tool("corral"), "config", "get", self.device, "failure-timeout").stdout)
        self.check_mount("lockproto=lock_nolock,ro")
        self.fsck("-n", 4)
        self.fsck("-y", 1)
        self.fsck("-n", 0)
        self.wear(HEADER, SLOT, LAST_SECTOR)
        self.check_mount()
        self.wear(*sectors)
        run(tool("corral"), "release", self.device)

    def test_lost_header(self):
        self.node.umount()
        self.wear(HEADER, HEADER + RECORD)
        run(tool("corral"), "release", self.device)
        run(tool("corral"), "adopt", self.device)
        self.check_mount()

    def test_lost_view_and_slots(self):
        self.node.umount()
        for first in (VIEW, SLOT):
            self.wear(first, first + RECORD)
            self.assertRaisesRegex(AssertionError, "run fsck.corral", self.mount)
            run(tool("fsck.corral"), "-y", self.device, check=False)
            self.fsck("-n", 0)
        self.check_mount()

    def test_mount_fences_unknown_member(self):
        keys = set(self.target.tables[0].keys.values())
        self.node.kill()
        self.wear(SLOT, LAST_SECTOR)
        self.assertIn("unknown-0", json.dumps(status(self.device)[1]))
        self.check_mount()
        self.assertFalse(keys & set(self.target.tables[0].keys.values()))

    def test_fsck_fences_paused_node(self):
        table = self.target.tables[0]
        keys = set(table.keys.values())
        self.fsck("-y", 8)
        self.assertEqual(set(table.keys.values()), keys)
        self.node.send_signal(signal.SIGSTOP)
        self.node.wait_until_stopped()
        for code in (1, 0):
            self.fsck("-y", code)
            self.assertIsNotNone(table.holder)
            self.assertFalse(keys & set(table.keys.values()))
        self.node.kill()
        self.check_mount()

    def test_fsck_fences_unknown_member(self):
        self.node.kill()
        self.wear(SLOT)
        self.fsck("-y", 1)
        self.check_mount()

    def test_fsck_fences_without_superblock(self):
        self.node.kill()
        self.wear(65536 - self.area)
        self.fsck("-y", 1)
        self.fsck("-n", 0)


if __name__ == "__main__":
    support.main()
