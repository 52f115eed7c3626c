#!/usr/bin/env python3
"""The dentries that the kernel caches on a cluster mount (fuse/cache/dentry_leases.h)."""

import contextlib
import json
import os
import random

import cluster
import support
from cluster import read, together, write

NAMES = ("a/x", "a/y", "b/x", "b/z")


def lookups(node):
    return json.loads(os.getxattr(node.root, "corral.statistics"))["requests"].get("LOOKUP", 0)


def seen(node, directory):
    return {name: read(node.path(directory, name)) for name in NAMES if os.path.exists(node.path(directory, name))}


class Names(cluster.ClusterTest):
    nodes_count = 2

    def test_names(self):
        self.mount_all()
        for story in (self.remembered, self.never_old, self.changed_beside_a_creator):
            with self.subTest(story.__name__):
                story(*self.nodes)
        self.umount_all()

    def remembered(self, one, two):
        os.makedirs(one.path("deep", "below"))
        # Another node has just asked for the root's glock, so the root grants no leases.
        deep = os.open(two.path("deep"), os.O_RDONLY)
        before = lookups(two)
        for _ in range(200):
            self.assertFalse(os.access("below/absent", os.F_OK, dir_fd=deep))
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
        done = []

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


if __name__ == "__main__":
    support.main()
