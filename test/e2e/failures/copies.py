#!/usr/bin/env python3
"""Copies of a volume that no node had mounted at the time. gate.py has the copies of a mounted volume."""

import os
import re

import cluster
import support
from cluster import assert_logged, events_of, read, status, write
from iscsi import free_port
from support import run, tool, wait_until

WARNING = "on another device than before"


class Copies(cluster.ClusterTest):
    def prepare(self):
        self.ports = {name: free_port() for name in "abc"}

    def start(self, name, device):
        """A name stands for a host, which always has the same address."""
        options = f"node={name},addr=127.0.0.1,port={self.ports[name]}"
        node = self.keep(cluster.Node(self.folder, len(self.nodes) + 1, device, options))
        node.start()
        return node

    def mount(self, name, device):
        node = self.start(name, device)
        wait_until(node.ready, f"{name} mounts", 90)
        return node

    def assert_refused(self, name, device, by):
        node = self.start(name, device)
        self.assertEqual(node.process.wait(timeout=90), 32)
        assert_logged(f"a copy of the disk on which node {by} works", node)

    def copy(self, source, name):
        path = os.path.join(self.folder, name)
        run("cp", "--sparse=always", source, path)
        return path

    def use_and_copy(self):
        nodes = [self.mount(name, self.image) for name in "ab"]
        write(nodes[0].path("file"), b"before")
        for node in nodes:
            self.assert_warns(node, False)
            node.umount()
        return self.copy(self.image, "copy.img")

    def assert_warns(self, node, wanted):
        code, report = status(node.root)
        self.assertEqual(code, 0)
        said = {"log": bool(re.search(f"^[^{{]*{WARNING}", node.said(), re.MULTILINE)),
                "event": "device-changed" in dict(events_of(node)),
                "status": WARNING in run(tool("corral"), "status", node.root).stdout,
                "JSON": report["cluster"]["device_changed_ms"] is not None}
        self.assertEqual(said, dict.fromkeys(said, wanted))

    def test_refused_while_a_last_member_uses_the_original(self):
        copy = self.use_and_copy()
        b = self.mount("b", self.image)
        for name in "ac":
            self.assert_refused(name, copy, by="b")
        self.assertIsNone(status(copy)[1]["cluster"]["device_changed_ms"])
        # With an identity of its own, it is another volume.
        run(tool("corral"), "tune", "-U", "random", copy)
        self.assert_warns(self.mount("a", copy), False)
        self.assertEqual(read(b.path("file")), b"before")
        self.umount_all()

    def test_refused_after_the_original_has_got_a_new_secret(self):
        copy = self.use_and_copy()
        run(tool("corral"), "tune", "--new-secret", self.image)
        self.mount("b", self.image)
        self.assert_refused("a", copy, by="b")
        self.umount_all()

    def test_warning_lasts_until_the_device_is_accepted(self):
        copy = self.use_and_copy()
        # A host that was never a member, as at a second site.
        first = self.mount("c", copy)
        self.assert_warns(first, True)
        self.assertEqual(read(first.path("file")), b"before")
        first.umount()
        run(tool("corral"), "config", "set", copy, "port", "7100")
        a = self.mount("a", copy)
        self.assert_warns(a, True)
        self.assertIn("accepted", run(tool("corral"), "tune", "--accept-device", a.root).stdout)
        self.assertNotIn(WARNING, run(tool("corral"), "status", a.root).stdout)
        # The former device is the stray one now.
        self.assert_refused("b", self.image, by="a")
        a.umount()
        # The slot of b still names the former device.
        self.assert_warns(self.mount("b", copy), False)
        self.umount_all()

    def test_copy_after_a_crash(self):
        self.mount("a", self.image).kill()
        self.assert_warns(self.mount("a", self.copy(self.image, "copy.img")), True)
        self.nodes[-1].umount()

    def test_a_running_cluster_admits_nodes_beside_a_copy(self):
        copy = self.use_and_copy()
        # The copy does not know this address.
        self.ports["b"] = free_port()
        self.mount("b", self.image)
        self.mount("a", copy)
        self.assert_warns(self.mount("c", self.image), False)
        self.umount_all()


if __name__ == "__main__":
    support.main()
