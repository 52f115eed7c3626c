#!/usr/bin/env python3
"""One wrong field on the disk, and what fsck and scrub make of the files beside it."""

import os
import stat
import unittest

import support
from cluster import read, write
from support import run, tool

BLOCK = 4096
SUPERBLOCK = 65536
# Offsets in gfs2_sb and gfs2_dinode.
MASTER, ROOT = 48, 80
SEAL, FORMAL_NUMBER, FLAGS, EATTR = 8, 24, 128, 168


class SingleFaults(unittest.TestCase):
    def setUp(self):
        self.volume = support.Volume(size_mib=64, block_size=BLOCK)
        self.addCleanup(self.volume.remove)
        self.volume.mount()

    def path(self, *names):
        return os.path.join(self.volume.root, *names)

    def field(self, offset, length=8):
        with open(self.volume.image, "rb") as image:
            return int.from_bytes(os.pread(image.fileno(), length, offset), "big")

    def set_field(self, offset, value, length=8):
        with open(self.volume.image, "r+b") as image:
            os.pwrite(image.fileno(), value.to_bytes(length, "big"), offset)

    def scrub_and_fsck(self):
        self.volume.mount()
        run(tool("corral"), "scrub", "--repair", self.volume.root, check=False)
        self.volume.umount()
        self.fsck()

    def fsck(self):
        done = run(tool("fsck.corral"), "-fy", self.volume.image, check=False)
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        run(tool("fsck.corral"), "-fn", self.volume.image)
        self.volume.mount()
        return done.stdout

    def test_a_stray_pointer_to_the_xattrs_of_another_file(self):
        shapes = {"one block": {"user.a": b"precious"}, "a value with blocks": {"user.a": bytes(9000)},
                  "an indirect block": {f"user.{number}": bytes(3000) for number in range(4)}}
        for shape, attributes in shapes.items():
            for names in (("bad", "good"), ("good", "bad")):
                for name in names:
                    write(self.path(name), b"")
                for name, value in attributes.items():
                    os.setxattr(self.path("good"), name, value)
                bad, good = (os.stat(self.path(name)).st_ino * BLOCK for name in ("bad", "good"))
                self.volume.umount()
                self.set_field(bad + EATTR, self.field(good + EATTR))
                self.set_field(bad + FLAGS, self.field(good + FLAGS, 4), 4)
                self.scrub_and_fsck()
                os.unlink(self.path("bad"))
                self.assertEqual({name: os.getxattr(self.path("good"), name) for name in attributes}, attributes, shape)
                os.unlink(self.path("good"))
        self.volume.umount()
        self.volume.fsck()

    def test_the_mask_of_a_lost_acl_does_not_become_the_rights_of_the_group(self):
        write(self.path("file"), b"secret")
        os.chmod(self.path("file"), 0o600)
        run("setfacl", "-m", "u:1001:rw", self.path("file"))
        dinode = os.stat(self.path("file")).st_ino * BLOCK
        self.volume.umount()
        self.set_field(self.field(dinode + EATTR) * BLOCK, 0, BLOCK)
        self.assertIn("from 0660 to 0600", self.fsck())
        self.assertEqual(stat.S_IMODE(os.stat(self.path("file")).st_mode), 0o600)

    def test_a_directory_that_is_not_marked_as_hashed_keeps_its_names(self):
        os.mkdir(self.path("directory"))
        names = {f"name{number}" for number in range(300)}
        for name in names:
            write(self.path("directory", name), b"")
        dinode = os.stat(self.path("directory")).st_ino * BLOCK
        self.volume.umount()
        # With a checksum, the scrub would flip the bit back.
        self.set_field(dinode + SEAL, 0)
        self.set_field(dinode + FLAGS, self.field(dinode + FLAGS, 4) & ~2, 4)
        self.scrub_and_fsck()
        self.assertEqual(set(os.listdir(self.path("directory"))), names)

    def test_the_superblock_and_a_top_directory_disagree_on_its_formal_number(self):
        write(self.path("file"), b"kept")
        for top in (MASTER, ROOT):
            for offset in (SUPERBLOCK + top, self.field(SUPERBLOCK + top + 8) * BLOCK + FORMAL_NUMBER):
                self.volume.umount()
                self.set_field(offset, self.field(offset) ^ 0x400)
                self.fsck()
                self.assertEqual(read(self.path("file")), b"kept")
                self.assertEqual(run(tool("corral"), "scrub", self.volume.root).returncode, 0)


if __name__ == "__main__":
    support.main()
