#!/usr/bin/env python3
"""Runs a libvirt guest on two hosts that mount one LUN, set up as in docs/integrations/virtual-machines.md. The guest
is emulated, and continuously writes and verifies its disk (guest-init). CORRAL_TOOLS is the directory of the binaries.

    test/e2e/own_mounts.py test/guests/guests.py [Debian12 | Debian13 | LostHost]"""

import os
import re
import shutil
import sys
import time
import unittest

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[1:1] = [os.path.join(HERE, "../e2e"), os.path.join(HERE, "../kernel")]
sys.dont_write_bytecode = True

import support
from cluster import RECOVERY_SECONDS, Network
from iscsi import TARGET, Target
from libvirt_hosts import Host
from machines import Kernel, make_root
from support import run, tool, wait_until

FAILURE_TIMEOUT_SECONDS = 5
GUEST_SECONDS = 120
MIGRATIONS = 4
RECORDS_BETWEEN = 10
ONLY_LEAKS = 3  # exit status of qemu-img check
IMAGE = "/mydata/vm/web.qcow2"
CONSOLE = "/var/log/libvirt/qemu/web-console"
MOUNT_LOG = "/var/log/corral"

DOMAIN = f"""<domain type='qemu'>
  <name>web</name>
  <uuid>00000000-0000-4000-8000-000000000001</uuid>
  <memory unit='MiB'>192</memory>
  <vcpu>1</vcpu>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>/boot/guest-kernel</kernel>
    <initrd>/boot/guest-root</initrd>
    <cmdline>console=ttyS0 quiet no_timer_check</cmdline>
  </os>
  <features><acpi/></features>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2' cache='none'/>
      <source file='{IMAGE}'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <serial type='file'><source path='{CONSOLE}' append='on'/></serial>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
"""


class TwoHosts(unittest.TestCase):
    """Both hosts have the pool and the guest's definition. The guest is not running yet."""

    release = "bookworm"
    settings = "dynamic_ownership = 0\n"  # of qemu.conf
    migration_options = ("--unsafe",)
    mount_options = "rw"

    def setUp(self):
        kernel = Kernel("bookworm")
        with open(os.path.join(HERE, "guest-init")) as init:
            initramfs = make_root(kernel, ("virtio_pci", "virtio_blk"), (), init.read())
        directory = os.path.dirname(initramfs)
        self.addCleanup(shutil.rmtree, directory)
        network = Network(2)
        self.addCleanup(network.end)
        self.make_lun(os.path.join(directory, "lun"), f"{network.subnet}.1")
        key = os.path.join(directory, "key")
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        self.hosts = []
        for number in (1, 2):
            host = Host(self.release, network, number, directory)
            self.addCleanup(host.remove)
            self.hosts.append(host)
            host.install(key)
            shutil.copy(kernel.image, host.inside("/boot/guest-kernel"))
            shutil.copy(initramfs, host.inside("/boot/guest-root"))
            # Without max_core libvirt raises a limit, which containers may forbid.
            host.write("/etc/libvirt/qemu.conf", self.settings + "max_core = 0\n")
            # libvirtd ignores a directory in shared_filesystems that does not exist when it starts.
            os.mkdir(host.inside("/mydata"))
            host.start()
            self.mount(host)
            host.virsh("pool-define-as", "corral", "dir", "--target", "/mydata/vm")
            host.virsh("pool-start", "corral", "--build")
            host.virsh("pool-autostart", "corral")
            host.virsh("define", "/proc/self/fd/0", input=DOMAIN)
        self.make_image(*self.hosts)

    def make_lun(self, path, address):
        with open(path, "wb") as file:
            file.truncate(2 << 30)
        run(tool("mkfs.corral"), "-q", "-t", "test:guests", "-j", "2", "-J", "8", path)
        run(tool("corral"), "config", "set", path, "failure-timeout", f"{FAILURE_TIMEOUT_SECONDS}s")
        self.target = Target(path, address)
        self.addCleanup(self.target.stop)

    def make_image(self, one, two):
        one.virsh("vol-create-as", "corral", "web.qcow2", "1G", "--format", "qcow2")
        if "dynamic_ownership = 0" in self.settings:
            one.run("chown", "libvirt-qemu:", IMAGE)
        two.virsh("pool-refresh", "corral")
        self.assertIn(IMAGE, two.virsh("vol-list", "corral").stdout)

    def mount(self, host):
        url = f"iscsi://{self.target.address}:{self.target.port}/{TARGET}/1?initiator=iqn.2026-11.corral.test:{host.name}"
        host.run("sh", "-c", f"mount.corral -f -o {self.mount_options} '{url}' /mydata "
                             f">>{MOUNT_LOG} 2>&1 </dev/null & echo $! >/run/mount.pid")
        self.wait(lambda: host.run("mountpoint", "/mydata", check=False).returncode == 0, f"{host.name} mounts")

    def signal_mount(self, host, name):
        host.run("sh", "-c", f"kill -{name} $(cat /run/mount.pid)")

    def wait(self, condition, what, seconds=RECOVERY_SECONDS):
        """On failure, shows the last output of the mounts and the guest."""
        try:
            wait_until(condition, what, seconds)
        except AssertionError as failure:
            for host in self.hosts:
                for log in (MOUNT_LOG, CONSOLE):
                    failure.add_note(f"{host.name}, {log}:\n" + "\n".join(host.read(log).splitlines()[-15:]))
            raise

    def numbers(self, host, word):
        """The numbers that the guest has printed after the word on this host. The guest must not have seen an error."""
        said = host.read(CONSOLE)
        self.assertEqual(re.findall(r".*(?:FAILED|I/O error).*", said), [])
        return [int(number) for number in re.findall(rf"{word} (\d+)\.", said)]

    def goes_on(self, host):
        enough = len(self.numbers(host, "wrote")) + RECORDS_BETWEEN
        self.wait(lambda: len(self.numbers(host, "wrote")) >= enough, f"the guest writes on {host.name}", GUEST_SECONDS)

    def start_guest(self, host):
        """The guest must find every record that was acknowledged as durable."""
        safe = max((number for other in self.hosts for number in self.numbers(other, "wrote")), default=0)
        began = time.monotonic()
        host.virsh("start", "web")
        print(f"started on {host.name} in {time.monotonic() - began:.1f} s, with {safe} records", flush=True)
        self.goes_on(host)
        self.assertGreaterEqual(self.numbers(host, "found")[-1], safe)

    def stop_guest(self, host):
        host.virsh("suspend", "web")  # qemu finishes its writes
        host.virsh("destroy", "web")

    def start_is_refused(self, host):
        self.assertRegex(host.virsh("start", "web", check=False).stderr, r'Failed to get .*"write" lock')

    def migrate(self, source, destination):
        source.virsh("migrate", "--live", *self.migration_options, "web", f"qemu+ssh://{destination.name}/system")
        downtime = re.search(r"Total downtime: *(\d+)", source.virsh("domjobinfo", "--completed", "web").stdout)[1]
        print(f"moved to {destination.name}, {downtime} ms of downtime", flush=True)
        self.goes_on(destination)

    def end(self, host):
        """Final check, with the guest running on `host`. The guest verifies all its records again, and the image and
        the volume must be clean."""
        self.stop_guest(host)
        self.start_guest(host)
        self.stop_guest(host)
        for each in self.hosts:
            each.run("qemu-img", "check", IMAGE)
            each.run("umount", "/mydata")
        run("fsck.gfs2", "-n", self.target.image)


