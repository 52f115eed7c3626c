#!/usr/bin/env python3
"""cluster.py KIND FOLDER: two hosts on one disk that the kernel has by its network. One stands still in the middle of its
writes: the other fences it, replays its journal and goes on; when it runs again not a byte of its old life arrives, and
it comes back. Then it is switched off. FOLDER has the programs. KIND is one of

  scsi            /dev/sda, from an LIO target by iSCSI
  nvme            /dev/nvme0n1, from the kernel's own NVMe target
  watchdog        a disk without reservations; watchdogs take their place
  ports           the nodes reach the LIO target by iSCSI of their own, and it goes on to answer at another of its ports
  lvm             two SCSI disks, and on them logical volumes
  lvm-nvme        one logical volume on an NVMe disk
  lvm-multipath   the same on a SCSI disk with two paths
  pvmove          a part of a logical volume is moved while it is mounted, and while it is not
  qualify         corral qualify on a SCSI disk; also qualify-multipath and qualify-nvme. CORRAL_REPORTS names a
                  directory for the reports
  map             files are block devices of the nodes

Exit status 77, with a reason, where this cannot be tried."""

import json
import os
import random
import shutil
import signal
import sys
import unittest
from typing import Any

from machines import SUBNET, Kernel, Machine, make_root, run

MODULES = ("configfs", "fuse", "virtio_pci", "virtio_net", "virtio_blk", "sd_mod")
STORAGE = f"{SUBNET}.1"
# Emulated machines are slow.
FAILURE_TIMEOUT_SECONDS = 5
RECOVERY_SECONDS = 60


class Disk:
    """One that nodes have, and a volume on it."""
    disks = 1
    modules: tuple[str, ...]
    programs: tuple[str, ...]
    files: tuple[str, ...] = ()  # beside the programs
    disk_bytes = 4 << 30
    fsck_in_guest = False  # where the volume is not the whole disk
    reinstate_paths = "true"

    @classmethod
    def prepare(cls, one, _two):
        one.run(f"mkfs.corral -q -t test:machines -j 2 -J 8 {cls.device}")
        one.run(f"corral config set {cls.device} failure-timeout {FAILURE_TIMEOUT_SECONDS}s")


TARGET = "iqn.2026-11.corral.test:disk"


def portal_group(number, portal=None):
    """Commands by which LIO has the disk in one more group of ports; without a portal no initiator reaches it there yet."""
    address = f" $port/np/{STORAGE}:{portal}" if portal else ""
    return f"""port=iscsi/{TARGET}/tpgt_{number}
mkdir -p $port/lun/lun_0{address}
ln -s /sys/kernel/config/target/core/iblock_0/disk $port/lun/lun_0/disk
echo 0 >$port/attrib/authentication
echo 1 >$port/attrib/generate_node_acls
echo 0 >$port/attrib/demo_mode_write_protect
""" + ("echo 1 >$port/enable\n" if portal else "")


def start_iscsid(number: int, ping_seconds: int) -> str:
    """LIO closes the session of a guest that is paused for 45 s, or for 3 s within a write (NA_NOPIN_* and
    NA_DATAOUT_TIMEOUT in iscsi_target_core.h). Only iscsid logs in again. A `ping_seconds` of 0 turns pings off."""
    return f"""mkdir -p /etc/iscsi /run/lock/iscsi /var/run
echo root:x:0:0::/:/bin/sh >/etc/passwd
echo InitiatorName=iqn.2026-11.corral.test:node-{number} >/etc/iscsi/initiatorname.iscsi
printf 'node.conn[0].timeo.noop_out_%s = {ping_seconds}\\n' interval timeout >/etc/iscsi/iscsid.conf
iscsid </dev/null"""


def log_in(port: int) -> str:
    record = f"iscsiadm -m node -T {TARGET} -p {STORAGE}:{port}"
    return f"{record} -o new && {record} --login"


class Scsi(Disk):
    suite = "bookworm"
    modules: tuple[str, ...] = ("iscsi_target_mod", "target_core_iblock", "iscsi_tcp", "crc32c_generic",
                                "crct10dif_generic")
    programs: tuple[str, ...] = ("/sbin/iscsiadm", "/sbin/iscsid")
    disk = device = "/dev/sda"
    export = """
cd /sys/kernel/config/target && mkdir -p core/iblock_0/disk
echo udev_path=/dev/vda >core/iblock_0/disk/control && echo 1 >core/iblock_0/disk/enable
""" + portal_group(1, 3260)

    @classmethod
    def attach(cls, number):
        return f"{start_iscsid(number, ping_seconds=0)} && {log_in(3260)}"


