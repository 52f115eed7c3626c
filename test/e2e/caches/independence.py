#!/usr/bin/env python3
"""Repeated work sends no message, and readers do not fight (docs/internals/SPEED.md, "Independence")."""

import json
import mmap
import os
import random
import socket
import subprocess
import sys
import time

import support
from cluster import ClusterTest, read, together, write
from support import run, tool

MIB = 1 << 20


def remote_operations(node):
    return json.loads(run(tool("corral"), "top", "--once", "--json", node.root).stdout)[0]["locks"]["remote_operations"]


def bytes_read(node):
    return json.loads(os.getxattr(node.root, "corral.statistics"))["bytes_read"]


class Independence(ClusterTest):
    nodes_count = 2

    def prepare(self):
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "15s")
        self.maker, self.user = self.mount_all()

    def tearDown(self):
        self.umount_all()

    def test_repeated_calls_ask_no_master(self):
        def move(path):
            os.rename(path, self.user.path("tree", "below", "moved"))
            os.rename(self.user.path("tree", "below", "moved"), path)

        calls = {"read": read, "overwrite": lambda path: write(path, b"y" * 5000), "move": move,
                 "truncate": lambda path: os.truncate(path, 3000)}
        os.makedirs(self.maker.path("tree", "below"))
        for name in calls:
            write(self.maker.path("tree", name), b"x" * 8192)
            read(self.maker.path("tree", name))
        for name, call in calls.items():
            with self.subTest(name):
                for _ in range(3):
                    call(self.user.path("tree", name))
                before = remote_operations(self.user)
                for _ in range(100):
                    call(self.user.path("tree", name))
                # The node takes its spares meanwhile only if it has just begun to write.
                self.assertLess(remote_operations(self.user) - before, 20)

    def test_readers_with_writable_handles(self):
        """They take each other's pages at every fault, but must not read megabytes for each."""
        size, faults = 32 * MIB, 200
        contents = random.Random(1).randbytes(size)
        write(self.maker.path("table"), contents, sync=True)
        with open(self.maker.path("table"), "r+b") as one, open(self.user.path("table"), "r+b") as two:
            with mmap.mmap(one.fileno(), 0) as first, mmap.mmap(two.fileno(), 0) as second:
                before = bytes_read(self.maker) + bytes_read(self.user)
                for number, offset in enumerate(random.Random(2).sample(range(size), faults)):
                    self.assertEqual((first, second)[number % 2][offset], contents[offset])
                self.assertLess(bytes_read(self.maker) + bytes_read(self.user) - before, 64 * MIB)
                self.assertEqual(first[:], contents)
            self.assertEqual(two.read(), contents)

    def test_idle_process_causes_no_estale(self):
        """It has used a directory's name, and then waits on a TCP socket."""
        rounds = 5
        for number in range(rounds):
            os.makedirs(self.maker.path(str(number), "release", "lib"))
        time.sleep(1.5)  # a directory that has just changed gets no leases
        idle = "import os, socket, sys; s = socket.socket(fileno=0); os.stat(sys.argv[1]); s.send(b'.'); s.recv(1)"
        with socket.create_server(("127.0.0.1", 0)) as server:
            for number in range(rounds):
                with socket.create_connection(server.getsockname()) as client:
                    process = subprocess.Popen([sys.executable, "-c", idle, self.user.path(str(number), "release")],
                                               stdin=client.fileno())
                self.addCleanup(process.wait)
                peer = server.accept()[0]
                self.addCleanup(peer.close)
                peer.recv(1)
        time.sleep(4)
        for number in range(rounds):
            self.rename_beside_creates(str(number))

    def rename_beside_creates(self, folder):
        end = time.monotonic() + 0.6

        def work(worker):
            if worker == 0:
                time.sleep(0.3)
                os.rename(self.maker.path(folder, "release"), self.maker.path(folder, "old"))
                self.assertFalse(os.path.exists(self.user.path(folder, "release")))
            while worker != 0 and time.monotonic() < end:
                write(self.user.path(folder, str(worker)), b"")
                os.listdir(self.user.path(folder))
                os.unlink(self.user.path(folder, str(worker)))

        together(work, range(5))


if __name__ == "__main__":
    support.main()