class Debian12(TwoHosts):
    """libvirt 9, which cannot be told that the mount is shared."""

    def test_migration(self):
        here, there = self.hosts
        self.start_guest(here)
        for _ in range(MIGRATIONS):
            self.start_is_refused(there)
            self.migrate(here, there)
            here, there = there, here
        self.end(here)

    def test_death_of_host(self):
        one, two = self.hosts
        self.start_guest(one)
        # The other host gets no sign of the failure, not even a connection reset.
        run("ip", "link", "set", one.network.wire(one.number), "down")
        one.kill()
        self.start_guest(two)
        run("ip", "link", "set", one.network.wire(one.number), "up")
        one.start()
        self.mount(one)
        self.start_is_refused(one)
        self.migrate(two, one)
        # A qemu that dies in the middle of an allocation leaks clusters, on any filesystem.
        self.stop_guest(one)
        self.assertIn(one.run("qemu-img", "check", IMAGE, check=False).returncode, (0, ONLY_LEAKS))
        one.run("qemu-img", "check", "-r", "leaks", IMAGE)
        self.start_guest(two)
        self.end(two)


class Debian13(Debian12):
    """libvirt 11, whose shared_filesystems setting declares the mount as shared."""

    release = "trixie"
    settings = 'shared_filesystems = [ "/mydata" ]\n'
    migration_options = ()


class LostHost(TwoHosts):
    """The mount process is paused until its node is fenced and recovered. The guest's I/O only blocks."""

    mount_options = "onloss=wait"

    def test_guest_survives(self):
        one, two = self.hosts
        self.start_guest(one)
        for times in (1, 2):
            self.signal_mount(one, "STOP")
            self.wait(lambda: two.read(MOUNT_LOG).count("recovered node") >= times, "the other node recovers it")
            self.signal_mount(one, "CONT")
            self.wait(lambda: one.read(MOUNT_LOG).count("rejoined the cluster") >= times, "the node rejoins")
            self.goes_on(one)
        self.assertEqual(self.numbers(one, "found"), [0], "the guest has started anew")
        # qemu's file locks are in force again, and a migration can hand them over.
        self.start_is_refused(two)
        self.migrate(one, two)
        self.end(two)


if __name__ == "__main__":
    support.main()