class Lvm:
    """LVM's programs for nodes."""
    commands = ("pvcreate", "vgcreate", "vgextend", "vgchange", "lvcreate", "lvextend", "lvchange")
    programs = ("/usr/sbin/lvm", "/usr/sbin/mkfs.gfs2", "/usr/sbin/fsck.gfs2")
    # There is no udev in the machines.
    configuration = """
mkdir -p /etc/lvm /run/lock/lvm
cat >/etc/lvm/lvm.conf <<END
activation { udev_sync=0 udev_rules=0 monitoring=0 }
devices { obtain_device_list_from_udev=0 external_device_info_source="none" use_devicesfile=0 }
END
"""

    @classmethod
    def install(cls, node):
        node.run(cls.configuration + "".join(f"ln -s lvm /bin/{name};" for name in cls.commands))


class LogicalVolumes(Scsi):
    """The first as a published walk-through of GFS2's makes it, word for word: on a partition of the second disk. The other one
    lies on both disks."""
    modules = (*Scsi.modules, "dm_mod")
    programs = (*Scsi.programs, *Lvm.programs)
    disks = 2
    disk_bytes = 100 << 30
    disk = "/dev/sdb"
    device = "/dev/mapper/my--vg1-my--store1"
    second = "/dev/my-vg1/my-store2"
    export = Scsi.export.replace("echo 1 >core/iblock_0/disk/enable",
                                 "echo 4711 >core/iblock_0/disk/wwn/vpd_unit_serial && echo 1 >core/iblock_0/disk/enable") + f"""
mkdir -p core/iblock_1/disk
echo udev_path=/dev/vdb >core/iblock_1/disk/control
echo 4712 >core/iblock_1/disk/wwn/vpd_unit_serial && echo 1 >core/iblock_1/disk/enable
mkdir -p $port/lun/lun_1 && ln -s /sys/kernel/config/target/core/iblock_1/disk $port/lun/lun_1/disk
"""

    @classmethod
    def prepare(cls, one, two):
        for node in (one, two):
            Lvm.install(node)
        one.run("printf 'n\\np\\n1\\n\\n+30G\\nt\\n8e\\nw\\n' | fdisk /dev/sdb >/dev/null")
        one.run("pvcreate /dev/sdb1 && vgcreate my-vg1 /dev/sdb1 && lvcreate -L +20G -n my-store1 my-vg1")
        one.run(f"mkfs.gfs2 -O -p lock_dlm -t my-cluster:storage -j5 {cls.device}")
        one.run(f"corral adopt {cls.device}")
        one.run("pvcreate /dev/sda && vgextend my-vg1 /dev/sda && lvcreate -i 2 -L 304M -n my-store2 my-vg1")
        one.run(f"mkfs.corral -q -t my-cluster:second -j 3 -J 8 {cls.second}")
        for device in (cls.device, cls.second):
            one.run(f"corral config set {device} failure-timeout {FAILURE_TIMEOUT_SECONDS}s")
        # Of two volumes on the same hosts one needs a port of its own.
        one.run(f"corral config set {cls.second} port 7008")
        two.run("blockdev --rereadpt /dev/sdb; vgchange -ay my-vg1")


class MappedFiles(Scsi):
    modules = (*Scsi.modules, "dm_mod", "loop")
    programs = (*Scsi.programs, "/usr/bin/fio", "/usr/sbin/dmsetup")
    # The LUN takes discards.
    export = Scsi.export + "for way in tpu tpws; do echo 1 >core/iblock_0/disk/attrib/emulate_$way; done\n"


class ScsiPorts(Scsi):
    programs = ()
    disk = None
    device = f"iscsi://{STORAGE}/{TARGET}/0"
    # Another target port group has the same LUN, and its other identifiers in VPD page 83h.
    export = Scsi.export + portal_group(2)
    fail_over = f"""
cd /sys/kernel/config/target/iscsi/{TARGET}
echo 0 >tpgt_1/enable; rmdir tpgt_1/np/{STORAGE}:3260
mkdir tpgt_2/np/{STORAGE}:3260 && echo 1 >tpgt_2/enable
"""

    @classmethod
    def attach(cls, number):
        return "true"


class ScsiWithoutReservations(Scsi):
    modules = (*Scsi.modules, "softdog")
    export = Scsi.export.replace("echo 1 >core/iblock_0/disk/enable",
                                 "echo 1 >core/iblock_0/disk/enable && echo 0 >core/iblock_0/disk/attrib/emulate_pr")


