#!/usr/bin/env python3
"""Samba with CTDB on three nodes, set up by docs/integrations/samba.md, with smbtorture, smbclient and the kernel's
client.

One more share, with the settings of the page's first, is on ext4."""

import concurrent.futures
import contextlib
import itertools
import os
import re
import shutil
import socket
import subprocess
import threading
import time

import lab
from support import wait_until

ADDRESSES = [f"{lab.SUBNET}.10{number}" for number in (1, 2, 3)]
USER = "--user=alice%secret"
DIRECTORIES = {"projects": "/mydata/projects", "exchange": "/myother/exchange", "ext4": "/ext4/share"}
TORTURE = ("smb2.sharemode", "smb2.lock", "smb2.oplock", "smb2.lease", "smb2.rw", "smb2.read", "smb2.rename")
# Each of them opens one file through two connections.
MUST_PASS = ("sharemode-access", "access-sharemode", "overlap", "exclusive2", "batch1", "batch7", "levelii500",
             "break_twice")
SEND_BUFFER = 8 << 20
CIFS_MODULES = ("cifs", "nls_utf8", "hmac", "md5", "sha256", "sha512", "cmac", "aes", "ecb", "ctr", "ccm",
                "gcm", "ghash")


class Alternator:
    """A TCP proxy that gives each connection to the next node. smbtorture knows only one server, so this makes its
    tests with two connections run across nodes."""

    def __init__(self, addresses):
        self.addresses = itertools.cycle(addresses)
        self.listener = socket.create_server((f"{lab.SUBNET}.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with self.listener, contextlib.suppress(OSError):
            while True:
                ends = self.listener.accept()[0], socket.create_connection((next(self.addresses), 445))
                for source, sink in (ends, ends[::-1]):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.forward, args=(source, sink.dup()), daemon=True).start()

    @staticmethod
    def forward(source, sink):
        with source, sink, contextlib.suppress(OSError):
            try:
                while data := source.recv(1 << 16):
                    sink.sendall(data)
            finally:
                sink.shutdown(socket.SHUT_WR)

    def end(self):
        self.listener.shutdown(socket.SHUT_RDWR)


class Smb(lab.Lab):
    guest: lab.Guest
    transcripts: dict = {}

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for name in ("mydata", "myother"):
            cls.make_block_volume(name)
            # The first file has the same inode number on both volumes.
            cls.nodes[0].shell(f"mount.corral -o lockproto=lock_nolock /dev/mapper/{name} /mnt; "
                               "install -o 2000 /dev/null /mnt/twin; umount /mnt")
        cls.nodes[0].run("install", "-d", "-o", "2000", DIRECTORIES["ext4"])
        control = f"\n[ext4]\npath = {DIRECTORIES['ext4']}\nread only = no\n"
        cls.follow("samba.md", lambda node, step: step.text + (control if step.path == "/etc/samba/smb.conf" else ""))
        shutil.copy(os.path.join(lab.HERE, "smb_client.py"), cls.folder)
        cls.guest = cls.boot_guest(*CIFS_MODULES)
        # The client fails a call that finds its socket full for 15 s, or is reset meanwhile (smb_send_kvec() and
        # __smb_send_rqst() in Linux 6.1). No server can prevent that. Each copy has at most 1 MiB in flight.
        cls.guest.run(f"echo 4096 {SEND_BUFFER} {SEND_BUFFER} >/proc/sys/net/ipv4/tcp_wmem")

    def setUp(self):
        self.wait_until_healthy()

    def wait_until_healthy(self):
        def settled():
            time.sleep(1)
            return self.nodes[0].succeeds("ctdb", "nodestatus", "all") and all(
                sum(node.has_address(address) for address in ADDRESSES) == 1 for node in self.nodes)
        wait_until(settled, "each node is healthy and has one public address", 180)

    def smbclient(self, address, share, commands):
        return self.client.run("smbclient", USER, f"//{address}/{share}", "-c", commands).stdout

    def second_open(self, first, second):
        return self.client.run("python3", "/lab/smb_client.py", first, second).stdout.strip()

    def mount(self, address, share):
        directory = f"/mnt/{address}/{share}"
        self.guest.run(f"mkdir -p {directory} && mount -t cifs -o hard,username=alice,password=secret,ip={address} "
                       f"//{address}/{share} {directory}")
        self.addCleanup(self.guest.run, f"umount -l {directory}")
        return directory

    def check_share_modes(self):
        for share in DIRECTORIES:
            self.smbclient(ADDRESSES[0], share, "put /etc/hostname modes")
            for first, second in itertools.combinations(ADDRESSES, 2):
                self.assertEqual(self.second_open(f"//{first}/{share}/modes", f"//{second}/{share}/modes"),
                                 "sharing violation", (share, first, second))

    def test_1_share_modes_hold_across_nodes_but_not_across_volumes(self):
        self.assertEqual(len({node.run("stat", "-c", "%d", "/mydata").stdout for node in self.nodes}), len(self.nodes))
        self.check_share_modes()
        inodes = self.nodes[0].shell("mv /mydata/twin /mydata/projects; mv /myother/twin /myother/exchange; "
                                     "stat -c %i /mydata/projects/twin /myother/exchange/twin").stdout.split()
        self.assertEqual(inodes[0], inodes[1])
        for address in ADDRESSES[:2]:
            second = self.second_open(f"//{ADDRESSES[0]}/projects/twin", f"//{address}/exchange/twin")
            self.assertEqual(second, "opened")

    def test_2_locks_and_data_against_other_nodes_and_local_processes(self):
        path = f"{DIRECTORIES['exchange']}/locked"
        one, two = (f"{self.mount(address, 'exchange')}/locked" for address in ADDRESSES[:2])
        self.guest.run(f"echo first >{one}; exec 8<>{one}; /bin/flock 8")
        self.assertFalse(self.guest.succeeds(f"/bin/flock -n {two} true"))
        self.assertEqual([node.can_lock(path) for node in self.nodes], [False] * 3)
        self.guest.run("/bin/flock -u 8")
        for node in self.nodes:
            with node.locking(path):
                self.assertFalse(self.guest.succeeds("/bin/flock -n 8"))
            node.shell(f"echo {node.name} >{path}")
            self.assertEqual(self.guest.run(f"cat {one}"), node.name)
        self.assertTrue(self.guest.succeeds("/bin/flock -n 8"))
        self.guest.run("exec 8>&-")

    def torture(self, share):
        proxy = Alternator(ADDRESSES)
        self.addCleanup(proxy.end)
        done = self.client.run("smbtorture", USER, f"--smb-ports={proxy.port}", f"//{lab.SUBNET}.1/{share}", *TORTURE,
                               check=False, timeout=1800)
        self.transcripts[share] = done.stdout
        return {name: result for result, name in re.findall(r"^(success|failure|error|skip): (\S+)", done.stdout, re.M)}

    def test_3_smbtorture_across_nodes_passes_as_on_ext4(self):
        shares = ("projects", "ext4")
        # Both at once, because they mostly wait.
        with concurrent.futures.ThreadPoolExecutor() as pool:
            results = dict(zip(shares, pool.map(self.torture, shares)))
        for share, found in results.items():
            others = {name: result for name, result in found.items() if result != "success"}
            print(f"\n{DIRECTORIES[share]}: {len(found) - len(others)} of {len(found)} passed, not {others}")
        for name in (*MUST_PASS, *(name for name, result in results["ext4"].items() if result == "success")):
            with self.subTest(name):
                said = self.transcripts["projects"].partition(f"test: {name}\n")[2].partition("\ntest: ")[0]
                self.assertEqual(results["projects"].get(name), "success", said)

    def test_4_a_fenced_node_serves_again(self):
        node = self.nodes[int(self.nodes[0].run("ctdb", "leader").stdout)]
        self.rejoin(node, "/mydata", "/myother")
        self.wait_until_healthy()
        self.check_share_modes()

    def test_5_a_node_dies_during_a_locked_copy(self):
        dying = self.nodes[int(self.nodes[0].run("ctdb", "leader").stdout)]
        survivor = next(node for node in self.nodes if node is not dying)
        address, other = (next(one for one in ADDRESSES if node.has_address(one)) for node in (dying, survivor))
        copies = {share: lab.Copy(self.guest, f"{self.mount(address, share)}/copy") for share in DIRECTORIES}
        for copy in copies.values():
            copy.wait_for("halfway")
        upload = subprocess.Popen(self.client.enter("smbclient", USER, f"//{address}/projects", "-c", "put - upload"),
                                  stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(upload.kill)
        wait_until(lambda: survivor.succeeds("test", "-e", "/mydata/projects/upload"), "smbclient has opened its file")
        for copy in copies.values():
            copy.tell("continue")
        began = time.monotonic()
        dying.kill()
        for copy in copies.values():
            copy.tell("finish")
        self.holder_of(address)
        print(f"\nthe address moved after {time.monotonic() - began:.0f} s", flush=True)
        for share, copy in copies.items():
            copy.wait_for("copied")
            print(f"the copy to {DIRECTORIES[share]} ended {time.monotonic() - began:.0f} s after the death")
        for share, copy in copies.items():
            with self.subTest(share):
                self.assertEqual(survivor.run("md5sum", f"{DIRECTORIES[share]}/copy").stdout.split()[0], copy.digest)
                rival = f"/bin/flock -n {self.mount(other, share)}/copy true"
                self.assertFalse(self.guest.succeeds(rival), "the client has lost its lock")
                copy.tell("release")
                wait_until(lambda: self.guest.succeeds(rival), "the lock is released")
        upload.communicate(b"lost", timeout=120)
        self.assertNotEqual(upload.returncode, 0)
        self.smbclient(address, "projects", "put /etc/hostname upload")
        self.assertEqual(survivor.run("cat", "/mydata/projects/upload").stdout, "client\n")


if __name__ == "__main__":
    lab.main()
