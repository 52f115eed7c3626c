#!/usr/bin/env python3
"""umount(8) with the package's helper returns only when the volume is written, whoever drops the superblock last."""

import ctypes
import os
import signal
import subprocess
import threading

import support
from cluster import ClusterTest, read, write
from handover import process_of
from support import run, tool, wait_until

HELPER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../tools/package/umount.corral")
CONNECTIONS = "/sys/fs/fuse/connections"
OPEN_TREE = 428
OPEN_TREE_CLONE = 1
AT_FDCWD = -100


def detached_mount(directory):
    """Such a mount keeps the superblock without making the directory busy, as those of the mount process do."""
    descriptor = ctypes.CDLL(None).syscall(OPEN_TREE, AT_FDCWD, directory.encode(), OPEN_TREE_CLONE | os.O_CLOEXEC)
    assert descriptor >= 0
    return descriptor


class Helper(ClusterTest):
    nodes_count = 2
    options = ("_netdev",)  # as every cluster mount has under systemd

    def setUp(self):
        super().setUp()
        helpers = os.path.join(self.folder, "sbin")
        os.mkdir(helpers)
        os.symlink(HELPER, os.path.join(helpers, "umount.corral"))
        run("mount", "-t", "overlay", "-o", f"lowerdir={helpers}:/sbin", "overlay", "/sbin")
        self.addCleanup(run, "umount", "-l", "/sbin")
        if not os.path.ismount(CONNECTIONS):
            run("mount", "-t", "fusectl", "fusectl", CONNECTIONS)

    def mounted_node(self):
        node = self.new_node()
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def test_waits_for_a_slow_write_back_that_another_thread_has_begun(self):
        node = self.mounted_node()
        write(node.path("file"), b"unsynced")
        server = process_of(node.root)
        last_reference = detached_mount(node.root)
        with subprocess.Popen(["umount", node.root], stderr=subprocess.PIPE) as umount:
            wait_until(lambda: run("findmnt", node.root, check=False).returncode != 0, "the mount is detached")
            os.kill(server, signal.SIGSTOP)
            closing = threading.Thread(target=os.close, args=(last_reference,))
            closing.start()
            try:
                # Longer than the helper waits for an idle connection.
                self.assertRaises(subprocess.TimeoutExpired, umount.wait, 5)
            finally:
                os.kill(server, signal.SIGCONT)
            self.assertEqual((umount.communicate()[1], umount.returncode), (b"", 0))
        self.assertNotIn("dirty", run(tool("corral"), "journals", "list", self.image).stdout)
        closing.join()
        other = self.mounted_node()
        self.assertEqual(read(other.path("file")), b"unsynced")

    def test_fails_when_busy_and_returns_beside_a_bind_mount(self):
        node = self.mounted_node()
        with open(node.path("file"), "w"):
            refused = run("umount", node.root, check=False)
        self.assertNotEqual(refused.returncode, 0)
        self.assertIn("busy", refused.stderr)
        bind = os.path.join(self.folder, "bind")
        os.mkdir(bind)
        run("mount", "--bind", node.root, bind)
        self.addCleanup(run, "umount", bind)
        self.assertEqual(run("umount", node.root).stderr, "")

    def test_says_that_a_detached_mount_keeps_the_volume_open(self):
        node = self.mounted_node()
        self.addCleanup(os.close, detached_mount(node.root))
        self.assertIn("stays open", run("umount", node.root).stderr)


if __name__ == "__main__":
    support.main()