class Nvme(Disk):
    # The first kernels whose target keeps reservations.
    suite = "trixie-backports"
    modules: tuple[str, ...] = ("nvmet-tcp", "nvme-tcp")
    programs: tuple[str, ...] = ()
    disk = device = "/dev/nvme0n1"
    name = "nqn.2026-11.corral.test:disk"
    export = f"""
cd /sys/kernel/config/nvmet && mkdir -p subsystems/{name}/namespaces/1 ports/1
echo 1 >subsystems/{name}/attr_allow_any_host
echo /dev/vda >subsystems/{name}/namespaces/1/device_path
echo 1 >subsystems/{name}/namespaces/1/resv_enable
echo 1 >subsystems/{name}/namespaces/1/enable
echo tcp >ports/1/addr_trtype; echo ipv4 >ports/1/addr_adrfam
echo {STORAGE} >ports/1/addr_traddr; echo 4420 >ports/1/addr_trsvcid
ln -s /sys/kernel/config/nvmet/subsystems/{name} ports/1/subsystems/disk
"""

    @classmethod
    def attach(cls, number):
        host = f"00000000-0000-4000-8000-00000000000{number}"
        return (f"echo transport=tcp,traddr={STORAGE},trsvcid=4420,nqn={cls.name},hostid={host},"
                f"hostnqn=nqn.2014-08.org.nvmexpress:uuid:{host} >/dev/nvme-fabrics")


class OneLogicalVolume(Disk):
    """On the whole of a disk that another class gives."""
    device = "/dev/my-vg1/my-store1"
    fsck_in_guest = True

    @classmethod
    def prepare(cls, one, two):
        for node in (one, two):
            Lvm.install(node)
        one.run(f"pvcreate {cls.disk} && vgcreate my-vg1 {cls.disk} && lvcreate -l 90%FREE -n my-store1 my-vg1")
        two.run("vgchange -ay my-vg1")
        super().prepare(one, two)


class LogicalVolumeOnNvme(OneLogicalVolume, Nvme):
    modules = (*Nvme.modules, "dm_mod")
    programs = (*Nvme.programs, *Lvm.programs)
    device = OneLogicalVolume.device


class LogicalVolumeOnMultipath(OneLogicalVolume, Scsi):
    """Two sessions to two portal groups of one target give each node two paths."""
    modules = (*Scsi.modules, "dm_mod", "dm_multipath", "dm_round_robin")
    programs = (*Scsi.programs, *Lvm.programs, "/usr/sbin/dmsetup")
    disk = "/dev/mapper/mpatha"
    device = OneLogicalVolume.device
    export = Scsi.export + portal_group(2, 3261)
    # These guests have no multipathd to do it.
    reinstate_paths = "for path in 8:0 8:16; do dmsetup message mpatha 0 reinstate_path $path; done"

    @classmethod
    def attach(cls, number):
        paths = "for try in $(seq 100); do [ -b /dev/sda -a -b /dev/sdb ] && break; sleep 0.1; done"
        table = "0 $(blockdev --getsz /dev/sda) multipath 0 0 1 1 round-robin 0 2 1 8:0 100 8:16 100"
        return (f"{Scsi.attach(number)} && {log_in(3261)} && {paths} && "
                f'dmsetup create mpatha --uuid mpath-36001405corral --table "{table}" && dmsetup mknodes')


class Machines(unittest.TestCase):
    """One that has the disk, and two nodes with a volume on it."""

    disk_kind: Any = None
    tools: Any = None

    def setUp(self):
        kind = self.disk_kind
        kernel = Kernel(kind.suite)
        programs = [os.path.join(self.tools, name) for name in ("mount.corral", "mkfs.corral", "corral", "fsck.corral")]
        initramfs = make_root(kernel, MODULES + kind.modules, [*programs, *kind.programs], files=kind.files)
        folder = os.path.dirname(initramfs)
        self.addCleanup(shutil.rmtree, folder)
        images = [os.path.join(folder, f"disk-{number}") for number in range(kind.disks)]
        self.image = images[0]
        for image in images:
            with open(image, "wb") as file:
                file.truncate(kind.disk_bytes)
        port = 20000 + os.getpid() % 20000
        self.machine = lambda number: self.start(Machine(kernel, initramfs, number, port, images if number == 1 else ()))
        self.storage = self.machine(1)
        self.storage.run(kind.export)
        self.one, self.two = self.boot(2), self.boot(3)
        kind.prepare(self.one, self.two)

    def boot(self, number):
        kind, node = self.disk_kind, self.machine(number)
        node.run(kind.attach(number))
        if kind.disk:
            node.run(f"for try in $(seq 100); do [ -b {kind.disk} ] && break; sleep 0.1; done; [ -b {kind.disk} ]")
        return node

    def start(self, machine):
        self.addCleanup(machine.stop)
        return machine

    def mount(self, node, device=None, directory="/mnt", log="/tmp/log"):
        node.run(f"mount.corral -f {device or self.disk_kind.device} {directory} >>{log} 2>&1", background=True)
        self.wait(node, f"grep -q ' {directory} ' /proc/mounts")

    def wait(self, node, condition, seconds=RECOVERY_SECONDS):
        said = node.run(f"for try in $(seq {seconds * 5}); do {condition} && break; sleep 0.2; done 2>/dev/null; "
                        f"{condition} || cat /tmp/log")
        self.assertEqual(said, "", f"{condition}\n{said}")

    def end(self):
        self.one.run("umount /mnt && wait")
        if self.disk_kind.fsck_in_guest:
            device = self.disk_kind.device
            self.one.run(f"fsck.gfs2 -n {device} && fsck.corral -n {device}")
            return
        self.storage.stop()
        run("fsck.gfs2", "-n", self.image)
        run(os.path.join(self.tools, "fsck.corral"), "-n", self.image)


