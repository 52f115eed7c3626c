#!/usr/bin/env python3
"""fsck.corral finds the real root and master directories, whatever the volume's history."""

import json
import os
import pathlib
import struct
import unittest

import support
from support import BLOCK_SIZE, run, tool

SUPERBLOCK = 65536
ROOT_ADDRESS = SUPERBLOCK + 88
DINODE_BYTES = 232
DI_MODE = 40
DI_CTIME = 88
# These names do not fit into a stuffed directory.
MANY = 110


def dump(what, image):
    return json.loads(run(tool("corral"), "dump", "--json", what, image).stdout)


class Fresh(unittest.TestCase):
    def setUp(self):
        self.volume = support.Volume(size_mib=128)
        self.addCleanup(self.volume.remove)
        self.root = pathlib.Path(self.volume.root)
        self.prepare()
        self.original = self.tops()
        self.master_offset, self.root_offset = (address * BLOCK_SIZE for address in self.original)
        self.volume.mount()
        self.fill("hashed", MANY)
        self.fill("stuffed/inner", 2)
        self.stuffed = (self.root / "stuffed").stat().st_ino
        self.finish()
        self.files = self.contents()
        self.volume.umount()

    def prepare(self):
        pass

    def finish(self):
        pass

    def fill(self, directory, count):
        (self.root / directory).mkdir(parents=True, exist_ok=True)
        for number in range(count):
            (self.root / directory / str(number)).write_text(f"{directory} {number}")

    def contents(self):
        return {path: path.read_bytes() for path in self.root.rglob("*") if path.is_file()}

    def tops(self):
        fields = dump("superblock", self.volume.image)
        return fields["sb_master_dir.no_addr"], fields["sb_root_dir.no_addr"]

    def overwrite(self, offset, data=bytes(BLOCK_SIZE)):
        with open(self.volume.image, "r+b") as image:
            os.pwrite(image.fileno(), data, offset)

    def repair(self):
        done = run(tool("fsck.corral"), "-y", self.volume.image, check=False)
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        self.assertEqual(self.tops(), self.original, done.stdout)
        run(tool("fsck.corral"), "-n", self.volume.image)
        self.volume.fsck()
        self.volume.mount()

    def check_everything_returns(self):
        self.repair()
        self.assertLessEqual(self.files.items(), self.contents().items())

    def check_only_names_are_lost(self):
        self.repair()
        self.assertCountEqual(self.contents().values(), self.files.values())

    def test_superblock(self):
        self.overwrite(SUPERBLOCK)
        self.check_everything_returns()

    def test_first_mebibyte(self):
        self.overwrite(0, bytes(1 << 20))
        self.check_everything_returns()

    def test_address_of_another_directory(self):
        self.overwrite(ROOT_ADDRESS, struct.pack(">Q", self.stuffed))
        self.check_everything_returns()

    def test_root(self):
        self.overwrite(self.root_offset)
        self.check_only_names_are_lost()

    def test_root_and_a_subdirectory(self):
        self.overwrite(self.stuffed * BLOCK_SIZE)
        self.test_root()

    def test_superblock_and_root(self):
        self.overwrite(SUPERBLOCK)
        self.test_root()

    def test_superblock_and_the_entries_of_root(self):
        self.overwrite(SUPERBLOCK)
        self.overwrite(self.root_offset + DINODE_BYTES, bytes(BLOCK_SIZE - DINODE_BYTES))
        self.check_only_names_are_lost()

    def test_master_and_later_the_superblock(self):
        self.overwrite(self.master_offset)
        self.check_everything_returns()
        self.volume.umount()
        self.test_superblock()

    def test_superblock_and_master(self):
        self.overwrite(self.master_offset)
        self.test_superblock()

    def test_mode_of_root(self):
        self.overwrite(self.root_offset + DI_MODE, struct.pack(">I", 0o100644))
        self.check_everything_returns()

    def test_first_group_header_and_master(self):
        self.overwrite(SUPERBLOCK + BLOCK_SIZE)
        self.test_superblock_and_master()

    def test_first_group_header_and_rindex(self):
        self.overwrite(SUPERBLOCK + BLOCK_SIZE)
        self.overwrite(self.master_offset + 6 * BLOCK_SIZE)
        self.check_everything_returns()

    def test_group_header_root_and_master(self):
        # Without the bitmap, the files of an earlier volume come to lost+found too.
        self.overwrite(self.root_offset - 2 * BLOCK_SIZE, bytes(4 * BLOCK_SIZE))
        self.repair()
        self.assertLessEqual(set(self.files.values()), set(self.contents().values()))

    def test_superblock_group_header_root_and_master(self):
        self.overwrite(SUPERBLOCK)
        self.test_group_header_root_and_master()


class Repaired(Fresh):
    """fsck has sorted the root's entries by hash, so "." and ".." are not the first."""

    def finish(self):
        self.fill(".", 20)
        self.fill("victim", 1)
        victim = (self.root / "victim").stat().st_ino
        self.volume.umount()
        self.overwrite(victim * BLOCK_SIZE)
        self.repair()


class Reformatted(Fresh):
    """The disk still has the dinodes of an earlier volume with more files and later timestamps. The root is hashed."""

    earlier_block_size = BLOCK_SIZE

    def format(self, *options):
        run(tool("mkfs.corral"), "-q", "-O", "--no-discard", "-p", "lock_nolock", *options, self.volume.image)

    def prepare(self):
        self.format("-J", "32", "-r", "32", "-b", str(self.earlier_block_size))
        self.volume.mount()
        self.fill("earlier", 4 * MANY)
        self.volume.umount()
        for address in self.tops():
            self.overwrite(address * self.earlier_block_size + DI_CTIME, struct.pack(">Q", 1 << 33))
        self.format("-J", "8")

    def finish(self):
        self.fill(".", MANY)


class ReformattedWithAnotherBlockSize(Reformatted):
    earlier_block_size = 1024


if __name__ == "__main__":
    support.main()
