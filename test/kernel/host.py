#!/usr/bin/env python3
"""host.py DIRECTORY: tests mount(8), umount(8) and the block layer on one host with a local disk, under the stock
kernels of several Debian releases. DIRECTORY holds the binaries. Exits with status 77 and a reason if the test cannot
run."""

import os
import shutil
import sys
import unittest

from machines import Kernel, Machine, make_root, run

MODULES = ("configfs", "fuse", "loop", "virtio_pci", "virtio_blk")
SUITES = ("bullseye", "bookworm", "bookworm-backports", "trixie-backports")
# Since Linux 6.8 a host may forbid writes to mounted block devices.
FORBIDDING = "bdev_allow_write_mounted=0"


class Host(unittest.TestCase):
    tools = None

    def boot(self, suite, parameters=""):
        kernel = Kernel(suite)
        programs = [os.path.join(self.tools, name) for name in ("mount.corral", "mkfs.corral")]
        initramfs = make_root(kernel, MODULES, programs)
        folder = os.path.dirname(initramfs)
        self.addCleanup(shutil.rmtree, folder)
        self.image = os.path.join(folder, "disk")
        with open(self.image, "wb") as file:
            file.truncate(512 << 20)
        machine = Machine(kernel, initramfs, disks=[self.image], parameters=parameters)
        self.addCleanup(machine.stop)
        return machine

    def check_mounts(self, host, device):
        host.run(f"mkfs.corral -q -O -p lock_nolock -j 1 -J 8 {device}")
        host.run(f"mount.corral {device} /mnt")
        host.run("echo kept >/mnt/file && sync /mnt/file")
        self.assertIn("in use", host.run(f"mkfs.corral -q -O -p lock_nolock -j 1 {device} 2>&1; true"))
        host.run("umount /mnt")
        self.assertEqual(host.run(f"mount.corral {device} /mnt && cat /mnt/file"), "kept")
        # Mounting over a mount whose process has died gives a working mount.
        host.run("killall -q -9 corral-restart; killall -q -9 mount.corral; while pidof mount.corral >/dev/null; do sleep 0.1; done")
        self.assertIn("dead mount", host.run(f"mount.corral {device} /mnt 2>&1"))
        self.assertEqual(host.run("cat /mnt/file; umount /mnt"), "kept")

    def check(self, suite, parameters=""):
        host = self.boot(suite, parameters)
        self.check_mounts(host, "/dev/vda")
        host.run("truncate -s 64M /tmp/image")
        self.check_mounts(host, "/tmp/image")
        host.stop()
        run("fsck.gfs2", "-n", self.image)

    def test_kernels(self):
        for suite in SUITES:
            with self.subTest(suite):
                self.check(suite)

    def test_writing_to_mounted_devices_forbidden(self):
        self.check("bookworm-backports", FORBIDDING)


if __name__ == "__main__":
    Host.tools = sys.argv[1]
    unittest.main(argv=sys.argv[:1], verbosity=2)