class Reservations(Machines):
    def keys(self, node):
        """The names of the nodes whose keys the disk has."""
        report = json.loads(node.run(f"corral fence status --json {self.disk_kind.device}"))
        return sorted(key["node"] for key in report["keys"])

    def resume(self, node):
        node.signal(signal.SIGCONT)

    def test_recovery(self):
        self.mount(self.one)
        self.mount(self.two)
        self.assertEqual(self.keys(self.one), ["machine-2", "machine-3"])
        self.two.run("echo synced >/mnt/synced && sync /mnt/synced")
        self.two.run("cat /dev/zero >/mnt/large 2>/tmp/writer; echo ended >>/tmp/writer", background=True)
        self.wait(self.two, "[ -s /mnt/large ]")

        self.two.signal(signal.SIGSTOP)
        # Waits for the recovery, as the other has it.
        self.assertEqual(self.one.run("cat /mnt/synced"), "synced")
        self.assertEqual(self.keys(self.one), ["machine-2"])
        self.one.run("dd if=/dev/urandom of=/mnt/large bs=1M count=32 conv=fsync 2>/dev/null")
        written = self.one.run("md5sum /mnt/large")

        self.resume(self.two)
        self.wait(self.two, f"{self.disk_kind.reinstate_paths}; grep -q 'rejoined the cluster' /tmp/log")
        self.wait(self.two, "grep -q ended /tmp/writer")
        self.assertIn("no longer a cluster member", self.two.run("cat /tmp/log"))
        self.assertIn("error", self.two.run("cat /tmp/writer"))
        self.assertEqual(self.two.run("md5sum /mnt/large"), written)
        self.assertEqual(self.keys(self.one), ["machine-2", "machine-3"])

        self.two.run("echo last >/mnt/last && sync /mnt/last")
        self.two.stop()
        self.assertEqual(self.one.run("cat /mnt/last"), "last")
        self.end()


    def test_alone(self):
        """What a lone node leaves at the disk is never in the way of its next life."""
        for leave in ("umount /mnt && wait", "killall -9 corral-restart mount.corral; wait; umount -l /mnt", "umount /mnt && wait"):
            self.mount(self.one)
            self.one.run("echo there >>/mnt/file && sync /mnt/file")
            self.one.run(leave)
        self.mount(self.one)
        self.assertEqual(self.one.run("cat /mnt/file"), "there\nthere\nthere")
        self.assertEqual(self.keys(self.one), ["machine-2"])
        self.end()


class ClosedSessions(Reservations):
    """The fenced host stays paused until the target has closed its sessions."""

    def resume(self, node):
        initiators = f"/sys/kernel/config/target/iscsi/{TARGET}/tpgt_*/dynamic_sessions"
        self.wait(self.storage, f"grep -q node-2 {initiators} && ! grep -q node-3 {initiators}")
        super().resume(node)


class MappingMachines(Machines):
    """Files as block devices of the hosts, on a LUN that both have."""
    disk_kind = MappedFiles

    def mount(self, node, *_):
        node.run(f"mount.corral -f -o map {self.disk_kind.device} /mnt >>/tmp/log 2>&1", background=True)
        self.wait(node, "grep -q ' /mnt ' /proc/mounts")

    def pattern(self, node, device, letter, megabytes=8):
        """Writes past all caches, and returns when it is on the disk."""
        node.run(f"tr '\\0' {letter} </dev/zero | dd of={device} bs=1M count={megabytes} iflag=fullblock oflag=direct "
                 "2>/dev/null")


