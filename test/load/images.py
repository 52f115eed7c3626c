#!/usr/bin/env python3
"""Sixteen qcow2 images on three nodes allocate, discard and take snapshots at once, and verify their contents. One node
is killed halfway, and its images continue on the others. Two more images are filled meanwhile in random order, and must
then be readable at half the disk's speed.

  CORRAL_IMAGES_SECONDS   the duration (default 1800)
  CORRAL_SEED             the seed of the guests' choices
  TMPDIR                  where the volume is, which should be a real disk; it needs 5 GiB"""

import json
import mmap
import os
import random
import shutil
import sys
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../e2e"))

import support  # noqa: E402
from cluster import Node  # noqa: E402
from iscsi import free_port  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

SECONDS = float(os.environ.get("CORRAL_IMAGES_SECONDS", "1800"))
SEED = int(os.environ.get("CORRAL_SEED", random.randrange(1 << 32)))
GUESTS = 16
VOLUME_MIB = 5120
IMAGE_MIB = 64
FILLED_MIB = 256
CLUSTER_BYTES = 64 << 10
BATCH = 32
# Proxmox VE's default, which makes the file sparse, and qemu's, which makes it grow.
PREALLOCATIONS = ("metadata", "off")
ONLY_LEAKS = 3  # an exit status of qemu-img check


