#!/usr/bin/env python3
"""sync(2) and syncfs(2) on a kernel that sends no SYNCFS, where the mount sits on a stand-in device.

On Linux 6.18 and later a preloaded library plays such a kernel. That kernel writes mapped pages back in another
way, and sync(2) would reach the mounts of other tests. So test/kernel/sync.py also runs this script in guests,
with CORRAL_SYNC_CALLS=sync,syncfs."""

import concurrent.futures
import contextlib
import errno
import json
import mmap
import os
import signal
import subprocess
import sys
import time
import unittest

import cluster
import support
from iscsi import free_port
from support import Volume, run, system_call, tool, wait_until

CALLS = os.environ.get("CORRAL_SYNC_CALLS", "syncfs").split(",")
PAGE = mmap.PAGESIZE
PATIENCE_SECONDS = 60


def old_kernel():
    if support.kernel_version() < (6, 18):
        return []
    library = os.path.join(os.environ["CORRAL_BUILD"], "test", "e2e", "libfailing-calls.so")
    return ["env", f"LD_PRELOAD={library}", "CORRAL_FAILING=no-syncfs"]


def status_of(root):
    return json.loads(run(tool("corral"), "status", "--local", "--json", root, check=False).stdout).get("mount") or {}


class StandInTest(unittest.TestCase):
    clustered = False
    prefix = old_kernel()

    def setUp(self):
        self.threads = concurrent.futures.ThreadPoolExecutor(8)
        self.volume = Volume(64, 2, "lock_corral", "test:sync") if self.clustered else Volume(48)
        self.addCleanup(self.volume.remove)
        self.root = self.volume.root
        self.markers = 0
        if self.clustered:
            run(tool("corral"), "config", "set", self.volume.image, "failure-timeout",
                os.environ.get("CORRAL_E2E_FAILURE_TIMEOUT", "3") + "s")

    def mount(self, *options, device=None, root=None):
        """No commit happens by itself."""
        root = root or self.root
        node = [f"node={os.path.basename(root)}", "addr=127.0.0.1", f"port={free_port()}"] if self.clustered else []
        run(*self.prefix, tool("mount.corral"), "-o", ",".join(["commit=600", *node, *options]),
            device or self.volume.image, root)

    def open(self, name="", flags=os.O_RDONLY):
        descriptor = os.open(os.path.join(self.root, name), flags)
        self.addCleanup(os.close, descriptor)
        return descriptor

    def start(self, call, descriptor):
        return self.threads.submit(os.sync if call == "sync" else lambda: system_call("syncfs", descriptor))

    def error_of_syncfs(self, descriptor):
        error = self.start("syncfs", descriptor).exception(PATIENCE_SECONDS)
        return error.errno if error else 0

    def marker(self):
        self.markers += 1
        return f"marker-{self.markers}-end"

    def count_on_disk(self, marker):
        with open(self.volume.image, "rb") as image:
            return image.read().count(marker.encode())

    def count_after(self, call, descriptor, marker):
        """The server is stopped as soon as the call has returned."""
        server = status_of(self.root)["pid"]
        self.start(call, descriptor).result(PATIENCE_SECONDS)
        os.kill(server, signal.SIGSTOP)
        try:
            return self.count_on_disk(marker)
        finally:
            os.kill(server, signal.SIGCONT)

    def check_names_become_stable(self):
        root = self.open()
        for call in CALLS * 2:
            name = self.marker()
            os.mkdir(os.path.join(self.root, name))
            self.assertGreater(self.count_after(call, root, name), 0, call)

    def map_file(self, pages):
        file = self.open("mapped", os.O_RDWR | os.O_CREAT)
        os.write(file, bytes(pages * PAGE))
        os.fsync(file)
        mapping = mmap.mmap(file, pages * PAGE)
        self.addCleanup(mapping.close)
        return file, mapping

    def kill_while_sync_waits(self, call, descriptor, processes):
        os.kill(self.volume.server(), signal.SIGSTOP)
        waiting = self.start(call, descriptor)
        self.assertRaises(TimeoutError, waiting.result, 0.5)
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for process in processes:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process, number)
        return waiting.exception(PATIENCE_SECONDS)


