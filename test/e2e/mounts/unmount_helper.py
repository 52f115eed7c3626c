#!/usr/bin/env python3
"""umount(8) with the package's helper returns only when the volume is written, whoever drops the superblock last."""

import ctypes
import mmap
import os
import signal
import subprocess

import support
from cluster import ClusterTest, read, write
from handover import process_of
from support import run, tool, wait_until

OPEN_TREE = 428
OPEN_TREE_CLONE = 1
AT_FDCWD = -100


def map_without_descriptor(path):
    """Python's mmap keeps a duplicate of the descriptor. Returns a function that unmaps the page."""
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    with open(path, "r+b") as file:
        address = libc.mmap(None, ctypes.c_size_t(mmap.PAGESIZE), mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED,
                            file.fileno(), ctypes.c_long(0))
    ctypes.memmove(address, b"stored", 6)
    return lambda: libc.munmap(ctypes.c_void_p(address), ctypes.c_size_t(mmap.PAGESIZE))


class Helper(ClusterTest):
    nodes_count = 2

    def setUp(self):
        super().setUp()
        support.install_helpers(self)
        self.node, self.other = self.mount_all()

    def unmount_beside_stopped_process(self):
        """Returns umount(8), which waits, and the mount process, which has the last reference."""
        write(self.node.path("mapped"), bytes(mmap.PAGESIZE), sync=True)
        unmap = map_without_descriptor(self.node.path("mapped"))
        # The mount process opens the file to write the page back, and keeps it until it reads the RELEASE.
        self.assertEqual(read(self.other.path("mapped"))[:6], b"stored")
        self.other.umount()
        write(self.node.path("file"), b"unsynced")
        server = process_of(self.node.root)
        os.kill(server, signal.SIGSTOP)
        try:
            unmap()
            # As systemd runs it. Without -c, umount(8) would first wait for a GETATTR.
            umount = subprocess.Popen(["umount", "-c", self.node.root], stderr=subprocess.PIPE)
            wait_until(lambda: run("pgrep", "-fP", str(umount.pid), "await-unmount", check=False).stdout,
                       "umount(2) returns early")
            self.assertRaises(subprocess.TimeoutExpired, umount.wait, 3)
        except BaseException:
            os.kill(server, signal.SIGCONT)
            raise
        return umount, server

    def test_fails_when_the_mount_process_dies_before_it_has_written_the_volume(self):
        umount, _ = self.unmount_beside_stopped_process()
        self.node.end()
        self.assertIn(b"unsynced changes may be lost", umount.communicate()[1])
        self.assertNotEqual(umount.returncode, 0)

    def test_waits_when_the_mount_process_has_the_last_reference(self):
        umount, server = self.unmount_beside_stopped_process()
        os.kill(server, signal.SIGCONT)
        self.assertEqual((umount.communicate()[1], umount.returncode), (b"", 0))
        self.assertNotIn("dirty", run(tool("corral"), "journals", "list", self.image).stdout)
        self.other.start()
        wait_until(self.other.ready, "the next mount", 90)
        self.assertEqual(read(self.other.path("file")), b"unsynced")

    def test_fails_when_busy_and_returns_beside_a_bind_mount(self):
        with open(self.node.path("file"), "w"):
            refused = run("umount", self.node.root, check=False)
        self.assertNotEqual(refused.returncode, 0)
        self.assertIn("busy", refused.stderr)
        bind = os.path.join(self.folder, "bind")
        os.mkdir(bind)
        run("mount", "--bind", self.node.root, bind)
        self.addCleanup(run, "umount", bind)
        self.assertEqual(run("umount", self.node.root).stderr, "")

    def test_a_mount_that_users_may_unmount_has_no_helper(self):
        """umount(8) would run the helper without its privileges."""
        def options(root):
            return run("findmnt", "--mtab", "-no", "OPTIONS", root).stdout.strip().split(",")

        volume = support.Volume()
        self.addCleanup(volume.remove)
        volume.mount("-o", "users")
        self.assertNotIn("helper=corral", options(volume.root))
        self.assertIn("helper=corral", options(self.node.root))
        self.assertNotIn("_netdev", options(self.node.root))

    def test_returns_beside_a_detached_mount_that_is_in_no_table(self):
        write(self.node.path("mapped"), bytes(mmap.PAGESIZE))
        detached = ctypes.CDLL(None).syscall(OPEN_TREE, AT_FDCWD, self.node.root.encode(),
                                             OPEN_TREE_CLONE | os.O_CLOEXEC)
        self.addCleanup(os.close, detached)
        self.addCleanup(map_without_descriptor(f"/proc/self/fd/{detached}/mapped"))
        self.assertEqual(read(self.other.path("mapped"))[:6], b"stored")
        self.assertEqual(run("umount", self.node.root).stderr, "")


if __name__ == "__main__":
    support.main()
