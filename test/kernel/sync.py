#!/usr/bin/env python3
"""sync.py TOOLS [TEST...]: sync(2) and syncfs(2) in emulated guests whose kernels send no SYNCFS.

Each kernel loses its power after a sync, and runs the cases of e2e/files/stand_in_sync.py. Another guest has systemd
and udev, and mounts a disk from fstab. Exit status 77, with a reason, where this cannot be tried."""

import json
import os
import shutil
import sys
import unittest

import boot
from machines import E2E, PYTHON, Kernel, Machine, make_root, python_files, run, skip

MODULES = ("configfs", "fuse", "loop", "virtio_pci", "virtio_blk")
PROGRAMS = ("mount.corral", "mkfs.corral", "corral")
# BusyBox lacks these, or some of their options.
UTILITIES = ("findmnt", "losetup", "umount", "fsck.gfs2")
# The default interval would commit by itself before a slow guest has lost its power.
MOUNT = "mount.corral -o commit=600 /dev/vda /mnt"
WRITE = "for n in $(seq 20); do seq 1000 >/mnt/{0}$n; done"
COUNT = "cat /mnt/{0}* 2>/dev/null | wc -l"


class Guest(unittest.TestCase):
    tools = ""
    suite = ""

    def prepare(self, files=()):
        self.kernel = Kernel(self.suite)
        programs = [os.path.join(self.tools, name) for name in PROGRAMS]
        self.initramfs = make_root(self.kernel, MODULES, programs, files=files)
        self.make_disk()

    def make_disk(self):
        directory = os.path.dirname(self.initramfs)
        self.addCleanup(shutil.rmtree, directory)
        self.disks = [os.path.join(directory, "disk")]
        run("truncate", "-s", "128M", self.disks[0])
        run(os.path.join(self.tools, "mkfs.corral"), "-q", "-O", "-p", "lock_nolock", "-J", "8", self.disks[0])

    def boot(self, parameters=""):
        guest = Machine(self.kernel, self.initramfs, disks=self.disks, parameters=parameters, memory_mib=1024)
        self.addCleanup(guest.stop)
        return guest


class Linux61(Guest):
    suite = "bookworm"

    def test_power_cut(self):
        self.prepare()
        guest = self.boot()
        guest.run(MOUNT)
        for name, call in (("sync", "sync"), ("fs", "sync -f /mnt")):
            guest.run(f"{WRITE.format(name)}; {call}; mkdir /mnt/unsynced")
            guest.stop()
            guest = self.boot()
            guest.run(MOUNT)
            self.assertEqual(guest.run(COUNT.format(name)), "20000", call)
            guest.run("test ! -e /mnt/unsynced")
        guest.run("umount /mnt; while pidof mount.corral >/dev/null; do sleep 0.1; done")
        self.assertNotIn("I/O error", guest.run("dmesg"))

        guest.run(f"rm /dev/loop-control; {MOUNT}; echo kept >/mnt/file")
        self.assertIn("allow loop devices", guest.run("corral status /mnt | cat"))
        self.assertEqual(guest.run(f"umount /mnt && {MOUNT} 2>/dev/null && cat /mnt/file"), "kept")

    def test_return_after_a_crash(self):
        """The shell stays in the dead mount, which keeps the first stand-in."""
        self.prepare()
        guest = self.boot()
        server = json.loads(guest.run(f"{MOUNT} && corral status --json /mnt | cat"))["mount"]["pid"]
        guest.run(f"cd /mnt; number=$(stat -c %d /mnt); kill -9 {server}")
        guest.run('until [ "$(stat -c %d /mnt)" != $number ] && stat -f /mnt; do sleep 1; done >/dev/null 2>&1')
        self.assertIn("/dev/vda /mnt fuseblk.corral", guest.run("cat /proc/mounts"))
        guest.run(f"{WRITE.format('sync')}; sync")
        guest.stop()
        guest = self.boot()
        guest.run(MOUNT)
        self.assertEqual(guest.run(COUNT.format("sync")), "20000")

    def test_cases(self):
        self.prepare([*python_files(), *(shutil.which(name, path="/usr/bin:/usr/sbin") for name in UTILITIES)])
        guest = self.boot()
        environment = ("PATH=/usr/sbin:/usr/bin:/bin CORRAL_TOOLS=/bin CORRAL_E2E_FAILURE_TIMEOUT=15 "
                       f"CORRAL_SYNC_CALLS=sync,syncfs PYTHONPATH={E2E}")
        for cases in ("Devices", "SingleNode", "Cluster"):
            # As a script it adopts its mounts, which would otherwise kill it at a crash.
            said = guest.run(f"{environment} {PYTHON} {E2E}/files/stand_in_sync.py --failfast {cases} </dev/null")
            print(f"{cases}: {said.splitlines()[-3]}", flush=True)


