#!/usr/bin/env python3
"""corral extents, and the placement of blocks that it shows, on real mounts."""

import json
import mmap
import os
import random

import support
from cluster import ClusterTest, read, write
from operator_commands import corral
from support import run, tool

BLOCK = 4096
MIB = 1 << 20


def report(path):
    return corral("extents", "--json", "-v", path)["files"][0]


def file_ranges(path):
    return [(extent["file_block"], extent["blocks"]) for extent in report(path)["extents"]]


def fill(path, size, blocks):
    """Each block holds its number."""
    with open(path, "wb", buffering=0) as file:
        file.truncate(size)
        for block in blocks:
            os.pwrite(file.fileno(), block.to_bytes(8, "big") * (BLOCK // 8), block * BLOCK)


class Extents(ClusterTest):
    nodes_count = 2

    def test_the_list_matches_the_disk(self):
        one, two = self.mount_all()
        # The first file has more extents than one reply holds, and the second has an extent that two replies share.
        fill(one.path("comb"), 1 << 50, [*range(0, 3000, 2), 1 << 37])
        run("fallocate", "--keep-size", "-o", str(1 << 50), "-l", "8K", one.path("comb"))
        self.assertEqual(file_ranges(two.path("comb")),
                         [*((block, 1) for block in range(0, 3000, 2)), (1 << 37, 1), (1 << 38, 2)])
        fill(one.path("long"), 300 * MIB, range(256, 300 * MIB // BLOCK, 256))
        run("fallocate", "-o", "1M", "-l", "299M", one.path("long"))
        found = {name: report(two.path(name)) for name in ("comb", "long")}
        self.assertEqual(found["long"]["data_blocks"], 299 * MIB // BLOCK)
        self.assertEqual((found["comb"]["extent_count"], found["comb"]["size_bytes"]), (1502, 1 << 50))
        self.umount_all()
        for name, listed in found.items():
            dump = run(tool("corral"), "dump", "--json", "inode", self.image, f"/{name}").stdout
            dumped = json.loads(dump)["extents"]
            # The dump ends at EOF.
            self.assertEqual([extent["file_block"] for extent in listed["extents"] if extent["file_block"] != 1 << 38],
                             [extent["file_block"] for extent in dumped])
        with open(self.image, "rb") as volume:
            for extent in found["comb"]["extents"][:-1]:
                self.assertEqual(os.pread(volume.fileno(), 8, extent["device_block"] * BLOCK),
                                 extent["file_block"].to_bytes(8, "big"))

    def test_dirty_pages_count(self):
        one = self.new_node()
        cached = self.new_node("writeback_cache")
        for node in self.nodes:
            node.start()
            support.wait_until(node.ready, f"{node.name} mounts", 90)
        with open(one.path("mapped"), "w+b") as file:
            file.truncate(8 * MIB)
            with mmap.mmap(file.fileno(), 8 * MIB) as pages:
                pages[5 * BLOCK] = 1
                self.assertEqual(file_ranges(one.path("mapped")), [(5, 1)])
                pages[9 * BLOCK] = 1
                self.assertEqual(file_ranges(cached.path("mapped")), [(5, 1), (9, 1)])
        with open(cached.path("cached"), "wb", buffering=0) as file:
            file.write(bytes(3 * BLOCK))
            self.assertEqual(report(cached.path("cached"))["data_blocks"], 3)
        self.umount_all()

    def test_a_sparse_image_is_contiguous_and_thin(self):
        one, _ = self.mount_all()
        order = random.Random(1).sample(range(4096), 4096)
        fill(one.path("full"), 16 * MIB, order)
        self.assertEqual(corral("extents", one.path("full")),
                         f"{one.path('full')}: 5 extents in 5 fragments, 16.0 MiB of data, 3.2 MiB per fragment\n")
        fill(one.path("thin"), 16 * MIB, order[:100])
        self.assertLessEqual(report(one.path("thin"))["fragment_count"], 5)
        self.assertLessEqual(os.stat(one.path("thin")).st_blocks * 512, 110 * BLOCK)
        self.umount_all()

    def test_the_manual_rewrites_a_fragmented_file(self):
        one, _ = self.mount_all()
        # A file of less than one zone gets no region, so writing it backwards fragments it.
        old, new = one.path("disk.raw"), one.path("disk.raw.new")
        fill(old, 3 * MIB, reversed(range(512)))
        contents = read(old)
        self.assertGreater(report(old)["fragment_count"], 100)
        run("cp", "--preserve=all", "--sparse=always", old, new)
        run("sync", new)
        run("mv", new, old)
        self.assertLessEqual(report(old)["fragment_count"], 4)
        self.assertEqual(read(old), contents)
        self.assertLess(os.stat(old).st_blocks * 512, 3 * MIB)
        self.umount_all()

    def test_each_file_gets_its_line_or_its_error(self):
        one, _ = self.mount_all()
        write(one.path("small\n"), b"stuffed")
        write(one.path("empty"), b"")
        write(one.path("block"), bytes(BLOCK))
        os.mkfifo(one.path("fifo"))
        os.symlink("block", one.path("link"))
        names = ("missing", "small\n", "fifo", "empty", "link")
        said = corral("extents", "-v", self.image, one.root, *map(one.path, names), code=8)
        for line in (f"{self.image}: not on a Corral mount", f"{one.root}: not a regular file",
                     "fifo: not a regular file", "missing: No such file",
                     "small\\x0a: 0 extents (the data is stuffed in the dinode)\n",
                     "empty: 0 extents\n", "link: 1 extent in 1 fragment, 4.0 KiB of data", "Device block"):
            self.assertIn(line, said)
        done = run(tool("corral"), "extents", "--json", one.path("missing"), one.path("block"), check=False)
        self.assertEqual((done.returncode, json.loads(done.stdout)["files"]),
                         (8, [{"file": one.path("block"), "block_size": BLOCK, "size_bytes": BLOCK, "stuffed": False,
                               "data_blocks": 1, "extent_count": 1, "fragment_count": 1}]))
        corral("extents", code=2)
        self.umount_all()


if __name__ == "__main__":
    support.main()