class Maps(MappingMachines):
    def test_maps(self):
        one, two = self.one, self.two
        self.mount(one)
        self.mount(two)
        device = one.run("corral map --create 64M /mnt/disk")
        self.assertEqual(one.run(f"blockdev --getsize64 {device}"), str(64 << 20))
        self.pattern(one, device, "a")
        # No process reads, changes or moves it; the mount is in use.
        for node in (one, two):
            for refused in ("cat /mnt/disk", "truncate -s 1M /mnt/disk", "rm -f /mnt/disk", "mv /mnt/disk /mnt/other",
                            "echo >>/mnt/disk"):
                self.assertIn("busy", node.run(f"{refused} 2>&1 >/dev/null; true").lower(), refused)
        self.assertIn("busy", one.run("umount /mnt 2>&1; true").lower())

        # Both have it for a live migration, and see the same.
        self.assertIn("another node", two.run("corral map /mnt/disk 2>&1; true"))
        self.assertEqual(two.run("corral map --shared /mnt/disk"), device)
        self.assertEqual(two.run(f"dd if={device} bs=1M count=8 iflag=direct 2>/dev/null | tr -d a | wc -c"), "0")
        one.run("corral unmap /mnt/disk")
        self.assertIn(device, two.run("corral map --list"))
        two.run("corral map --grow 80M /mnt/disk")
        self.assertEqual(two.run(f"blockdev --getsize64 {device}"), str(80 << 20))

        # The one that has it stands still while it writes: the other one waits for the fence, and finds no byte later.
        two.run(f"while tr '\\0' b </dev/zero | dd of={device} bs=64k count=512 iflag=fullblock oflag=direct; do :; done "
                ">/tmp/writer 2>&1; echo ended >>/tmp/writer", background=True)
        two.run("killall -STOP mount.corral")
        self.wait(one, "{ corral map --list | grep -q /mnt/disk || corral map /mnt/disk >/tmp/device; }")
        self.assertEqual(one.run("cat /tmp/device"), device)
        self.pattern(one, device, "c", 80)
        self.wait(two, "grep -q ended /tmp/writer")
        two.run("killall -CONT mount.corral")
        self.wait(two, "grep -q 'rejoined the cluster' /tmp/log")
        self.assertEqual(one.run(f"dd if={device} bs=1M iflag=direct 2>/dev/null | tr -d c | wc -c"), "0")

        # Killed along with its guard: the disk keeps the device's writes away, and the next mount ends the device.
        one.run("killall -9 corral-guard; killall -9 corral-restart mount.corral; umount -l /mnt")
        self.assertEqual(two.run("cat /mnt/disk | tr -d c | wc -c"), "0")
        one.run(f"[ -b {device} ] && ! dd if=/dev/zero of={device} bs=4k count=1 oflag=direct 2>/dev/null")
        self.mount(one)
        one.run(f"[ ! -e {device} ]")
        # Killed alone: the guard ends the device.
        one.run("corral map /mnt/disk")
        one.run("for process in $(pidof mount.corral); do "
                "grep -q corral-restart /proc/$process/comm && kill -9 $process; done; true")
        self.wait(one, f"[ ! -e {device} ]")
        two.run("rm /mnt/disk")
        one.run("umount -l /mnt")
        two.run("umount /mnt && wait")
        self.storage.stop()
        run("fsck.gfs2", "-n", self.image)


class WaitingMaps(MappingMachines):
    """The cluster loses a node whose guests wait for its return. It does so by the network alone: the disk is there."""

    def cut(self, whether):
        self.two.run(f"ip route {'add' if whether else 'del'} blackhole {SUBNET}.2/32")

    def begin_to_write(self, device):
        """Block after block, each of which has its number, until one fails; then /tmp/failed is there."""
        self.two.run("rm -f /tmp/failed /tmp/next; touch /tmp/next")
        self.two.run("number=0; while printf '%-4096d' $number | dd of=" + device + " bs=4k seek=$((number % 4096)) count=1 "
                     "iflag=fullblock oflag=direct conv=notrunc 2>/dev/null; do number=$((number + 1)); "
                     "echo $number >/tmp/next; done; touch /tmp/failed", background=True)
        self.wait(self.two, "[ $(cat /tmp/next) -gt 5 ]")

    def test_loss(self):
        one, two = self.one, self.two
        self.mount(one)
        self.mount(two)
        device = two.run("corral map --create 16M --on-loss wait /mnt/disk")

        # No other node has the file meanwhile: the writer goes on as if nothing had been.
        self.begin_to_write(device)
        self.cut(True)
        self.wait(two, "corral map --list | grep -q waits")
        self.wait(two, "grep -q 'rejoining the cluster' /tmp/log")
        before = two.run("cat /tmp/next")
        one.run("touch /mnt/other")  # when the node is fenced and its journal replayed
        self.assertEqual(two.run("sleep 1; cat /tmp/next"), before)
        self.cut(False)
        self.wait(two, "grep -q 'has resumed' /tmp/log")
        self.wait(two, f"[ $(cat /tmp/next) -gt $(({before} + 5)) ]")
        two.run("[ ! -e /tmp/failed ]")
        waited = two.run(f"dd if={device} bs=4k skip=$(({before} % 4096)) count=1 iflag=direct 2>/dev/null")
        self.assertEqual(waited.strip(), before)
        self.assertIn("another node", one.run("corral map /mnt/disk 2>&1; true"))

        # The other node uses the file: the writer gets an error, and not a byte of it arrives.
        two.run(">/tmp/log")
        self.cut(True)
        self.wait(two, "grep -q 'rejoining the cluster' /tmp/log")
        two.run("[ ! -e /tmp/failed ]")
        self.assertEqual(one.run("corral map /mnt/disk"), device)
        self.pattern(one, device, "c", 16)
        self.cut(False)
        self.wait(two, "[ -e /tmp/failed ]")
        self.assertIn("cannot resume", two.run("cat /tmp/log"))
        self.assertEqual(one.run(f"dd if={device} bs=1M iflag=direct 2>/dev/null | tr -d c | wc -c"), "0")
        one.run("corral unmap /mnt/disk")

        # An administrator does not want to wait any longer.
        two.run(">/tmp/log; corral map --on-loss wait /mnt/disk")
        self.begin_to_write(device)
        self.cut(True)
        self.wait(two, "grep -q 'rejoining the cluster' /tmp/log")
        two.run(f"corral unmap {device}")
        self.wait(two, "[ -e /tmp/failed ]")
        self.cut(False)
        self.wait(two, "grep -q 'rejoined the cluster' /tmp/log")
        two.run("umount /mnt && wait")
        self.end()


