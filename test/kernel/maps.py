#!/usr/bin/env python3
"""maps.py DIRECTORY [TEST...]: tests corral map on partitions, logical volumes and multipath devices, and the raw disks
of the Proxmox VE plugin, in the guests of cluster.py. DIRECTORY holds the binaries. Exits with status 77 and a reason
if the test cannot run."""

import json
import os
import sys
import unittest

from cluster import FAILURE_TIMEOUT_SECONDS, LogicalVolumeOnMultipath, Lvm, Machines, MappedFiles, Scsi
from machines import run

TREE = os.path.realpath(os.path.join(os.path.dirname(__file__), "../.."))


class PartitionAndStripes(Scsi):
    """Two volumes on one disk: a striped logical volume, and a partition."""
    modules = (*Scsi.modules, "dm_mod", "loop")
    programs = (*Scsi.programs, *Lvm.programs, "/usr/sbin/dmsetup")
    device = "/dev/mapper/vg-stripes"
    second = "/dev/sda1"
    fsck_in_guest = True

    @classmethod
    def prepare(cls, one, two):
        for node in (one, two):
            Lvm.install(node)
        partitions = "".join(f"n\\np\\n{number}\\n\\n+200M\\n" for number in (1, 2, 3))
        one.run(f"printf '{partitions}w\\n' | fdisk /dev/sda >/dev/null")
        one.run("vgcreate vg /dev/sda2 /dev/sda3 && lvcreate -i 2 -L 128M -n stripes vg")
        super().prepare(one, two)
        one.run(f"mkfs.corral -q -t test:second -j 3 -J 8 {cls.second}")
        one.run(f"corral config set {cls.second} failure-timeout {FAILURE_TIMEOUT_SECONDS}s")
        two.run("blockdev --rereadpt /dev/sda; vgchange -ay vg")


class Mapping(Machines):
    def mount(self, node, device=None, directory="/mnt", log="/tmp/log"):
        node.run(f"mkdir -p {directory}")
        super().mount(node, f"-o map {device or self.disk_kind.device}", directory, log)

    def fill(self, node, device, mebibytes=4):
        """Returns the digest of what it has written."""
        node.run(f"dd if=/dev/urandom of=/tmp/data bs=1M count={mebibytes} 2>/dev/null && "
                 f"dd if=/tmp/data of={device} bs=1M oflag=direct conv=fsync 2>/dev/null")
        return node.run("md5sum </tmp/data")

    def digest(self, node, path, mebibytes=4):
        return node.run(f"dd if={path} bs=1M count={mebibytes} iflag=direct 2>/dev/null | md5sum")

    def check_contents(self, file):
        """The device on one host, the device on the other and the file have the same blocks."""
        device = self.two.run(f"corral map --create 4M {file}")
        written = self.fill(self.two, device)
        self.assertEqual(self.digest(self.one, self.one.run(f"corral map --shared {file}")), written)
        for node in (self.one, self.two):
            node.run(f"corral unmap {file}")
        self.assertEqual(self.digest(self.one, file), written)

    def kill_with_guard(self, node, directory):
        """The mount's devices stay behind."""
        server = json.loads(node.run(f"corral status --local --json {directory}"))["mount"]["pid"]
        parent = int(node.run(f"sed -n 's/^PPid://p' /proc/{server}/status"))
        children = " ".join(f"/proc/{process}/task/{process}/children" for process in (server, parent))
        node.run(f"kill -STOP {parent} {server} && kill -9 $(cat {children}) {parent} && umount -l {directory}")


