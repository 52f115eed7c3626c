#!/usr/bin/env python3
"""Tests full volumes, and a full thin pool: a sparse image file on a small tmpfs."""

import os

import cluster
import support
from cluster import read, status, write
from support import run, tool, wait_until

STALLED = 7


class FullVolume(cluster.ClusterTest):
    nodes_count = 2

    def fail_halfway(self, path):
        write(path, b"x" * 8192, sync=True)
        os.truncate(path, 1 << 30)
        with open(path, "rb", buffering=0) as file:
            self.assertEqual(file.read(4), b"xxxx")
            before = os.stat(path).st_blocks
            self.assertIn("No space", run("fallocate", "--zero-range", "-l", "1G", path, check=False).stderr)
            self.assertGreater(os.fstat(file.fileno()).st_blocks, before)
            self.assertEqual(os.pread(file.fileno(), 4, 0), bytes(4))

    def test_failed_call_in_a_cluster(self):
        self.fail_halfway(self.mount_all()[0].path("file"))
        self.umount_all()

    def test_failed_call_on_one_node(self):
        volume = support.Volume(size_mib=128)
        self.addCleanup(volume.remove)
        volume.mount()
        self.fail_halfway(os.path.join(volume.root, "file"))
        volume.umount()


class FullPool(cluster.ClusterTest):
    nodes_count = 2

    def prepare(self):
        pool = os.path.join(self.folder, "pool")
        os.mkdir(pool)
        run("mount", "-t", "tmpfs", "-o", "size=100M", "tmpfs", pool)
        self.addCleanup(run, "umount", "-l", pool)
        self.image = os.path.join(pool, "volume.img")
        run("truncate", "-s", "1G", self.image)
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:cluster", "-j", "2", "-J", "8", self.image)

    def mount_and_fill(self, *options, dd="conv=fsync"):
        one, two = self.new_node(*options), self.new_node()
        for node in (one, two):
            node.start()
            wait_until(node.ready, "the node mounts", 90)
        write(two.path("old"), b"o" * (60 << 20), sync=True)
        write(one.path("kept"), b"kept", sync=True)
        done = run("dd", "if=/dev/urandom", f"of={one.path('new')}", "bs=1M", "count=50", dd, check=False)
        self.assertIn("No space", done.stderr)
        return one, two

    def free_space(self, one, two):
        self.assertEqual(run("cat", two.path("kept"), timeout=30).stdout, "kept")
        os.truncate(two.path("old"), 0)
        run(tool("corral"), "trim", two.root)
        wait_until(lambda: status(one.root)[0] == status(two.root)[0] == 0, "the stall ends")
        write(one.path("later"), b"later" * 9000, sync=True)
        self.assertEqual(read(two.path("later")), b"later" * 9000)

    def check_node_stays(self, one, two):
        self.free_space(one, two)
        self.assertTrue(read(one.path("new")) == read(two.path("new")))
        self.assertNotIn("withdraw", one.said())
        self.umount_all()

    def test_direct_writer(self):
        self.check_node_stays(*self.mount_and_fill(dd="oflag=direct"))

    def test_buffered_writer_with_provision(self):
        self.check_node_stays(*self.mount_and_fill("provision"))

    def test_preallocated_blocks_have_their_space(self):
        node = self.new_node("provision")
        node.start()
        wait_until(node.ready, "the node mounts", 90)
        run("fallocate", "-l", "20M", node.path("image"))
        self.assertIn("No space", run("fallocate", "-l", "100M", node.path("filler"), check=False).stderr)
        run("dd", "if=/dev/urandom", f"of={node.path('image')}", "bs=1M", "count=20", "conv=notrunc,fsync")
        self.umount_all()

    def test_buffered_writer_withdraws_once(self):
        one, two = self.mount_and_fill("commit=600")
        for target in (one.root, two.root, self.image):
            wait_until(lambda: status(target)[0] == STALLED, "status shows the stall")
            self.assertIn("the thin pool is full", status(target)[1]["stalls"][0])
        self.assertIn("the thin pool is full", run(tool("corral"), "doctor", two.root, check=False).stdout)
        self.assertEqual(sorted(os.listdir(two.root)), ["kept", "old"])
        wait_until(lambda: "rejoined the cluster" in one.said(), "the node rejoins", 60)
        done = run("dd", "if=/dev/urandom", f"of={one.path('again')}", "bs=1M", "count=50", check=False)
        self.assertIn("No space", done.stderr)
        self.free_space(one, two)
        self.assertEqual(one.said().count("about to withdraw"), 1)
        self.umount_all()


if __name__ == "__main__":
    support.main()