class VerifiedMaps(MappingMachines):
    """fio writes to a mapped file and verifies it, while things happen around it."""

    def setUp(self):
        super().setUp()
        # Leaves room to grow into.
        self.one.run(f"mkfs.corral -q -O -t test:machines -j 2 -J 8 {self.disk_kind.device} {(2 << 30) // 4096}")
        self.one.run(f"corral config set {self.disk_kind.device} failure-timeout {FAILURE_TIMEOUT_SECONDS}s")
        self.mount(self.one)
        self.mount(self.two)
        self.device = self.two.run("corral map --create 16M /mnt/disk")

    def fio(self, mark):
        """Each block has the mark and its own offset."""
        return (f"fio --name=verify --filename={self.device} --size=4M --rw=randwrite --bs=16k --direct=1 --ioengine=libaio "
                f"--iodepth=8 --rate_iops=200 --verify=pattern --verify_pattern={mark}%o --verify_fatal=1 >/tmp/fio 2>&1")

    def begin_to_verify(self):
        """Round after round, until one fails or /tmp/enough is there; then /tmp/ended is there."""
        self.two.run(f"round=16; while [ ! -e /tmp/enough ] && {self.fio('$(printf %#x $round)')}; do round=$((round + 1)); "
                     "touch /tmp/verified; done; touch /tmp/ended", background=True)
        self.wait(self.two, "[ -e /tmp/verified ]")

    def test_paused_host(self):
        one, two = self.one, self.two
        self.begin_to_verify()
        two.run("until awk '$2 > 0 { writes = 1 } END { exit !writes }' /sys/block/dm-*/inflight; do :; done")
        two.signal(signal.SIGSTOP)
        self.assertEqual(one.run("corral map /mnt/disk"), self.device)
        one.run(self.fio("0xcccc"))
        two.signal(signal.SIGCONT)
        self.wait(two, "[ -e /tmp/ended ]")
        self.wait(two, "grep -q 'rejoined the cluster' /tmp/log")
        one.run(self.fio("0xcccc") + " --verify_only")
        one.run("corral unmap /mnt/disk")
        two.run("umount /mnt && wait")
        self.end()

    def test_operations_beside(self):
        one, two = self.one, self.two
        refused = ("mv /mnt/disk /mnt/other", "touch /mnt/new && mv -f /mnt/new /mnt/disk", "rm -f /mnt/disk",
                   "truncate -s 1M /mnt/disk", "fallocate -l 32M /mnt/disk", "chown 7 /mnt/disk", "ln /mnt/disk /mnt/link",
                   "corral map --grow 32M /mnt/disk", f"fsck.corral -y {self.disk_kind.device}")
        allowed = ("corral freeze /mnt && corral thaw /mnt", "corral quota set --limit 1G /mnt user 0",
                   "corral quota report /mnt", "fallocate -l 4M /mnt/beside && rm /mnt/beside", "fstrim /mnt",
                   "corral map --shared /mnt/disk && corral unmap /mnt/disk")
        commands = [*refused, *allowed] * 2 + ["corral grow /mnt"]
        seed = int(os.environ.get("CORRAL_SEED", random.randrange(1 << 32)))
        print(f"CORRAL_SEED={seed}", flush=True)
        random.Random(seed).shuffle(commands)
        self.begin_to_verify()
        for command in commands:
            with self.subTest(command):
                if command in refused:
                    self.assertRegex(one.run(f"! {{ {command}; }} 2>&1"), "busy|not mapped on this host|in use|mounted")
                else:
                    one.run(command)
        two.run("corral map --grow 32M /mnt/disk && rm /tmp/verified")
        self.wait(two, "[ -e /tmp/verified ]")
        two.run("touch /tmp/enough")
        self.wait(two, "[ -e /tmp/ended ]")
        self.assertIn("err= 0", two.run("cat /tmp/fio"))
        [listed] = json.loads(two.run("corral map --list --json"))["maps"]
        self.assertEqual((listed["file"], listed["device"], listed["size_bytes"]), ("/mnt/disk", self.device, 32 << 20))

        # Discards reach the LUN, whose file gets holes.
        before = os.stat(self.image).st_blocks
        two.run(f"blkdiscard {self.device}")
        self.assertGreater((before - os.stat(self.image).st_blocks) * 512, 3 << 20)
        two.run("corral unmap /mnt/disk && umount /mnt && wait")
        self.end()


