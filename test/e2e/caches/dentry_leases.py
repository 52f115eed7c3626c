#!/usr/bin/env python3
"""The dentries that the kernel caches on a cluster mount (fs/fuse/cache/dentry_leases.h)."""

import contextlib
import fcntl
import json
import os
import random
import subprocess
import sys
import time

import cluster
import support
from cluster import read, together, write

NAMES = ("a/x", "a/y", "b/x", "b/z")
LEASE_SECONDS = 2


def lookups(node):
    return json.loads(os.getxattr(node.root, "corral.statistics"))["requests"].get("LOOKUP", 0)


def make_leased(path):
    """A directory with at most one file would get no lease."""
    os.makedirs(os.path.join(path, "inner"))


def seen(node, directory):
    return {name: read(node.path(directory, name)) for name in NAMES if os.path.exists(node.path(directory, name))}


class Names(cluster.ClusterTest):
    nodes_count = 2

    def test_names(self):
        self.mount_all()
        for story in (self.remembered, self.never_old, self.changed_beside_a_creator, self.directories_never_old,
                      self.unleased, self.sleeper, self.mount_stays, self.racing_creators):
            with self.subTest(story.__name__):
                story(*self.nodes)
        self.umount_all()

    def remembered(self, one, two):
        make_leased(one.path("deep", "below"))
        # Another node has just asked for the root's glock, so the root grants no leases.
        deep = os.open(two.path("deep"), os.O_RDONLY)
        before = lookups(two)
        for _ in range(200):
            self.assertTrue(os.access("below", os.F_OK, dir_fd=deep))
        os.close(deep)
        self.assertLess(lookups(two) - before, 20)

    def never_old(self, one, two):
        """Each round uses new directories, because recently contended ones grant no leases."""
        for number in range(60):
            chance, directory, files = random.Random(number), f"round-{number}", {}
            for below in "ab":
                os.makedirs(two.path(directory, below))
            for step, node in enumerate((two, two, two, two, one, one)):
                name, other = chance.sample(NAMES, 2)
                if name not in files:
                    files[name] = str(step).encode()
                    write(node.path(directory, name), files[name])
                elif chance.random() < 0.7:
                    files[other] = files.pop(name)
                    os.rename(node.path(directory, name), node.path(directory, other))
                else:
                    del files[name]
                    os.unlink(node.path(directory, name))
                self.assertEqual(seen(two, directory), files, f"round {number}, step {step}")

    def changed_beside_a_creator(self, one, two):
        """The process that creates files holds the directory's lock nearly all the time."""
        os.mkdir(two.path("busy"))
        done: list[bool] = []

        def work(node):
            while node is two and not done:
                write(two.path("busy", "own"), b"")
                os.unlink(two.path("busy", "own"))
            if node is one:
                with contextlib.ExitStack() as stack:
                    stack.callback(done.append, True)
                    for name in map(str, range(5)):
                        self.assertFalse(os.path.exists(two.path("busy", name)))
                        write(one.path("busy", name), b"")
                        self.assertTrue(os.path.exists(two.path("busy", name)))

        together(work, (two, one))

    def directories_never_old(self, one, two):
        for number in range(20):
            old, new = f"moved-{number}/old", f"moved-{number}/new"
            make_leased(two.path(old))
            moved = os.stat(two.path(old)).st_ino
            os.rename(one.path(old), one.path(new))
            if number % 2:
                os.mkdir(one.path(old))
                self.assertNotEqual(os.stat(two.path(old)).st_ino, moved)
            else:
                self.assertFalse(os.path.exists(two.path(old)))
            self.assertEqual(os.stat(two.path(new)).st_ino, moved)

    def unleased(self, _, two):
        """The kernel asks for these names each time, so no other node's change waits for their invalidation."""
        os.makedirs(two.path("asked", "lock"))
        write(two.path("asked", "lock", "pid"), b"1")
        write(two.path("asked", "file"), b"")
        asked = os.open(two.path("asked"), os.O_RDONLY)
        for name in ("file", "absent", "lock"):
            before = lookups(two)
            for _ in range(20):
                os.access(name, os.F_OK, dir_fd=asked)
            self.assertGreaterEqual(lookups(two) - before, 20, name)
        os.close(asked)

    def sleeper(self, one, two):
        """A process that sends no further request must not keep its lease from expiring."""
        make_leased(two.path("slept", "flag"))
        program = "import os, sys; os.stat(sys.argv[1]); print(flush=True); sys.stdin.read()"
        time.sleep(LEASE_SECONDS + 0.2)
        with subprocess.Popen([sys.executable, "-c", program, two.path("slept", "flag")], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as sleeper:
            assert sleeper.stdout and sleeper.stdout.readline()
            time.sleep(LEASE_SECONDS + 2.5)
            end = time.monotonic() + 1

            def work(role):
                if role == "remover":
                    time.sleep(0.3)
                    os.rename(one.path("slept", "flag"), one.path("slept", "gone"))
                while role != "remover" and time.monotonic() < end:
                    write(two.path("slept", role), b"")
                    os.unlink(two.path("slept", role))
                    os.listdir(two.path("slept"))

            together(work, ("first", "second", "third", "remover"))
        self.assertEqual(os.listdir(two.path("slept")), ["gone"])

    def mount_stays(self, one, two):
        """The name was absent a moment ago, and the other node changes its directory twice."""
        os.mkdir(one.path("mounts"))
        point = one.path("mounts", "point")
        self.assertFalse(os.path.exists(point))
        write(two.path("mounts", "first"), b"")
        os.mkdir(point)
        support.run("mount", "-t", "tmpfs", "tmpfs", point)
        write(os.path.join(point, "file"), b"kept")
        write(two.path("mounts", "second"), b"")
        self.assertEqual(read(os.path.join(point, "file")), b"kept")
        support.run("umount", point)

    def racing_creators(self, one, two):
        """open(O_CREAT | O_TRUNC) may meet a file that the other node has just made, filled or removed."""
        os.mkdir(one.path("race"))

        def work(node):
            for _ in range(400):
                with open(node.path("race", "lock"), "wb", buffering=0) as file:
                    fcntl.flock(file, fcntl.LOCK_EX)
                    if os.fstat(file.fileno()).st_nlink:
                        self.assertEqual(os.fstat(file.fileno()).st_size, 0)
                        file.write(b"holder")
                        os.unlink(node.path("race", "lock"))

        together(work, (one, two))


if __name__ == "__main__":
    support.main()