class Linux510(Linux61):
    suite = "bullseye"


class Linux612(Linux61):
    suite = "trixie"

    def test_writing_to_mounted_devices_forbidden(self):
        self.prepare()
        guest = self.boot("bdev_allow_write_mounted=0")
        guest.run(f"{MOUNT} && echo kept >/mnt/file && sync")
        for command in ("status", "doctor"):
            self.assertIn("bdev_allow_write_mounted=1", guest.run(f"corral {command} /mnt | cat"))
        self.assertEqual(guest.run(f"umount /dev/vda && {MOUNT} 2>/dev/null && cat /mnt/file"), "kept")


class Systemd(Guest):
    suite = boot.SUITE

    def boot(self, parameters="systemd.show_status=1 systemd.log_color=0"):
        return super().boot(parameters)

    def setUp(self):
        if shutil.which("debootstrap") is None:
            skip("there is no debootstrap")
        self.kernel = Kernel(self.suite)
        self.initramfs = make_root(self.kernel, boot.MODULES, [], boot.INIT)
        self.make_disk()
        self.uuid = run("blkid", "-p", "-s", "UUID", "-o", "value", self.disks[0]).strip()
        system = f"{self.disks[0]}.system"
        shell = "etc/systemd/system/shell.service"
        files = {shell: boot.FILES[shell], "etc/fstab": f"UUID={self.uuid} /mnt corral _netdev,commit=600 0 0\n"}
        boot.make_system_disk(system, self.tools, files)
        self.disks.insert(0, system)

    def test_disk_from_fstab(self):
        host = self.boot()
        host.run("udevadm settle")
        for command in ("findmnt -no SOURCE /mnt", "df --output=source /mnt | tail -n 1",
                        f"readlink -f /dev/disk/by-uuid/{self.uuid}", "systemctl --no-pager show -P What mnt.mount"):
            self.assertEqual(host.run(command), "/dev/vdb", command)
        self.assertEqual(host.run("lsblk -no MOUNTPOINT /dev/vdb"), "/mnt")
        self.assertEqual(host.run("blkid -p -s UUID -o value /dev/block/$(mountpoint -d /mnt)"), self.uuid)
        host.run("umount /dev/vdb && mount /mnt && systemctl restart mnt.mount && corral upgrade /mnt")
        host.run(f"{WRITE.format('synced')}; sync")
        host.stop()

        host = self.boot()
        self.assertEqual(host.run(COUNT.format("synced")), "20000")
        host.run(WRITE.format("unsynced"))
        boot.power_off(host)

        host = self.boot()
        self.assertEqual(host.run(COUNT.format("unsynced")), "20000")
        self.assertNotRegex(host.run("journalctl --no-pager -o cat -b -1"), "Failed unmounting|I/O error")
        host.run("for name in mount.corral corral-restart; do kill -9 $(pidof $name); done 2>/dev/null; sync")
        boot.power_off(host)


if __name__ == "__main__":
    Guest.tools = sys.argv[1]
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]], verbosity=2)