class TwoVolumes(Machines):
    """One over two disks, and one beside it: a host that is fenced for one is fenced for both."""
    disk_kind = LogicalVolumes

    def rejoined(self, times):
        for log in ("/tmp/log", "/tmp/second"):
            self.wait(self.two, f"[ $(grep -c 'rejoined the cluster' {log}) -ge {times} ]")

    def test_volumes(self):
        kind = self.disk_kind
        for node in (self.one, self.two):
            node.run("mkdir /second")
            self.mount(node)
            self.mount(node, kind.second, "/second", "/tmp/second")
        self.two.run("echo synced | tee /mnt/synced >/second/synced && sync /mnt/synced /second/synced")

        self.two.signal(signal.SIGSTOP)
        self.assertEqual(self.one.run("cat /mnt/synced /second/synced"), "synced\nsynced")
        self.two.signal(signal.SIGCONT)
        self.rejoined(1)
        self.two.run("echo back | tee /mnt/back >/second/back && sync /mnt/back /second/back")
        self.assertEqual(self.one.run("cat /mnt/back /second/back"), "back\nback")

        # One host loses one of the disks, and makes way.
        self.two.run("echo offline >/sys/block/sda/device/state")
        self.wait(self.two, "grep -c 'no longer a cluster member' /tmp/second | grep -q 2")
        self.assertEqual(self.one.run("echo alone >/second/alone && sync /second/alone && cat /second/synced"), "synced")
        self.two.run("echo running >/sys/block/sda/device/state")
        self.rejoined(2)
        self.assertEqual(self.two.run("cat /second/alone"), "alone")

        # What one node adds all can use.
        self.one.run("lvextend -L +304M my-vg1/my-store2")
        self.two.run("lvchange --refresh my-vg1/my-store2")
        self.one.run("corral grow /second")
        self.two.run("fallocate -l 400M /second/large && echo end >>/second/large && sync /second/large")
        self.assertEqual(self.one.run("tail -c 4 /second/large"), "end")

        for node in (self.two, self.one):
            node.run("umount /mnt && umount /second && wait")
        for device in (kind.device, kind.second):
            self.one.run(f"fsck.gfs2 -n {device} && fsck.corral -n {device}")
        self.one.run(f"corral release {kind.device} && fsck.gfs2 -n {kind.device}")


class MovableVolume(OneLogicalVolume, Scsi):
    modules = (*Scsi.modules, "dm_mod", "dm_mirror")
    programs = (*Scsi.programs, "/usr/sbin/lvm", "/usr/sbin/dmsetup")
    device = OneLogicalVolume.device
    disk_bytes = 256 << 20


