#!/usr/bin/env python3
"""Without space or quota, only the stores into a mapping's holes are lost, all nodes agree on that, and it is told."""

import contextlib
import errno
import json
import mmap
import os

import support
from cluster import ClusterTest, read, write
from support import run, tool, wait_until

PAGE = 4096
PAGES = 64
ALLOCATED = (0, 5, 6, 40, 63)
STORED = b"s" * PAGE


class LostStores(ClusterTest):
    nodes_count = 2

    def make_sparse(self, path):
        write(path, b"")
        with open(path, "r+b", buffering=0) as file:
            for page in ALLOCATED:
                os.pwrite(file.fileno(), b"o" * PAGE, page * PAGE)
            os.fsync(file.fileno())

    def fill(self, path):
        for size in ("1M", "4k"):
            done = run("dd", "if=/dev/zero", f"of={path}", f"bs={size}", "oflag=append", "conv=notrunc",
                       check=False, timeout=300)
            self.assertRegex(done.stderr, "No space|quota exceeded")

    @contextlib.contextmanager
    def failed_stores(self, path, error):
        file = os.open(path, os.O_RDWR)
        try:
            with mmap.mmap(file, PAGES * PAGE) as memory:
                memory[:] = STORED * PAGES
                with self.assertRaises(OSError) as refused:
                    memory.flush()
                self.assertEqual(refused.exception.errno, error)
                yield memory
        finally:
            os.close(file)

    def check_only_holes_are_lost(self, data):
        pages = [data[page * PAGE:(page + 1) * PAGE] for page in range(PAGES)]
        self.assertEqual([page for page in ALLOCATED if pages[page] != STORED], [])
        self.assertTrue(set(pages) == {STORED, bytes(PAGE)})

    def check_loss_is_reported(self, root, name):
        """The kernel has given its own error to msync(2), and would forget an unseen one with the inode."""
        listed = json.loads(run(tool("corral"), "lost", "--json", root).stdout)["list"]
        self.assertEqual([(file["path"], file["reported"]) for file in listed], [("/" + name, False)])
        self.assertIn("Lost changes", run(tool("corral"), "status", "--local", root, check=False).stdout)
        synced = [run("sync", os.path.join(root, name), check=False) for _ in range(2)]
        self.assertEqual([done.returncode for done in synced], [1, 0])
        self.assertIn("Input/output error", synced[0].stderr)

    def check_in_cluster(self, name, error):
        one, two = self.nodes
        self.make_sparse(one.path(name))
        self.fill(one.path(name + ".filler"))
        with self.failed_stores(one.path(name), error) as memory:
            # A read on the other node might evict the pages.
            wait_until(lambda: memory[(PAGES - 2) * PAGE] == 0, "the node drops the lost stores", 60)
            data = read(two.path(name))
            self.check_only_holes_are_lost(data)
            wait_until(lambda: memory[:] == data, "the nodes agree", 60)
        self.check_loss_is_reported(one.root, name)
        self.umount_all()

    def test_full_volume(self):
        self.mount_all()
        self.check_in_cluster("file", errno.ENOSPC)

    def test_directory_quota(self):
        one, _ = self.mount_all()
        os.mkdir(one.path("limited"))
        run(tool("corral"), "quota", "set", one.root, "directory", "limited", "--limit", "2M")
        self.check_in_cluster("limited/file", errno.EDQUOT)

    def test_single_node_mount(self):
        volume = support.Volume(size_mib=64)
        self.addCleanup(volume.remove)
        volume.mount()
        path = os.path.join(volume.root, "file")
        self.make_sparse(path)
        self.fill(path + ".filler")
        with self.failed_stores(path, errno.ENOSPC):
            pass
        self.check_loss_is_reported(volume.root, "file")
        volume.umount()
        volume.mount()
        self.check_only_holes_are_lost(read(path))
        volume.umount()


if __name__ == "__main__":
    support.main()