class SharedDisk(Mapping):
    disk_kind = PartitionAndStripes

    def test_two_volumes(self):
        one, two, kind = self.one, self.two, self.disk_kind
        for node in (one, two):
            self.mount(node)
            self.mount(node, kind.second, "/second", "/tmp/second")
        self.check_contents("/mnt/disk")
        self.check_contents("/second/disk")

        # The host's other mount gets a new key after the fence. The dead mount's device must not write under it.
        device = two.run("corral map /mnt/disk")
        two.run(f"exec 3<{device}")
        self.kill_with_guard(two, "/mnt")
        self.assertRegex(two.run(f"dmsetup table {device}"), "striped")
        written = self.fill(one, one.run("corral map /mnt/disk"))
        self.wait(two, "grep -q 'rejoined the cluster' /tmp/second")
        two.run("echo rejoined >/second/file && sync /second/file")
        two.run(f"[ -b {device} ] && ! dd if=/dev/zero of={device} bs=4k count=1 oflag=direct 2>/dev/null")
        self.assertEqual(self.digest(one, device), written)
        two.run("exec 3<&-; umount /second")
        one.run("corral unmap /mnt/disk && umount /second")
        self.end()

    def test_snapshot(self):
        """Writes through a mapped device bypass a snapshot, so its view refuses those files, and only those."""
        one, two = self.one, self.two
        for node in (one, two):
            self.mount(node)
        written = self.fill(two, two.run("corral map --create 4M /mnt/early"))
        two.run("cp /tmp/data /mnt/late && cp /tmp/data /mnt/plain")
        one.run("mkdir -p /view /var/tmp && corral snapshot /mnt /view")
        self.fill(two, two.run("corral map /mnt/late"))
        two.run("dd if=/dev/zero of=/mnt/plain bs=1M count=4 conv=notrunc,fsync 2>/dev/null")
        self.assertIn("Text file busy", one.run("cat /view/early 2>&1 >/dev/null || true"))
        self.assertIn("Input/output error", one.run("cat /view/late 2>&1 >/dev/null || true"))
        # Unlike in digest(), an error must not look like wrong data.
        copy = "dd if=/view/plain of=/tmp/copy bs=1M iflag=direct 2>/tmp/errors"
        self.assertEqual(one.run(f"if {copy}; then md5sum </tmp/copy; else cat /tmp/errors; tail -5 /tmp/log; fi"),
                         written)
        one.run("umount /view")
        two.run("corral unmap /mnt/early && corral unmap /mnt/late && rm /mnt/early /mnt/late /mnt/plain")
        two.run("umount /mnt && wait")
        self.end()

    def test_changed_table(self):
        one, two = self.one, self.two
        self.mount(one)
        self.mount(two)
        # The file grows into a linear extension of the striped volume.
        device = two.run("corral map --create 4M /mnt/disk")
        one.run("lvextend -i 1 -L +128M vg/stripes")
        two.run("lvchange --refresh vg/stripes")
        one.run("corral grow /mnt")
        two.run("corral map --grow 160M /mnt/disk")
        two.run(f"echo last | dd of={device} bs=4k seek=40959 conv=sync,fsync oflag=direct 2>/dev/null")

        # As pvmove does on one host. A write before the node notices must go to the old extents, like the others' I/O.
        two.run("killall -STOP mount.corral")
        moved = "".join(f"{start} 262144 linear /dev/sda1 0\\n" for start in (0, 262144))
        two.run(f"dmsetup table vg-stripes >/tmp/table && printf '{moved}' | dmsetup reload vg-stripes && "
                "dmsetup resume vg-stripes")
        two.run(f"echo first | dd of={device} bs=4k conv=sync,fsync oflag=direct 2>/dev/null")
        two.run("killall -CONT mount.corral")
        self.wait(one, "head -c 5 /mnt/disk >/dev/null")
        self.assertEqual(one.run("head -c 5 /mnt/disk; tail -c 4096 /mnt/disk | head -c 4"), "firstlast")
        two.run("dmsetup reload vg-stripes /tmp/table && dmsetup resume vg-stripes")
        self.wait(two, "grep -q 'rejoined the cluster' /tmp/log")
        two.run("umount /mnt && wait")
        self.end()


class TwoPaths(LogicalVolumeOnMultipath):
    modules = (*PartitionAndStripes.modules, "dm_multipath", "dm_round_robin")


class Multipath(Mapping):
    disk_kind = TwoPaths

    def check_paths_and_fence(self, volume):
        one, two = self.one, self.two
        self.mount(one, volume)
        self.mount(two, volume)
        self.check_contents("/mnt/disk")
        device = two.run("corral map /mnt/disk")
        for path in ("8:0", "8:16"):
            two.run(f"dmsetup message mpatha 0 fail_path {path}")
            written = self.fill(two, device)
            two.run(f"dmsetup message mpatha 0 reinstate_path {path}")
        self.kill_with_guard(two, "/mnt")
        self.assertEqual(self.digest(one, one.run("corral map /mnt/disk")), written)
        for path in ("8:0", "8:16"):
            two.run(f"dmsetup message mpatha 0 fail_path {path}")
            two.run(f"[ -b {device} ] && ! dd if=/dev/zero of={device} bs=4k count=1 oflag=direct 2>/dev/null")
            two.run(f"dmsetup message mpatha 0 reinstate_path {path}")
        self.mount(two, volume)
        two.run(f"[ ! -e {device} ] && umount /mnt && wait")
        self.assertEqual(self.digest(one, device), written)
        one.run(f"corral unmap /mnt/disk && umount /mnt && wait && fsck.gfs2 -n {volume}")

    def test_logical_volume_and_whole_disk(self):
        kind = self.disk_kind
        self.check_paths_and_fence(kind.device)
        self.one.run(f"corral fence clear --stale {kind.device}")
        for node in (self.one, self.two):
            node.run("vgchange -an my-vg1")
        self.one.run(f"mkfs.corral -q -O -t test:whole -j 2 -J 8 {kind.disk}")
        self.one.run(f"corral config set {kind.disk} failure-timeout {FAILURE_TIMEOUT_SECONDS}s")
        self.check_paths_and_fence(kind.disk)


class WithPlugin(MappedFiles):
    modules = (*MappedFiles.modules, "crc32c_generic", "ext4")
    programs = (*Scsi.programs, "/usr/sbin/dmsetup")

    @classmethod
    def prepare(cls, one, two):
        for node in (one, two):
            node.run("mkdir -p /dev/disk/by-id && ln -s ../../sda /dev/disk/by-id/lun")
        super().prepare(one, two)