class Moves(Machines):
    """Only two extents move, so both hosts still see one cluster area."""
    disk_kind = MovableVolume

    def refusal(self, node):
        return node.run(f"! mount.corral {self.disk_kind.device} /mnt 2>&1")

    def test_pvmove(self):
        one, two, device = self.one, self.two, self.disk_kind.device
        self.mount(two)
        two.run("echo first >/mnt/file && umount /mnt && wait")
        two.run("lvm pvmove --alloc anywhere -i 1 /dev/sda:24-25 /dev/sda:58-59")
        self.assertIn("lvchange --refresh", self.refusal(one))
        one.run("lvchange --refresh my-vg1/my-store1")
        self.mount(one)
        self.mount(two)
        self.assertEqual(one.run("cat /mnt/file"), "first")

        # The fence may interrupt pvmove.
        one.run("timeout 60 lvm pvmove --alloc anywhere -i 1 /dev/sda:30-31 /dev/sda:60-61; true")
        self.wait(one, "grep -q 'table was changed' /tmp/log")
        self.wait(two, "grep -q 'recovered node' /tmp/log")
        two.run("echo second >>/mnt/file && umount /mnt && wait")
        self.assertIn("stays bound", two.run("cat /tmp/log"))
        self.wait(one, "grep -q 'other extents than its nodes last wrote to' /tmp/log", 120)
        self.assertNotIn("rejoined", one.run("cat /tmp/log"))
        one.stop()

        # The old extents still serve. The new ones do only after an administrator has accepted them.
        self.mount(two)
        self.assertEqual(two.run("cat /mnt/file"), "first\nsecond")
        two.run("umount /mnt && wait")
        # An interrupted move can continue only on a host that has loaded its mirror.
        two.run("lvchange --refresh my-vg1/my-store1 && lvm pvmove -i 1 && lvchange --refresh my-vg1/my-store1")
        self.assertNotIn("pvmove", two.run("lvm lvs -a -o lv_name"))
        self.assertIn("other extents than its nodes last wrote to", self.refusal(two))
        two.run(f"corral tune --accept-mapping {device}")
        self.mount(two)
        two.run("umount /mnt && wait")


class Qualification(Machines):
    name = ""

    def test_qualify(self):
        command = f"corral qualify --wait 2min --load 5s --report /tmp/report {self.disk_kind.disk} >/tmp/log 2>&1"
        self.two.run(command, background=True)
        print(self.one.run(f"{command}; cat /tmp/log"))
        self.two.run("wait")
        for node in (self.two, self.one):
            report = json.loads(node.run("cat /tmp/report"))
            # No multipathd has shortened the sessions' timeouts.
            expected = {"timeouts"} if self.name == "qualify-multipath" else set()
            self.assertIn(report["verdict"], ("safe", "safe with warnings"), node.run("cat /tmp/log"))
            self.assertEqual({check["check"] for check in report["checks"] if check["result"] == "warning"}, expected)
        if folder := os.environ.get("CORRAL_REPORTS"):
            with open(os.path.join(folder, f"{self.name}.json"), "w", encoding="ascii") as file:
                json.dump(report, file, indent=2)
        self.assertEqual(self.one.run(f"head -c 33554432 {self.disk_kind.disk} | tr -d '\\0' | wc -c"), "0")


def unformatted(kind):
    return type(kind.__name__, (kind,), {"prepare": classmethod(lambda *_: None)})


class Ports(Machines):
    disk_kind = ScsiPorts

    def test_other_port(self):
        self.mount(self.one)
        self.mount(self.two)
        self.two.run("exec 5>/mnt/open; echo before >&5; sync /mnt/open")
        self.storage.run(self.disk_kind.fail_over)
        self.two.run("echo after >&5 && sync /mnt/open")
        self.assertEqual(self.one.run("cat /mnt/open"), "before\nafter")
        self.assertNotIn("a different disk", self.two.run("cat /tmp/log"))
        self.two.run("exec 5>&-; umount /mnt && wait")
        self.end()


class Watchdog(Machines):
    disk_kind = ScsiWithoutReservations

    def test_reset(self):
        device = self.disk_kind.device
        self.assertIn("no persistent reservations", self.one.run(f"corral doctor {device}; true"))
        self.one.run(f"corral config set {device} fence watchdog")
        self.mount(self.one)
        self.mount(self.two)
        self.two.run("echo synced >/mnt/synced && sync /mnt/synced")
        self.two.run("killall -STOP mount.corral")
        self.assertEqual(self.one.run("cat /mnt/synced"), "synced")
        self.assertIsNotNone(self.two.process.poll(), "who stood still was not reset before his file was read")
        self.end()


def main(kind, folder, *names):
    Machines.tools = folder
    Reservations.disk_kind = {"nvme": Nvme, "lvm-nvme": LogicalVolumeOnNvme,
                              "lvm-multipath": LogicalVolumeOnMultipath}.get(kind, Scsi)
    Qualification.name = kind
    Qualification.disk_kind = unformatted({"qualify-nvme": Nvme, "qualify-multipath": LogicalVolumeOnMultipath}.get(kind, Scsi))
    tests = {"pvmove": ["Moves"], "qualify": ["Qualification"], "qualify-nvme": ["Qualification"],
             "qualify-multipath": ["Qualification"], "watchdog": ["Watchdog"], "ports": ["Ports"], "lvm": ["TwoVolumes"],
             "lvm-multipath": ["Reservations", "ClosedSessions.test_recovery"],
             "map": ["Maps", "WaitingMaps", "VerifiedMaps"]}.get(kind, ["Reservations"])
    unittest.main(argv=[sys.argv[0], *(names or tests)], verbosity=2)


if __name__ == "__main__":
    main(*sys.argv[1:])