class SingleNode(StandInTest):
    def test_names(self):
        self.mount()
        self.assertEqual(status_of(self.root)["missing_sync"], "")
        self.check_names_become_stable()

    def test_stores(self):
        """Each dirty page is a request of its own, and they are many more than the kernel sends at a time."""
        self.mount("cache=64M")
        dirty = 1000
        file, mapping = self.map_file(2 * dirty)
        for call in CALLS:
            marker = self.marker()
            for page in range(0, 2 * dirty, 2):
                mapping[page * PAGE:page * PAGE + len(marker)] = marker.encode()
            self.assertEqual(self.count_after(call, file, marker), dirty, call)

    def test_stores_beside_a_busy_mapping(self):
        """The other mapping keeps the kernel's queue of write-backs filled."""
        self.mount("cache=64M")
        file, mapping = self.map_file(2000)
        code = ("import ctypes, mmap\n"
                "pages = mmap.mmap(0, 0)\n"
                "print(flush=True)\n"
                "while True:\n"
                "    for at in range(2 * mmap.PAGESIZE, len(pages), 2 * mmap.PAGESIZE): pages[at] ^= 1\n"
                "    ctypes.CDLL(None).sync_file_range(0, ctypes.c_long(2 * mmap.PAGESIZE), ctypes.c_long(0), 2)")
        with subprocess.Popen([sys.executable, "-c", code], stdin=file, stdout=subprocess.PIPE) as busy:
            try:
                assert busy.stdout and busy.stdout.readline()
                for call in CALLS:
                    marker = self.marker()
                    mapping[:len(marker)] = marker.encode()
                    self.assertEqual(self.count_after(call, file, marker), 1, call)
                self.assertIsNone(busy.poll())
            finally:
                busy.kill()

    def test_stores_behind_a_truncate(self):
        """The kernel sends no write-back of a file while its truncate waits, here for a thaw."""
        self.mount()
        file, mapping = self.map_file(1)
        for pages, call in enumerate(CALLS, 2):
            marker = self.marker()
            # A child that starts later would close the file, and so wait for the thaw itself.
            thaw = subprocess.Popen(["sh", "-c", 'read -r line; exec "$0" thaw "$1"', tool("corral"), self.root],
                                    stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            run(tool("corral"), "freeze", self.root)
            try:
                before = self.volume.statistics()["running"]
                truncate = self.threads.submit(os.ftruncate, file, pages * PAGE)
                wait_until(lambda: self.volume.statistics()["running"] > before, "the truncate waits")
                mapping[:len(marker)] = marker.encode()
                waiting = self.start(call, file)
                self.assertRaises(TimeoutError, waiting.result, 1)
            finally:
                thaw.communicate(timeout=PATIENCE_SECONDS)
            truncate.result(PATIENCE_SECONDS)
            waiting.result(PATIENCE_SECONDS)
            self.assertEqual(self.count_on_disk(marker), 1, call)

    def test_upgrade_beside_syncs(self):
        self.mount()
        root = self.open()
        upgrade = self.threads.submit(run, tool("corral"), "upgrade", self.root)
        while not upgrade.done():
            self.assertEqual(self.error_of_syncfs(root), 0)
        upgrade.result()
        self.assertEqual(status_of(self.root)["missing_sync"], "")
        self.check_names_become_stable()


class Devices(StandInTest):
    def attach_disk(self):
        device = run("losetup", "--find", "--show", self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "-d", device)
        return device

    def test_device_keeps_its_name(self):
        device = self.attach_disk()
        self.mount(device=device)
        number = os.stat(self.root).st_dev
        self.assertNotEqual(number, os.stat(device).st_rdev)
        self.assertEqual(run("findmnt", "-no", "SOURCE", self.root).stdout.strip(), device)
        refused = run(tool("mkfs.corral"), "-O", "-p", "lock_nolock", device, check=False)
        self.assertIn(f"mounted on {self.root}", refused.stderr)
        self.assertRaises(OSError, os.open, device, os.O_RDONLY | os.O_EXCL)
        second = os.path.join(self.volume.folder, "second")
        os.mkdir(second)
        self.mount(device=device, root=second)
        self.assertEqual(os.stat(second).st_dev, number)
        run("umount", second)
        for _ in range(3):
            run("umount", device)
            os.close(os.open(device, os.O_RDONLY | os.O_EXCL))
            self.mount(device=device)
            self.assertEqual(os.stat(self.root).st_dev, number)
        run("umount", device)
        wait_until(lambda: not os.path.exists(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}"), "it is removed")

    def test_image_keeps_its_name(self):
        self.mount()
        self.assertIn("already", run(*self.volume.mount_command()).stderr)
        run("umount", self.volume.image)
        self.assertFalse(self.volume.in_mount_table())

    def test_dead_mount_blocks_nothing(self):
        """All processes die at once, as in a killed container."""
        device = self.attach_disk()
        for call in CALLS:
            self.mount(device=device)
            root = self.open()
            error = self.kill_while_sync_waits(call, root, self.volume.processes())
            self.assertEqual(error is None, call == "sync")
            self.start(call, root).exception(PATIENCE_SECONDS)
            wait_until(lambda: not self.volume.processes(), "the processes have exited")
        self.mount(device=device)
        self.check_names_become_stable()


class Cluster(SingleNode):
    clustered = True

    def mount_other(self):
        other = os.path.join(self.volume.folder, "a")
        os.mkdir(other)
        self.mount(root=other)
        self.addCleanup(run, "umount", other)
        return other

    def test_restart_after_a_crash(self):
        self.mount()
        root = self.open()
        os.close(os.open(os.path.join(self.root, "lost"), os.O_CREAT))
        self.assertIsNotNone(self.kill_while_sync_waits("syncfs", root, [self.volume.server()]))
        wait_until(lambda: status_of(self.root).get("rejoins") == 1, "the node rejoins", 240)
        self.assertEqual(self.error_of_syncfs(root), errno.EIO)
        wait_until(lambda: self.error_of_syncfs(root) == 0, "the loss is reported no more")
        self.check_names_become_stable()

    def test_syncs_beside_resizes_on_two_nodes(self):
        """A sync holds the locks with which the server reaches its own mount, while it waits for the resizes."""
        other = self.mount_other()
        self.mount()
        file, mapping = self.map_file(1)
        end = time.monotonic() + 4

        def resize(root):
            while time.monotonic() < end:
                for pages in (3, 2):
                    os.truncate(os.path.join(root, "mapped"), pages * PAGE)
                    # Its close makes the server release its own mount.
                    with open(os.path.join(root, "closed"), "ab") as closed:
                        closed.write(b"x")

        resizes = [self.threads.submit(resize, root) for root in (self.root, other)]
        while time.monotonic() < end:
            for call in CALLS:
                mapping[0] ^= 1
                self.start(call, file).result(PATIENCE_SECONDS)
        for one in resizes:
            one.result(PATIENCE_SECONDS)


class WithSyncfs(SingleNode):
    """The same on this host's kernel as it is."""

    prefix = []


class OnLun(cluster.LunTest):
    def test_fenced_mount_blocks_nothing(self):
        one, two, victim = (self.new_node() for _ in range(3))
        victim.command[:0] = old_kernel()
        victim.command[-3] += ",norejoin"
        for node in self.nodes:
            node.start()
            wait_until(node.ready, f"{node.name} mounts", 90)
        root = os.open(victim.root, os.O_RDONLY)
        self.addCleanup(os.close, root)
        system_call("syncfs", root)
        server = status_of(victim.root)["pid"]
        os.kill(server, signal.SIGSTOP)
        try:
            waiting = concurrent.futures.ThreadPoolExecutor().submit(system_call, "syncfs", root)
            cluster.assert_logged("recovered node", one, two)
        finally:
            os.kill(server, signal.SIGCONT)
        waiting.exception(PATIENCE_SECONDS)
        cluster.assert_logged("no longer a cluster member", victim)
        for _ in range(3):
            with self.assertRaises(OSError) as caught:
                system_call("syncfs", root)
            self.assertEqual(caught.exception.errno, errno.EIO)


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
