#!/usr/bin/env python3
"""Other programs replay a journal whose revokes stem from a hand-over. The next node's changes must stay."""

import json
import os
import unittest

import support
from cluster import ClusterTest, read, write
from support import run, tool

RELEASE = os.environ.get("CORRAL_RELEASE_TOOLS", "")
UML = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../interop/uml")


class Replays(ClusterTest):
    nodes_count = 2
    options = ("commit=600",)

    def prepare(self):
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "10s")

    def crashed_copy(self):
        """The first node's log has old copies of two files. It has taken one of them back, and changed it again."""
        first, second = self.mount_all()
        os.mkdir(first.path("own"))
        for name in ("given", "returned"):
            write(first.path(name), b"")
            os.stat(second.path(name))
        for number in range(200):
            write(first.path("own", str(number)), b"own")
        for node, name, contents in [(first, "returned", b"old"), (second, "returned", b"new"),
                                     (first, "returned", b"newest"), (first, "given", b"old"),
                                     (second, "given", b"new")]:
            write(node.path(name), contents, sync=True)
        second.umount()
        copy = os.path.join(self.folder, "crashed.img")
        first.kill()
        run("cp", "--sparse=always", self.image, copy)
        journals = json.loads(run(tool("corral"), "replay", "--json", self.image).stdout)
        self.assertGreaterEqual(sum(journal["revokes"] for journal in journals), 2)
        return copy

    def check(self, image):
        root = self.nodes[0].root
        run(tool("mount.corral"), "-o", "ro,lockproto=lock_nolock", image, root)
        try:
            contents = [read(os.path.join(root, name)) for name in ("given", "returned", "own/199")]
        finally:
            run("umount", root)
        self.assertEqual(contents, [b"new", b"newest", b"own"])

    def test_kernel(self):
        if run(UML, "/bin/true", check=False, timeout=400).returncode == 77:
            self.skipTest("User Mode Linux does not run here")
        script = os.path.join(self.folder, "replay")
        write(script, b"mount -t gfs2 -o lockproto=lock_nolock /dev/ubda /mnt/gfs2 && "
                      b"cd /mnt/gfs2 && cat given returned own/199")
        self.assertIn("newnewestown", run(UML, "-d", self.crashed_copy(), script, timeout=400).stdout)

    @unittest.skipUnless(RELEASE, "CORRAL_RELEASE_TOOLS is not set")
    def test_earlier_release(self):
        copy = self.crashed_copy()
        run(os.path.join(RELEASE, "corral"), "replay", copy)
        self.check(copy)


if __name__ == "__main__":
    support.main()
