#!/usr/bin/env python3
"""names.py DIRECTORY: two nodes under stock kernels (fs/fuse/cache/dentry_leases.h).
Each must remember names, and show no old one. DIRECTORY has the programs. Exit status 77 where this cannot be tried."""

import json
import os
import shutil
import sys
import unittest

from machines import Kernel, Machine, make_root

SUITES = ("bullseye", "bookworm", "bookworm-backports")
# What node b looks at first, what node a does then, and what b must find at once. $a and $b are one new folder.
STORIES = (("test ! -e $b/x", ": >$a/x", "test -e $b/x"),
           (": >$b/x && test -e $b/x", "rm $a/x", "test ! -e $b/x"),
           (": >$b/x && echo new >$b/y && test ! -s $b/x", "mv $a/y $a/x", "test -s $b/x"),
           (": >$b/x && test -e $b/x && mv $b/x $b/y", "mv $a/y $a/z", "test ! -e $b/y"),
           ("cd $b && test ! -e x", ": >$a/x", "chmod 700 $b && test -e x"),
           ("mkdir -p $b/x/inner && test -e $b/x", "mv $a/x $a/y", "test ! -e $b/x"),
           (": >$b/x && for i in 1 2 3 4; do test -e $b/x; done", "rm $a/x", "test ! -e $b/x"),
           (": >$b/x && for i in 1 2 3 4; do test -e $b/x; done && mv $b/x $b/y", "rm $a/y", "test ! -e $b/y"))


class Names(unittest.TestCase):
    tools = None

    def boot(self, suite):
        kernel = Kernel(suite)
        programs = [os.path.join(self.tools, name) for name in ("mount.corral", "mkfs.corral")] + [shutil.which("getfattr")]
        initramfs = make_root(kernel, ("configfs", "fuse", "loop"), programs)
        self.addCleanup(shutil.rmtree, os.path.dirname(initramfs))
        host = Machine(kernel, initramfs)
        self.addCleanup(host.stop)
        host.run("ip link set lo up; truncate -s 128M /tmp/image && mkfs.corral -q -t test:names -j 2 -J 8 /tmp/image")
        for port, node in enumerate("ab", 7001):
            host.run(f"mkdir /{node} && mount.corral -o node={node},addr=127.0.0.1,port={port} /tmp/image /{node}")
        return host

    def check(self, host):
        host.run("mkdir -p /b/deep/below/inner && for i in $(seq 300); do test -e /b/deep/below; done")
        said = host.run("getfattr --absolute-names --only-values -n corral.statistics /b; echo")
        lookups = json.loads(said)["requests"]["LOOKUP"]
        print(f"Linux {host.run('uname -r')}: {lookups} requests for 600 names")
        self.assertLess(lookups, 60)
        for number, story in enumerate(STORIES):
            host.run(f"(a=/a/{number} b=/b/{number}; mkdir $b && {' && '.join(story)})")
        host.run("umount /a /b")
        host.stop()

    def test_kernels(self):
        for suite in SUITES:
            with self.subTest(suite):
                self.check(self.boot(suite))


if __name__ == "__main__":
    Names.tools = sys.argv[1]
    unittest.main(argv=sys.argv[:1], verbosity=2)
