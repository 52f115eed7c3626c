#!/usr/bin/env python3
"""Undoing repairs, restoring images and snapshots, and the manual's procedures for them."""

import json
import os
import resource
import shutil
import signal
import stat
import subprocess
import tempfile
import unittest

import cluster
import support
from cluster import AreaHeader, read, write
from faulty_target import SECTOR, FaultyTarget, Refusal
from manual_steps import commands_of, section_of, steps_of
from support import TOOLS, Volume, run, tool

BLOCK = 4096
MEBIBYTES = 48
SUPERBLOCK = 65536
DINODE_BYTES = 232
CONTENTS = os.urandom(3 << 20)
PAGE = "docs/guide/backup.md"


def dump(what, *arguments):
    return json.loads(run(tool("corral"), "dump", "--json", what, *arguments).stdout)


def zeroed(image, *blocks):
    changed = bytearray(image)
    for block in blocks:
        changed[block * BLOCK:(block + 1) * BLOCK] = bytes(BLOCK)
    return bytes(changed)


class FailingTarget(FaultyTarget):
    """Is write-protected after `writes_left` writes. The sectors in `bad` are unreadable until they are written."""

    def __init__(self, image):
        super().__init__(mebibytes=len(image) >> 20)
        self.disk[:] = image
        self.writes_left = None
        self.bad = set()
        self.before_write = lambda offset, data: None

    def read(self, head, offset, length):
        if any(offset <= at < offset + length for at in self.bad):
            raise Refusal(3, 0x11)
        return super().read(head, offset, length)

    def write(self, session, offset, data):
        if self.writes_left == 0:
            raise Refusal(7, 0x27)
        if self.writes_left is not None:
            self.writes_left -= 1
        self.before_write(offset, data)
        self.bad = {at for at in self.bad if not offset <= at < offset + len(data)}
        return super().write(session, offset, data)