class Proxmox(Mapping):
    disk_kind = WithPlugin
    DISK = "100/vm-100-disk-0.raw"

    @classmethod
    def setUpClass(cls):
        libraries = (f"{TREE}/deploy/proxmox", f"{TREE}/test/deploy/proxmox/stand-in")
        loaded = run("/usr/bin/perl", "-T", *(f"-I{path}" for path in libraries), "-MPVE::Storage", "-MIO::File",
                     "-MErrno", "-MPVE::Storage::Custom::CorralPlugin", "-le",
                     "print for grep { -f } values %INC, @DynaLoader::dl_shared_objects")
        WithPlugin.files = ("/usr/bin/perl", f"{TREE}/test/deploy/proxmox/call", *loaded.split(),
                            f"{TREE}/deploy/proxmox/PVE/Storage/Custom/Corral/guard-container.pl")

    def call(self, node, arguments, variables="", after=""):
        storage = json.dumps({"device": "/dev/disk/by-id/lun"})
        return node.run(f"CORRAL_TOOLS=/bin STORAGE='{storage}' {variables} {TREE}/test/deploy/proxmox/call "
                        f"{arguments} </dev/null 2>&1 {after}")

    def start_guest(self, node, variables=""):
        """The shell keeps the disk open."""
        self.call(node, f"activate_volume san SCFG {self.DISK}", variables)
        device = json.loads(self.call(node, f"path SCFG {self.DISK} san"))[0]
        node.run(f"[ -b {device} ] && exec 3<{device}")
        return device

    def start_container(self, node):
        """Returns the PID of a process that works in a loop mount of a new disk."""
        name = "vm-200-disk-0.raw"
        [device] = json.loads(self.call(node, f"alloc_image san SCFG 200 raw {name} 2048 THEN "
                                        f"activate_volume san SCFG 200/{name} THEN map_volume san SCFG 200/{name}"))
        node.run(f"[ -b {device} ] && mke2fs {device} >/dev/null && losetup /dev/loop7 $(realpath {device}) && "
                 "mkdir /ct && mount -t ext4 /dev/loop7 /ct")
        return node.run("(cd /ct; sleep 9999 </dev/null >/dev/null 2>&1 3<&- & echo $!)")

    def check_refused(self, node):
        refusal = self.call(node, f"activate_volume san SCFG {self.DISK}", after="; true")
        if "in use on another host" not in refusal:
            events = [host.run("corral events /mnt/pve/san; corral map --list; true") for host in (self.one, self.two)]
            self.fail("\n".join([f"the activation returned {refusal}", *events]))

    def test_raw_disk(self):
        one, two, disk = self.one, self.two, self.DISK
        for node in (one, two):
            self.call(node, "activate_storage san SCFG", "IS_TASK=1")
        self.call(one, "alloc_image san SCFG 100 raw vm-100-disk-0.raw 4096")
        device = self.start_guest(one)
        written = self.fill(one, device)
        self.call(one, f"volume_resize SCFG san {disk} {8 << 20} 1")
        self.assertEqual(one.run(f"blockdev --getsize64 {device}"), str(8 << 20))
        [[image]] = json.loads(self.call(two, "list_images san SCFG"))
        self.assertEqual((image["volid"], image["size"]), (f"san:{disk}", 8 << 20))

        # A migration that failed without a cleanup does not permit a start.
        self.call(two, f"activate_volume san SCFG {disk}", "PVE_MIGRATED_FROM=one")
        self.check_refused(two)
        self.assertEqual(self.digest(two, self.start_guest(two, "PVE_MIGRATED_FROM=one")), written)
        one.run("exec 3<&-")
        self.call(one, f"deactivate_volume san SCFG {disk}")
        self.assertEqual(one.run("corral map --list"), "")
        self.check_refused(one)

        # The other host's mount process hangs. Its container is dead by the time that this host gets the disks.
        container = self.start_container(two)
        written = self.fill(two, device)
        is_killed = f"! grep -qs '^ShdPnd:.0*$' /proc/{container}/status"
        two.run(f"! ({is_killed}) && killall -STOP mount.corral")
        self.assertEqual(self.digest(one, self.start_guest(one)), written)
        two.run(is_killed)
        two.stop()

        # The guest has exited, and Proxmox has not deactivated its disk.
        one.run("exec 3<&-")
        self.call(one, "status san SCFG")
        self.wait(one, f"[ ! -e {device} ]")
        self.call(one, f"activate_volume san SCFG {disk}")
        self.call(one, f"free_image san SCFG {disk}")
        self.assertEqual(self.call(one, "on_delete_hook san SCFG"), "[]")
        self.storage.stop()
        run("fsck.gfs2", "-n", self.image)


if __name__ == "__main__":
    Machines.tools = sys.argv[1]
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]], verbosity=2)
