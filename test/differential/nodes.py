#!/usr/bin/env python3
"""Runs the differential tester on three nodes that share an image file, and checks the volume afterwards.

    nodes.py [-o MOUNT_OPTIONS] [OPTION OF THE TESTER...]

CORRAL_TOOLS is the directory of mount.corral. The tester is CORRAL_DIFFERENTIAL, or that of the build directory
CORRAL_BUILD. Exit status 77 where real mounts cannot be tried."""

import argparse
import os
import subprocess
import sys
import unittest

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import cluster  # noqa: E402
import support  # noqa: E402

LOG_LINES_SHOWN = 10


def tester():
    return os.environ.get("CORRAL_DIFFERENTIAL") or os.path.join(os.environ["CORRAL_BUILD"], "test", "differential",
                                                                 "differential")


class Differential(cluster.ClusterTest):
    arguments: list[str] = []
    mount_options: list[str] = []

    def prepare(self):
        # The tester starves processes on purpose, and no node is meant to be fenced for that.
        support.run(support.tool("corral"), "config", "set", self.image, "failure-timeout", "15s")

    def new_node(self, *options):
        return super().new_node(*self.mount_options, *options)

    def runTest(self):
        roots = [node.path("rounds") for node in self.mount_all()]
        os.chmod(self.folder, 0o755)  # for --users
        os.mkdir(roots[0])
        os.chmod(roots[0], 0o777)
        status = subprocess.run([tester(), *self.arguments, *roots], check=False).returncode
        if status != 0:
            for node in self.nodes:
                print(f"The log of {node.name} ends:", *node.said().splitlines()[-LOG_LINES_SHOWN:], sep="\n  ")
        self.assertEqual(status, 0)
        self.umount_all()
        support.run(support.tool("fsck.corral"), "-n", self.image)


def main():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("-o", dest="options", action="append", default=[], help="more options for each mount")
    known, Differential.arguments = parser.parse_known_args()
    Differential.mount_options = known.options
    if reason := support.why_not_here():
        print(f"SKIPPED: {reason}")
        return support.SKIPPED
    return 0 if unittest.TextTestRunner().run(Differential()).wasSuccessful() else 1


if __name__ == "__main__":
    sys.exit(main())
