#!/usr/bin/env python3
"""handovers.py DIRECTORY [TEST...]: tests `corral upgrade` and a crash on the kernel's own disks, in the
guests of cluster.py. DIRECTORY holds the binaries. Exits with status 77 and a reason if the test cannot run."""

import json
import sys
import unittest
from typing import Any

from cluster import Machines, Nvme, Scsi, ScsiWithoutReservations
from maps import Mapping, TwoPaths


class ScsiOnOldKernel(Scsi):
    """Linux 5.10 cannot send requests again."""
    suite = "bullseye"
    modules = (*Scsi.modules, "dm_mod", "loop")


class NvmeWithMaps(Nvme):
    modules = (*Nvme.modules, "dm_mod", "loop")


class OldKernel(Mapping):
    disk_kind: Any = ScsiOnOldKernel

    def crash(self, node):
        server = json.loads(node.run("corral status --local --json /mnt"))["mount"]["pid"]
        node.run(f": >/tmp/log; kill -9 {server}")
        self.wait(node, "grep -q 'rejoined the cluster' /tmp/log")

    def test_upgrade_and_crash(self):
        one, two = self.one, self.two
        for node in (one, two):
            self.mount(node, f"-o onloss=wait {self.disk_kind.device}")
            self.wait(node, "corral status --local /mnt >/dev/null")
        device = two.run("corral map --create 4M --on-loss wait /mnt/disk")
        two.run("mkdir /mnt/directory /bound && mount --bind /mnt/directory /bound && echo old >/bound/read && "
                f"exec 3</bound/read 4>/bound/written 5<{device}")
        two.run("while [ ! -e /tmp/stop ]; do echo >>/mnt/busy || touch /tmp/failed; done 2>/dev/null", background=True)
        for node in (two, one, two):
            node.run("corral upgrade /mnt")
            written = self.fill(two, device)
        two.run("[ ! -e /tmp/failed ] && echo synced >&4 && sync /bound/written && ! grep recovered /tmp/log")
        self.assertEqual(self.digest(two, device), written)

        self.crash(two)
        one.run("echo new >/mnt/directory/read")
        self.assertEqual(two.run("cat <&3; cat /bound/written"), "new\nsynced")
        two.run("! echo lost >&4")
        self.assertEqual(self.digest(two, device), written)
        self.wait(two, "grep -q 'has resumed' /tmp/log")
        written = self.fill(two, device)
        two.run("corral upgrade /mnt && touch /tmp/stop && exec 3<&- 4>&- 5<&- && corral unmap /mnt/disk")
        self.assertEqual(self.digest(one, "/mnt/disk"), written)
        two.run("umount /bound && umount /mnt && wait")
        self.end()


class OnNvme(OldKernel):
    disk_kind = NvmeWithMaps


class OnMultipath(OldKernel):
    disk_kind = TwoPaths


class WithWatchdog(Machines):
    disk_kind = ScsiWithoutReservations

    def test_the_watchdog_stays_armed(self):
        one, two = self.one, self.two
        one.run(f"corral config set {self.disk_kind.device} fence watchdog")
        for node in (one, two):
            self.mount(node)
            self.wait(node, "corral status --local /mnt >/dev/null")
        two.run("corral upgrade /mnt && sleep $(($(cat /sys/class/watchdog/watchdog0/timeout) + 2))")
        two.run("echo synced >/mnt/synced && sync /mnt/synced && killall -STOP mount.corral")
        self.assertEqual(one.run("cat /mnt/synced"), "synced")
        self.assertIsNotNone(two.process.poll(), "the stopped node was not reset before its file was read")
        self.end()


if __name__ == "__main__":
    Machines.tools = sys.argv[1]
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]], verbosity=2)
