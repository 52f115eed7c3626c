#!/usr/bin/env python3
"""NFS-Ganesha on three nodes, set up by docs/integrations/nfs.md, with libnfs and the kernel's client.

The page's device is replaced by an iSCSI LUN. Three more exports, with the settings of the page's, are on a block
device, on an image file and on ext4."""

import os
import re
import shutil
import subprocess
import time

import lab
import pages
from iscsi import TARGET, Target
from support import wait_until

HEADS = [f"{lab.SUBNET}.11{number}" for number in (1, 2, 3)]
VOLUMES = ("/mydata", "/myblock", "/myimage")
EXPORTS = (*VOLUMES, "/ext4")
GRACE_SECONDS = 120


class Nfs(lab.Lab):
    url: str
    guest: lab.Guest

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        target = Target(cls.make_volume("mydata"), f"{lab.SUBNET}.1")
        cls.addClassCleanup(target.stop)
        cls.url = f"iscsi://{target.address}:{target.port}/{TARGET}/1?initiator=iqn.2026-11.corral.test:"
        cls.make_block_volume("myblock")
        cls.make_volume("myimage")
        for node in cls.nodes:
            for device, directory in (("/dev/mapper/myblock", "/myblock"), ("/lab/myimage.img", "/myimage")):
                node.shell(f"mkdir {directory}; mount.corral -o dirsync {device} {directory}")
        cls.nodes[0].run("install", "-d", "-m", "1777", *(f"{export}/nfs" for export in EXPORTS[1:]))
        cls.follow("nfs.md", cls.adapt)
        shutil.copy(os.path.join(lab.HERE, "libnfs_client.py"), cls.folder)
        cls.guest = cls.boot_guest("nfsv4")

    @classmethod
    def adapt(cls, node, step):
        if step.path == "/etc/fstab":
            return step.text.replace("/dev/mapper/mydata", cls.url + node.name)
        if step.path == "/etc/ganesha/head.conf":
            export = step.text[step.text.index("EXPORT {"):]
            return step.text + "".join(export.replace("/mydata", path).replace("Export_Id = 1", f"Export_Id = {number}")
                                       for number, path in enumerate(EXPORTS[1:], 2))
        if step.path == "/etc/systemd/system/nfs-head@.service":
            remount = "ExecStartPre=-mount -o remount /mydata\n"
            return step.text.replace(remount, "".join(remount.replace("/mydata", volume) for volume in VOLUMES))
        return step.text

    def setUp(self):
        self.libnfs = subprocess.Popen(self.client.enter("python3", "/lab/libnfs_client.py"), stdin=subprocess.PIPE,
                                       stdout=subprocess.PIPE, text=True)
        self.addCleanup(self.libnfs.communicate, timeout=60)
        self.wait_for_heads()

    def ask(self, *words):
        assert self.libnfs.stdin is not None and self.libnfs.stdout is not None
        print(*words, file=self.libnfs.stdin, flush=True)
        return self.libnfs.stdout.readline().strip()

    def open(self, name, head, export, path):
        handle = self.ask("open", name, head, export, path)
        self.assertRegex(handle, "^[0-9a-f]{40,}$")
        return handle

    def wait_for_heads(self):
        """Until all heads open files: they run, and their grace periods are over."""
        self.nodes[2].shell("test -e /mydata/nfs/probe || echo probe >/mydata/nfs/probe")

        def serves(head):
            time.sleep(1)
            return self.client.succeeds("timeout", "10", "nfs-cat", f"nfs://{head}/mydata/probe?version=4")
        for head in HEADS * 2:
            wait_until(lambda: serves(head), f"{head} serves", GRACE_SECONDS)

    def put_heads_home(self):
        for number, (head, node) in enumerate(zip(HEADS, self.nodes), 1):
            if self.holder_of(head) is not node:
                node.run("corral", "service", "move", "--mount", "/mydata", f"nfs{number}", node.name)
                wait_until(lambda: node.has_address(head), f"{head} moves to {node.name}", 60)
        self.wait_for_heads()

    def mount(self, head, export):
        """In the guest, by the page's command. busybox leaves the addresses to its caller."""
        directory = f"/mnt/{head}{export}"
        command = re.findall(r"^ {4}(mount .*)", pages.section("nfs.md", "Clients"), re.MULTILINE)[0]
        addresses = f"-o addr={head},clientaddr={lab.SUBNET}.50"
        command = command.replace(f"{HEADS[0]}:/mydata /mnt", f"{addresses} {head}:{export}")
        self.guest.run(f"mkdir -p {directory} && {command} {directory}")
        self.addCleanup(self.guest.run, f"umount -l {directory}")
        return directory

    def handles(self):
        """Per volume, the handles of one file that the heads give out."""
        found = {volume: {self.open(volume + head, head, volume, "/handle") for head in HEADS} for volume in VOLUMES}
        self.assertEqual([len(handles) for handles in found.values()], [1, 1, 1], found)
        return found

    def test_1_heads_see_each_others_changes_and_locks(self):
        self.put_heads_home()
        for export in EXPORTS:
            with self.subTest(export):
                self.open("a", HEADS[0], export, "/shared")
                self.open("b", HEADS[1], export, "/shared")
                for size in (3, 6):
                    self.assertEqual(self.ask("write", "a", "abc"), "done")
                    self.assertEqual(self.ask("size", "b"), str(size))
                self.assertNotIn("local", self.ask("list", "b").split())
                self.nodes[2].run("touch", f"{export}/nfs/local")
                self.assertIn("local", self.ask("list", "b").split())
                with self.nodes[2].locking(f"{export}/nfs/shared"):
                    self.open("c", HEADS[0], export, "/shared")
                    self.assertIn("DENIED", self.ask("lock", "c"))
                self.assertEqual(self.ask("lock", "a"), "done")
                self.assertIn("DENIED", self.ask("lock", "b"))
                self.assertFalse(self.nodes[2].can_lock(f"{export}/nfs/shared"))
                self.assertEqual(self.ask("unlock", "a"), "done")
                self.assertTrue(self.nodes[2].can_lock(f"{export}/nfs/shared"))

    def test_2_handles_are_equal_on_all_heads_and_after_a_rejoin(self):
        self.put_heads_home()
        before = self.handles()
        self.assertEqual(len(set.union(*before.values())), len(VOLUMES))
        # The head has the files open. It stops with the volume that holds the services, so that one comes last.
        self.rejoin(self.nodes[1], *reversed(VOLUMES))
        self.put_heads_home()
        self.assertEqual(self.handles(), before)

    def copy_while(self, failure, name, exports):
        """A client of the first head copies under a lock. A client of the second asks for that lock all the time."""
        copies = {export: lab.Copy(self.guest, f"{self.mount(HEADS[0], export)}/{name}") for export in exports}
        for copy in copies.values():
            copy.wait_for("halfway")
        signs = copies["/mydata"].signs
        rival = (f"exec 9>>{self.mount(HEADS[1], '/mydata')}/{name}; touch opened; "
                 "until /bin/flock -n 9; do sleep 0.1; done")
        self.guest.run(f"cd {signs}; sh -e -c '{rival}; touch rival-locked'", background=True)
        copies["/mydata"].wait_for("opened")
        for copy in copies.values():
            copy.tell("continue")
        began = time.monotonic()
        failure()
        for copy in copies.values():
            copy.tell("finish")
        for export, copy in copies.items():
            copy.wait_for("copied")
            print(f"\nthe copy to {export} ended {time.monotonic() - began:.0f} s after the {name}", flush=True)
        self.wait_for_heads()
        self.assertFalse(copies["/mydata"].has("rival-locked"), "the rival has taken the lock")
        for export, copy in copies.items():
            path = f"{export}/nfs/{name}"
            self.assertEqual(self.nodes[2].run("md5sum", path).stdout.split()[0], copy.digest)
            self.assertFalse(self.nodes[2].can_lock(path), f"the lock on {path} was not reclaimed")
            copy.tell("release")
        copies["/mydata"].wait_for("rival-locked")

    def test_3_a_head_moves_during_a_locked_copy(self):
        self.put_heads_home()
        move = "corral service move --mount /mydata nfs1 my-vm3"
        self.copy_while(lambda: self.nodes[0].shell(move), "move", ["/mydata"])
        self.assertIs(self.holder_of(HEADS[0]), self.nodes[2])

    def test_4_a_node_dies_during_a_locked_copy(self):
        self.put_heads_home()
        self.copy_while(self.nodes[0].kill, "death", ["/mydata", "/ext4"])


if __name__ == "__main__":
    lab.main()