class Image:
    """A qcow2 image, and the byte that fills each of its clusters. None stands for an interrupted change."""

    def __init__(self, node, number, mebibytes):
        self.node, self.name = node, f"{number}/disk.qcow2"
        self.random = random.Random(f"{SEED} {number}")
        self.preallocation = PREALLOCATIONS[number % 2]
        self.clusters: list[int | None] = [0] * ((mebibytes << 20) // CLUSTER_BYTES)
        self.in_snapshot = False
        self.batches = 0
        os.mkdir(node.path(str(number)))
        run("qemu-img", "create", "-f", "qcow2", "-o", f"preallocation={self.preallocation}", self.path(),
            f"{mebibytes}M")

    def path(self):
        return self.node.path(self.name)

    def io(self, commands):
        words = [word for command in commands for word in ("-c", command)]
        done = run("qemu-io", "-f", "qcow2", "-t", "none", "-i", "native", "-d", "unmap", *words, self.path(),
                   timeout=600)
        # Failures of asynchronous requests do not change the exit status.
        assert not done.stdout + done.stderr, f"{self.path()}: {done.stdout}{done.stderr}"

    def verify(self, clusters):
        self.io(f"read -q -P {self.clusters[cluster]} {cluster * CLUSTER_BYTES} {CLUSTER_BYTES}"
                for cluster in clusters if self.clusters[cluster] is not None)

    def change(self, changes):
        """A byte of 0 discards the cluster."""
        commands = []
        for cluster, byte in changes.items():
            self.clusters[cluster] = None
            verb = f"aio_write -q -P {byte}" if byte else "discard -q"
            commands.append(f"{verb} {cluster * CLUSTER_BYTES} {CLUSTER_BYTES}")
        self.io([*commands, "aio_flush", "flush"])
        for cluster, byte in changes.items():
            self.clusters[cluster] = byte
        self.batches += 1

    def toggle_snapshot(self):
        image = f"driver=qcow2,cache.direct=on,file.filename={self.path()}"
        exists = "kept" in run("qemu-img", "snapshot", "-l", "--image-opts", image).stdout
        self.in_snapshot = True
        run("qemu-img", "snapshot", "-d" if exists else "-c", "kept", "--image-opts", image, timeout=600)
        self.in_snapshot = False

    def work(self):
        chosen = self.random.sample(range(len(self.clusters)), BATCH)
        self.verify(chosen)
        self.change({cluster: 0 if self.random.random() < 0.3 else self.random.randint(1, 255) for cluster in chosen})
        if self.random.random() < 0.1:
            self.toggle_snapshot()

    def check(self, *options, allowed=(0,)):
        done = run("qemu-img", "check", "-T", "none", *options, self.path(), check=False, timeout=600)
        assert done.returncode in allowed, f"{self.path()}: exit {done.returncode}\n{done.stdout}{done.stderr}"

    def restart_on(self, node):
        """A crash may leak clusters. qemu does not update the COPIED flags atomically with a snapshot's refcounts
        (qcow2_update_snapshot_refcount()), so a crash during that may leave wrong flags too."""
        self.node = node
        if not self.in_snapshot:
            self.check(allowed=(0, ONLY_LEAKS))
        self.check("-r", "all" if self.in_snapshot else "leaks")
        self.in_snapshot = False
        self.verify(range(len(self.clusters)))


def seconds_to_read(path, length):
    block = mmap.mmap(-1, 1 << 20)
    with open(os.open(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file:
        start = time.monotonic()
        for _ in range(length >> 20):
            assert file.readinto(block) == len(block)
        return time.monotonic() - start


class Images(unittest.TestCase):
    def setUp(self):
        print(f"CORRAL_SEED={SEED}", flush=True)
        scratch = tempfile.mkdtemp(prefix="corral-images-")
        self.addCleanup(shutil.rmtree, scratch)
        self.disk = os.path.join(scratch, "volume.img")
        # The disk's speed is measured at its start, where a hole would read too fast.
        run("dd", "if=/dev/zero", f"of={self.disk}", "bs=1M", f"count={FILLED_MIB}", "oflag=direct", timeout=600)
        run("fallocate", "-l", f"{VOLUME_MIB}M", self.disk)
        run(tool("mkfs.corral"), "-q", "-K", "-t", "test:images", "-j", "4", self.disk)
        self.nodes = [Node(scratch, number, self.disk, f"addr=127.0.0.1,port={free_port()},noatime,onloss=wait")
                      for number in (1, 2, 3)]
        for node in self.nodes:
            self.addCleanup(node.remove)
            self.mount(node)
        self.killing, self.ending = threading.Event(), threading.Event()

    def mount(self, node):
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 120)

    def run_guest(self, image):
        victim = self.nodes[2]
        while not self.ending.is_set():
            try:
                image.work()
            except AssertionError as failure:
                if image.node is not victim or not self.killing.is_set() or "Pattern verification" in str(failure):
                    raise
                image.restart_on(image.random.choice(self.nodes[:2]))

    def fill(self, image):
        """Spread over the whole duration, so that the other guests allocate and free in between."""
        order = image.random.sample(range(len(image.clusters)), len(image.clusters))
        for first in range(0, len(order), BATCH):
            image.change({cluster: image.random.randint(1, 255) for cluster in order[first:first + BATCH]})
            self.ending.wait(SECONDS * BATCH / len(order))

    def end_on_failure(self, future):
        if future.exception():
            self.ending.set()

    def soak(self, guests, filled):
        victim = self.nodes[2]
        with ThreadPoolExecutor(len(guests) + len(filled)) as pool:
            work = [pool.submit(self.run_guest, image) for image in guests]
            work += [pool.submit(self.fill, image) for image in filled]
            for future in work:
                future.add_done_callback(self.end_on_failure)
            try:
                if not self.ending.wait(SECONDS / 2):
                    self.killing.set()
                    victim.kill()
                    wait_until(lambda: self.ending.is_set() or all(image.node is not victim for image in guests),
                               "the guests move", 600)
                    self.killing.clear()
                    self.mount(victim)
                    self.ending.wait(SECONDS / 2)
            finally:
                self.ending.set()
        for future in work:
            future.result()

    def relative_speed(self, image):
        """The best of five, in turns."""
        length = FILLED_MIB << 20
        rounds = [(seconds_to_read(self.disk, length), seconds_to_read(image.path(), length)) for _ in range(5)]
        return min(disk for disk, _ in rounds) / min(file for _, file in rounds)

    def test_soak(self):
        guests = [Image(self.nodes[number % 3], number, IMAGE_MIB) for number in range(GUESTS)]
        filled = [Image(self.nodes[number], GUESTS + number, FILLED_MIB) for number in range(2)]
        self.soak(guests, filled)
        print(f"batches of {BATCH} changes for each guest: {[image.batches for image in guests]}")
        for image in guests + filled:
            self.assertGreater(image.batches, 0)
            image.node = self.nodes[2]
            image.check()
            image.verify(range(len(image.clusters)))
        speeds = [self.relative_speed(image) for image in filled]
        for node in self.nodes:
            node.umount()
        run("fsck.gfs2", "-n", self.disk, timeout=600)
        run(tool("fsck.corral"), "-n", self.disk, timeout=600)
        for image, speed in zip(filled, speeds):
            inode = json.loads(run(tool("corral"), "dump", "--json", "inode", self.disk, f"/{image.name}").stdout)
            print(f"preallocation={image.preallocation}: {len(inode['extents'])} extents in {FILLED_MIB} MiB, "
                  f"read at {speed:.2f} of the disk's speed")
        self.assertGreaterEqual(min(speeds), 0.5)


if __name__ == "__main__":
    support.main()
