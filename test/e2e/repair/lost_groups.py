#!/usr/bin/env python3
"""fsck.corral infers resource groups that have lost both their header and the rindex."""

import os
import pathlib
import random
import struct
import unittest

import support
from support import run, tool
from top_directories import dump

MIB = 1 << 20
GIB = 1 << 30
DI_SIZE = 56
RINDEX_ENTRY_BYTES = 96


class LostGroups(unittest.TestCase):
    def format(self, size, block_size, *options):
        self.volume = support.Volume()
        self.addCleanup(self.volume.remove)
        self.image, self.block_size = self.volume.image, block_size
        os.truncate(self.image, 0)
        os.truncate(self.image, size)
        run(tool("mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-J", "8", "-b", str(block_size), *options,
            self.image)
        self.rindex = dump("superblock", self.image)["sb_master_dir.no_addr"] + 6
        self.original = self.groups()

    def groups(self):
        return [(group["ri_addr"], group["ri_length"]) for group in dump("rgrps", self.image)]

    def overwrite(self, offset, data):
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), data, offset)

    def lose(self, groups, with_bitmaps=False):
        for block, length in ((self.rindex, 1), *groups):
            self.overwrite(block * self.block_size, bytes(self.block_size * (length if with_bitmaps else 1)))

    def repair(self):
        done = run(tool("fsck.corral"), "-y", self.image, check=False, timeout=600)
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        self.assertIn("write an index", done.stdout)
        run(tool("fsck.corral"), "-n", self.image)
        self.volume.fsck()


class WithFiles(LostGroups):
    def fill(self, *options, before_growth=128 * MIB):
        """Small blocks give small groups a long bitmap. Less than a group stays free."""
        self.format(before_growth, 1024, "-r", "32", *options)
        os.truncate(self.image, 128 * MIB)
        self.files = {pathlib.Path(self.volume.root, str(seed)): seed for seed in range(105)}
        self.volume.mount()
        if before_growth < 128 * MIB:
            run(tool("corral"), "grow", self.volume.root)
        for path, seed in self.files.items():
            path.write_bytes(random.Random(seed).randbytes(MIB))
        self.volume.umount()

    def check_nothing_is_lost(self):
        self.repair()
        self.assertEqual(self.groups()[:len(self.original)], self.original)
        self.volume.mount()
        for path, seed in self.files.items():
            self.assertTrue(path.read_bytes() == random.Random(seed).randbytes(MIB), path)
        self.volume.umount()

    def test_adjacent_groups(self):
        self.fill()
        self.lose(self.original[-3:-1])
        self.check_nothing_is_lost()

    def test_adjacent_groups_on_stripes(self):
        self.fill("-o", "sunit=65536,swidth=262144")
        self.lose(self.original[-3:])
        self.check_nothing_is_lost()

    def test_last_groups_on_a_larger_device(self):
        self.fill()
        os.truncate(self.image, 256 * MIB)
        self.lose(self.original[-2:])
        self.check_nothing_is_lost()

    def test_header_and_the_first_bitmap_blocks(self):
        self.fill()
        os.truncate(self.image, 256 * MIB)
        self.lose([(self.original[-1][0], 4)], with_bitmaps=True)
        self.check_nothing_is_lost()

    def test_header_and_the_last_bitmap_block(self):
        self.fill()
        address, length = self.original[-2]
        self.lose([(address, 1), (address + length - 1, 1)])
        self.check_nothing_is_lost()

    def test_zeros_in_the_header_and_noise_in_the_bitmap(self):
        self.fill()
        address, length = self.original[-2]
        self.lose([(address, 1)])
        self.overwrite((address + 1) * 1024, random.Random(0).randbytes((length - 1) * 1024))
        self.check_nothing_is_lost()

    def test_last_group_without_bitmap_on_a_larger_device(self):
        self.fill()
        os.truncate(self.image, 256 * MIB)
        self.lose(self.original[-1:], with_bitmaps=True)
        self.check_nothing_is_lost()

    def check_added_groups_return(self, count):
        self.fill(before_growth=64 * MIB)
        added = self.groups()[len(self.original):]
        self.assertGreater(len(added), 1)
        self.lose(added[:count])
        self.check_nothing_is_lost()

    def test_first_added_group(self):
        self.check_added_groups_return(1)

    def test_all_added_groups(self):
        self.check_added_groups_return(None)

    def test_an_earlier_header_before_the_first_stripe(self):
        self.format(128 * MIB, 1024)
        offset = self.original[0][0] * 1024
        with open(self.image, "rb") as image:
            earlier = os.pread(image.fileno(), 32 * 1024, offset)
        self.fill("-o", "sunit=65536,swidth=262144")
        self.overwrite(offset, earlier)
        self.lose([])
        self.check_nothing_is_lost()


class WideGap(LostGroups):
    def test_two_groups_without_bitmaps_become_one(self):
        self.format(8 * GIB, 4096, "-r", "2048")
        self.lose(self.original[-3:-1], with_bitmaps=True)
        self.repair()
        del self.original[-2]
        self.assertEqual([address for address, _ in self.groups()], [address for address, _ in self.original])

    def test_too_many_without_bitmaps_are_refused(self):
        self.format(72 * GIB, 4096, "-r", "2048")
        self.lose(self.original[-35:-1], with_bitmaps=True)
        os.utime(self.image, (0, 0))
        done = run(tool("fsck.corral"), "-y", self.image, check=False, timeout=600)
        self.assertEqual(done.returncode, 8, done.stdout)
        self.assertIn(f"blocks {self.original[-35][0]} to {self.original[-1][0] - 1} have neither", done.stderr)
        self.assertEqual(os.stat(self.image).st_mtime, 0)

    def check_unused_space_is_left(self):
        os.truncate(self.image, 66 * GIB)
        self.repair()
        self.assertEqual(self.groups(), self.original)

    def test_last_group_on_a_much_larger_device(self):
        self.format(GIB, 4096, "-r", "256")
        self.lose(self.original[-1:])
        self.check_unused_space_is_left()

    def test_surplus_rindex_entry_on_a_much_larger_device(self):
        self.format(GIB, 4096, "-r", "256")
        self.overwrite(self.rindex * 4096 + DI_SIZE, struct.pack(">Q", (len(self.original) + 1) * RINDEX_ENTRY_BYTES))
        self.check_unused_space_is_left()


if __name__ == "__main__":
    support.main()