class WithFolder(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-undo-")
        self.addCleanup(shutil.rmtree, self.folder)
        self.undo = os.path.join(self.folder, "undo")

    def volume(self, image=None, **how):
        volume = Volume(size_mib=MEBIBYTES, **how)
        self.addCleanup(volume.remove)
        if image is not None:
            write(volume.image, image)
        return volume

    def target(self, image):
        target = FailingTarget(image)
        self.addCleanup(target.stop)
        return target

    def fsck(self, code, *arguments, **how):
        done = run(tool("fsck.corral"), *arguments, check=False, **how)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def repair(self, device, code=1, **how):
        if os.path.exists(self.undo):
            os.unlink(self.undo)
        return self.fsck(code, "-y", "--undo", self.undo, device, **how)

    def roll_back(self, device, code=0):
        return self.fsck(code, "--rollback", self.undo, device)

    def assert_same(self, found, expected):
        if found != expected:
            blocks = [at // BLOCK for at in range(0, len(expected), BLOCK)
                      if found[at:at + BLOCK] != expected[at:at + BLOCK]]
            self.fail(f"these blocks differ: {blocks[:20]}")


class Undo(WithFolder):
    clean: bytes
    crashed: bytes
    damaged: bytes
    inode: int
    indirect: int
    master: int
    journal: int

    @classmethod
    def setUpClass(cls):
        """`crashed` has a dirty journal and an open, deleted file. `damaged` has also lost an indirect block."""
        volume = Volume(size_mib=MEBIBYTES)
        try:
            volume.mount()
            write(os.path.join(volume.root, "file"), CONTENTS)
            cls.inode = os.stat(os.path.join(volume.root, "file")).st_ino
            volume.umount()
            cls.clean = read(volume.image)
            volume.mount()
            with tempfile.TemporaryFile(dir=volume.root, buffering=0) as deleted:
                deleted.write(CONTENTS)
                write(os.path.join(volume.root, "new"), b"new", sync=True)
                os.fsync(deleted.fileno())
                server = volume.server()
                os.kill(server, signal.SIGSTOP)
                cls.crashed = read(volume.image)
                os.kill(server, signal.SIGCONT)
            volume.umount()
        finally:
            volume.remove()
        cls.indirect = int.from_bytes(cls.clean[cls.inode * BLOCK + DINODE_BYTES:][:8], "big")
        cls.damaged = zeroed(cls.crashed, cls.indirect)
        cls.master = int.from_bytes(cls.clean[SUPERBLOCK + 56:][:8], "big")
        cls.journal = next(block for block in range(len(cls.clean) // BLOCK)
                           if cls.clean[block * BLOCK:][:8] == bytes.fromhex("0116197000000008"))

    def damages(self):
        return {"indirect block": self.damaged, "superblock": zeroed(self.crashed, SUPERBLOCK // BLOCK),
                "master directory": zeroed(self.clean, self.master),
                "journal": zeroed(self.clean, *range(self.journal, self.journal + 2048))}

    def test_every_byte_comes_back(self):
        volume = self.volume()
        for name, image in self.damages().items():
            with self.subTest(name):
                write(volume.image, image)
                self.repair(volume.image)
                self.assertEqual(stat.S_IMODE(os.stat(self.undo).st_mode), 0o600)
                self.fsck(0, "-n", volume.image)
                repaired = read(volume.image)
                self.assertIn("can be rolled back", self.fsck(0, "-n", "--rollback", self.undo, volume.image))
                self.assert_same(read(volume.image), repaired)
                self.assertIn("was rolled back", self.roll_back(volume.image))
                self.assert_same(read(volume.image), image)
                self.assertIn("nothing to roll back", self.roll_back(volume.image))
                self.assert_same(read(volume.image), image)

    def test_a_mount_makes_the_repair_final(self):
        volume = self.volume()
        for name, image in self.damages().items():
            with self.subTest(name):
                write(volume.image, image)
                self.repair(volume.image)
                volume.mount("-o", "lockproto=lock_nolock")
                volume.umount()
                mounted = read(volume.image)
                self.assertIn("was mounted or changed", self.roll_back(volume.image, 8))
                self.assert_same(read(volume.image), mounted)

    def test_refusals(self):
        volume, other = self.volume(self.damaged), self.volume()
        self.repair(volume.image)
        saved, repaired, untouched = read(self.undo), read(volume.image), read(other.image)
        self.assertIn("belongs to another volume", self.roll_back(other.image, 8))
        self.assert_same(read(other.image), untouched)
        self.assertIn("exists already", self.fsck(8, "-y", "--undo", self.undo, other.image))
        self.assertEqual(read(self.undo), saved)
        self.fsck(16, "-n", "--undo", self.undo + "2", volume.image)
        for words, contents in (("not an undo file", b""), ("is truncated", saved[:-1]),
                                ("is damaged", saved[:6000] + bytes([saved[6000] ^ 1]) + saved[6001:])):
            write(self.undo, contents)
            self.assertIn(words, self.roll_back(volume.image, 8))
            self.assert_same(read(volume.image), repaired)
        write(self.undo, saved + b"a record that a crash has torn")
        write(volume.image, zeroed(repaired, self.inode))
        self.assertIn("was mounted or changed", self.roll_back(volume.image, 8))
        write(volume.image, repaired)
        self.roll_back(volume.image)
        self.assert_same(read(volume.image), self.damaged)

    def test_interrupted_at_each_write(self):
        target = self.target(self.damaged)
        device, unsaved = target.url(0), []

        def check_saved(offset, data):
            file = read(self.undo)
            if target.disk[offset:offset + len(data)] not in file[:int.from_bytes(file[16:24], "big")]:
                unsaved.append(offset)
        target.before_write = check_saved
        self.repair(device)
        self.assertEqual(unsaved, [])
        target.before_write = lambda offset, data: None
        writes = target.writes
        # Each run gets one write further than the one before it.
        for _ in range(writes):
            target.writes_left = 1
            done = run(tool("fsck.corral"), "--rollback", self.undo, device, check=False)
            if done.returncode == 0:
                break
            self.assertIn("run it again", done.stderr)
        self.assertGreater(target.writes - writes, 2)
        self.assert_same(target.disk[:], self.damaged)
        for allowed in range(writes):
            target.writes_left = allowed
            self.assertIn("The repair is incomplete", self.repair(device, 8))
            target.writes_left = None
            self.roll_back(device)
            self.assert_same(target.disk[:], self.damaged)

    def test_a_full_undo_file(self):
        target = self.target(self.damaged)
        device = target.url(0)
        self.repair(device)
        self.roll_back(device)
        size, outcomes = os.path.getsize(self.undo), set()
        for limit in (0, 4200, 8192, *range(size - 1, size // 2, -size // 8)):
            said = self.repair(device, 8, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit)))
            self.assertIn("File too large", said)
            outcomes.add(os.path.exists(self.undo))
            if os.path.exists(self.undo):
                self.roll_back(device)
            self.assert_same(target.disk[:], self.damaged)
        self.assertEqual(outcomes, {False, True})

    def test_a_bad_sector_is_named(self):
        target = self.target(self.clean)
        lost = self.indirect * BLOCK
        target.bad = {lost}
        self.repair(target.url(0))
        self.assertIn(f"512 bytes at byte {lost} were unreadable", self.roll_back(target.url(0)))
        self.assert_same(target.disk[:], self.clean[:lost] + bytes(SECTOR) + self.clean[lost + SECTOR:])

    def test_the_rollback_holds_a_repaired_slot(self):
        volume = self.volume(protocol="lock_corral", table="test:undo")
        area = dump("area", volume.image)["offset_bytes"] // BLOCK
        image = read(volume.image)
        target = self.target(zeroed(image, area + 1, area + 4, area + 5))
        # On a LUN the repair would hold slot 0 too, and so never find it damaged. In a file it needs no slot.
        write(volume.image, target.disk[:])
        self.repair(volume.image)
        target.disk[:] = read(volume.image)
        self.roll_back(target.url(0))
        self.assert_same(target.disk[:], zeroed(image, area + 1, area + 5))

    def test_a_mount_frees_what_a_replay_has_left(self):
        volume = self.volume(self.crashed)
        run(tool("corral"), "replay", volume.image)
        replayed = read(volume.image)
        self.fsck(0, "-y", volume.image)
        self.assert_same(read(volume.image), replayed)
        volume.mount()

        def is_freed():
            space = os.statvfs(volume.root)
            # The journal, one file and less than another one.
            return (space.f_blocks - space.f_bfree) * BLOCK < (8 << 20) + 2 * len(CONTENTS)
        support.wait_until(is_freed, "the deleted file is freed")
        volume.umount()
        volume.fsck()


class Images(WithFolder):
    def setUp(self):
        super().setUp()
        self.image = self.volume(protocol="lock_corral", table="test:undo").image
        self.saved = os.path.join(self.folder, "saved")
        run(tool("corral"), "image", "save", "--contents", self.image, self.saved)

    def secret(self):
        first, second = (copy[AreaHeader.SECRET:][:32] for copy in AreaHeader(self.image).copies)
        self.assertEqual(first, second)
        self.fsck(0, "-n", self.image)
        return first

    def test_each_restore_makes_a_new_secret(self):
        secrets = {bytes(32), self.secret()}
        target = self.target(read(self.image))
        os.unlink(self.image)
        run(tool("corral"), "image", "restore", self.saved, self.image)
        secrets.add(self.secret())
        run(tool("corral"), "image", "restore", "-y", self.saved, target.url(0))
        write(self.image, target.disk[:])
        self.assertEqual(len(secrets | {self.secret()}), 4)

    def test_a_restore_spares_the_data_of_its_own_volume(self):
        before = read(self.image)
        target = self.target(before)
        for options, device, words in ((("--contents",), self.image, "the data of all its files"),
                                       (("--contents", "--blank"), target.url(0), "saved with --blank"),
                                       ((), target.url(0), "saved without --contents")):
            run(tool("corral"), "image", "save", *options, self.image, self.saved)
            done = run(tool("corral"), "image", "restore", "-y", self.saved, device, check=False)
            self.assertEqual(done.returncode, 8)
            self.assertIn(words, done.stderr)
            self.assertTrue(target.disk[:] == read(self.image) == before)
        # Another volume is overwritten on request.
        run(tool("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-j", "1", "-J", "8", target.url(0))
        run(tool("corral"), "image", "restore", "-y", self.saved, target.url(0))
        self.assertEqual(dump("superblock", target.url(0)), dump("superblock", self.image))

    def test_a_zero_secret_is_reported_and_replaced(self):
        AreaHeader(self.image).change(AreaHeader.SECRET, bytes(32))
        superblock = dump("superblock", self.image)
        self.assertIn("--new-secret", run(tool("corral"), "doctor", self.image, check=False).stdout)
        run(tool("corral"), "tune", "--new-secret", self.image)
        self.assertNotEqual(self.secret(), bytes(32))
        self.assertEqual(dump("superblock", self.image), superblock)
        self.assertNotIn("--new-secret", run(tool("corral"), "doctor", self.image, check=False).stdout)

    def test_a_failed_restore_says_what_is_left(self):
        target = self.target(read(self.image))
        for target.writes_left, words in ((0, "nothing was written"), (1, "now holds no valid volume")):
            done = run(tool("corral"), "image", "restore", "-y", self.saved, target.url(0), check=False)
            self.assertEqual(done.returncode, 8)
            self.assertIn(words, done.stderr)
            self.assertEqual(target.disk[:] == read(self.image), words == "nothing was written")


class Manual(cluster.ClusterTest):
    nodes_count = 2

    def follow(self, commands):
        """Returns the exit statuses and the output."""
        place = os.path.join(self.folder, "look")
        os.makedirs(place, exist_ok=True)
        self.addCleanup(run, "umount", "-l", place, check=False)
        done = [subprocess.run(line.replace("/mnt", place).replace("DEVICE", self.image), shell=True, cwd=self.folder,
                               env={**os.environ, "PATH": f"{TOOLS}:{os.environ['PATH']}"}, text=True,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
                for line in commands]
        return [one.returncode for one in done], "".join(one.stdout for one in done)

    def test_restore(self):
        one, two = self.mount_all()
        write(one.path("file"), CONTENTS, sync=True)
        with tempfile.TemporaryFile(dir=two.root, buffering=0) as deleted:
            deleted.write(CONTENTS)
            os.mkdir(two.path("directory"))
            directory = os.open(two.path("directory"), os.O_RDONLY)
            os.rmdir(two.path("directory"))
            run(tool("corral"), "freeze", one.root)
            run("cp", "--sparse=always", self.image, self.image + ".snapshot")
            run(tool("corral"), "thaw", one.root)
            os.close(directory)
        write(one.path("file"), b"later")
        self.umount_all()
        run("cp", "--sparse=always", self.image + ".snapshot", self.image)
        statuses, said = self.follow(steps_of(PAGE, "Restoring a copy of the device")[2])
        self.assertEqual(statuses, [0, 0, 0], said)
        one.start()
        support.wait_until(one.ready, "the node mounts", 90)
        self.assertTrue(read(one.path("file")) == CONTENTS)
        one.umount()

    def test_repair_and_undo(self):
        one, _ = self.mount_all()
        os.mkdir(one.path("directory"))
        write(one.path("directory/file"), CONTENTS)
        inode = os.stat(one.path("directory")).st_ino
        self.umount_all()
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), bytes(BLOCK), inode * BLOCK)
        run("cp", "--sparse=always", self.image, self.image + ".before")
        _, repair, look, _ = steps_of(PAGE, "A damaged volume")
        statuses, said = self.follow(repair + look)
        self.assertEqual(statuses, [4, 1, 0, 0, 0], said)
        self.assertIn("lost_file_", said)
        statuses, said = self.follow(commands_of(section_of(PAGE, "Undoing a repair")))
        self.assertEqual(statuses, [0], said)
        run("cmp", self.image, self.image + ".before")


if __name__ == "__main__":
    support.main()
