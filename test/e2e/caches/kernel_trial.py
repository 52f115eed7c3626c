#!/usr/bin/env python3
"""A kernel that breaks an assumption is found at mount and by doctor. A preloaded library plays such a kernel: it
swallows one kind of FUSE notification."""

import json
import os
import subprocess

import cluster
import support
from coherence import requests
from iscsi import free_port
from support import run, tool


class KernelTrial(cluster.ClusterTest):
    nodes_count = 2

    def prefix(self, defect):
        library = os.path.join(os.environ["CORRAL_BUILD"], "test", "e2e", "libfailing-calls.so")
        return ["env", f"LD_PRELOAD={library}", f"CORRAL_FAILING={defect}"]

    def node_with(self, defect):
        options = f"addr=127.0.0.1,port={free_port()}"
        return self.keep(cluster.Node(self.folder, len(self.nodes) + 1, self.image, options, self.prefix(defect)))

    def findings(self, defect):
        doctor = run(*self.prefix(defect), tool("corral"), "doctor", "--json", self.image, check=False)
        report = json.loads(doctor.stdout)
        return [(one["severity"], one["found"]) for one in report["findings"] if one["check"] == "coherence"]

    def test_this_kernel_passes(self):
        self.assertEqual([severity for severity, _ in self.findings("nothing")], ["good"])

    def test_refusal(self):
        for defect, behaviour in (("notify-store", "does not raise i_size for a NOTIFY_STORE without data"),
                                  ("notify-inode", "keeps attributes after NOTIFY_INVAL_INODE")):
            with self.subTest(defect):
                self.assertIn(("problem", f"this kernel {behaviour}"), self.findings(defect))
                node = self.node_with(defect)
                node.start()
                self.assertNotEqual(node.process.wait(timeout=60), 0)
                cluster.assert_logged(f"this kernel {behaviour}: a cluster mount would show stale data", node)
        self.umount_all()

    def check_slower_mode(self, defect, behaviour):
        self.assertEqual(self.findings(defect), [("warning", f"this kernel {behaviour}")])
        node = self.node_with(defect)
        node.start()
        support.wait_until(node.ready, "the node mounts", 90)
        cluster.assert_logged("each use of a name costs a LOOKUP", node)
        os.makedirs(node.path("outer", "inner"))
        for _ in range(100):
            os.stat(node.path("outer"))
        self.assertGreaterEqual(requests(node, "LOOKUP"), 100)
        return node

    def test_no_leases(self):
        self.check_slower_mode("notify-short-name", "keeps a dentry after NOTIFY_INVAL_ENTRY")
        self.umount_all()

    def test_older_kernel_beside_busy_clients(self):
        # An eviction then takes in the kernel's queued requests, and these clients never leave the queue empty.
        # The expiry of the node's lease would stop them, so the lease outlasts the wait below.
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "30s")
        node, other = self.node_with("slow-and-old"), self.new_node()
        for one in (node, other):
            one.start()
            support.wait_until(one.ready, "the node mounts", 90)
        for name in ("polled", "shared"):
            cluster.write(node.path(name), b"old")
        for _ in range(8):
            client = subprocess.Popen(["sh", "-c", 'while test -e "$0"; do :; done', node.path("polled")])
            self.addCleanup(client.wait)
            self.addCleanup(client.kill)
        with open(node.path("shared"), "r+b", buffering=0) as cached:
            self.assertEqual(os.pread(cached.fileno(), 3, 0), b"old")
            writer = subprocess.Popen(["sh", "-c", 'printf new 1<>"$0"', other.path("shared")])
            self.assertEqual(writer.wait(10), 0)
            self.assertEqual(os.pread(cached.fileno(), 3, 0), b"new")

    def test_own_barrier(self):
        node = self.check_slower_mode("notify-long-name", "takes no directory lock for NOTIFY_INVAL_ENTRY")
        other = self.new_node()
        other.start()
        support.wait_until(other.ready, "the other node mounts", 90)
        for directory in ("", "outer"):
            with open(node.path(directory, "new"), "xb", buffering=0):
                before = requests(node, "SETATTR")
                # The creating thread may not have applied its reply, so the raise passes the directory's lock.
                os.truncate(other.path(directory, "new"), 10)
                self.assertGreaterEqual(requests(node, "SETATTR") - before, 2)
        self.umount_all()


if __name__ == "__main__":
    support.main()
