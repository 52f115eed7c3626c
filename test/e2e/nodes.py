#!/usr/bin/env python3
"""corral node: the members, leaving in order, and nodes that an operator puts out and lets in again."""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile

import cluster
import support
from cluster import Node, assert_logged, read, write
from iscsi import free_port
from support import in_own_mounts, run, tool, wait_until

NODES = 3


def corral(*arguments, check=True):
    return run(tool("corral"), *arguments, check=check)


class Story:
    """On every kind of disk."""

    spare_journals = 1

    def nodes_on_disk(self):
        return {node["name"]: node for node in self.listed()["nodes"]}

    def listed(self):
        return json.loads(corral("node", "list", "--json", self.bystander()).stdout)

    def rejoined(self, node, before):
        wait_until(lambda: "rejoined the cluster" in node.said()[before:], f"{node.name} comes back", 60)

    def goes_on(self, *nodes):
        for node in nodes:
            write(node.path("turn"), node.name.encode())
            for other in nodes:
                self.assertEqual(read(other.path("turn")), node.name.encode())

    def test_list(self):
        one, two, three = self.mount_all()
        for target in (self.bystander(), one.root):
            listed = json.loads(corral("node", "list", "--json", target).stdout)
            self.assertEqual(listed["votes"], {"node": NODES, "disk": NODES - 1, "expected": 2 * NODES - 1,
                                               "quorum": NODES, "quorate": True})
            self.assertEqual(sorted(node["name"] for node in listed["nodes"]), [node.name for node in self.nodes])
            for node in listed["nodes"]:
                self.assertEqual((node["state"], node["votes"], node["may_write"], node["fencing"], node["expelled"]),
                                 ("online", 1, True, self.FENCING, False))
                self.assertTrue(node["addresses"])
        self.assertIn(one.name, corral("node", "list", self.bystander()).stdout)
        self.assertNotIn("health-", corral("status", self.bystander()).stdout)
        self.umount_all()
        self.assertEqual({node["state"] for node in self.listed()["nodes"]}, {"offline"})

    def test_leave(self):
        one, two, three = self.mount_all()
        with open(three.path("held"), "wb") as held:
            done = corral("node", "leave", three.root, check=False)
            self.assertEqual(done.returncode, 8)
            self.assertIn("in use by process", done.stderr)
            self.assertIn(f"{os.getpid()} (python", done.stderr)
            held.write(b"kept")
        self.goes_on(one, two, three)
        # Of several mounts one must be named.
        self.assertIn("specify which one", corral("node", "leave", check=False).stderr)
        self.assertIn("has left the cluster", corral("node", "leave", three.root).stdout)
        three.process.wait(timeout=60)
        self.assertEqual(self.nodes_on_disk()[three.name]["state"], "offline")
        self.assertEqual(read(one.path("held")), b"kept")
        self.assertNotIn("fenced", one.said() + two.said())
        self.assertIn("not a Corral mount", corral("node", "leave", three.root, check=False).stderr)
        # A mount whose process stands still is not waited for without end. The other node would wake it: it stands too.
        for node in (one, two):
            os.kill(node.pid, signal.SIGSTOP)
        try:
            done = corral("node", "leave", "--timeout", "1", two.root, check=False)
        finally:
            for node in (one, two):
                os.kill(node.pid, signal.SIGCONT)
        self.assertEqual(done.returncode, 5)
        self.assertIn("still unmounting", done.stderr)
        two.process.wait(timeout=60)
        # A folder that is bound elsewhere keeps the node in the cluster, too.
        os.mkdir(one.path("folder"))
        elsewhere = tempfile.mkdtemp()
        self.addCleanup(os.rmdir, elsewhere)
        run("mount", "--bind", one.path("folder"), elsewhere)
        done = corral("node", "leave", one.root, check=False)
        self.assertEqual(done.returncode, 8)
        self.assertIn(f"is also mounted on {elsewhere}", done.stderr)
        run("umount", elsewhere)
        one.process.wait(timeout=60)
        one.start()
        wait_until(one.ready, "mounting again")
        # A process that has a copy of this host's mounts, as a container, keeps the node in the cluster.
        holder = subprocess.Popen(in_own_mounts("sleep", "600", keep=one.root))
        try:
            wait_until(lambda: read(f"/proc/{holder.pid}/comm") == b"sleep\n", "it has its own mounts")
            done = corral("node", "leave", one.root, check=False)
            self.assertEqual(done.returncode, 8)
            self.assertIn(f"another mount namespace, of process {holder.pid} (sleep)", done.stderr)
            self.assertEqual(self.nodes_on_disk()[one.name]["state"], "online")
        finally:
            holder.kill()
            holder.wait()
        one.process.wait(timeout=60)
        self.umount_all()

    def test_expelled(self):
        one, two, three = self.mount_all()
        write(three.path("left behind"), b"synced", sync=True)
        self.assertIn("has ever used", corral("node", "expel", "-y", self.bystander(), "nobody", check=False).stderr)
        done = run("sh", "-c", f"echo no | {tool('corral')} node expel '{self.bystander()}' {three.name}", check=False)
        self.assertEqual(done.returncode, 8)
        self.assertIn("nothing was done", done.stderr)
        self.goes_on(one, two, three)
        self.assertEqual(corral("fence", "status", one.root).stdout, corral("fence", "status", self.bystander()).stdout)
        self.put_out(three, one)
        wait_until(lambda: "cannot rejoin yet" in three.said(), f"{three.name} is told", 60)
        assert_logged(f"an operator has expelled node {three.name}", three)
        done = corral("status", three.root, check=False)
        self.assertEqual(done.returncode, 3, done.stderr)
        self.assertIn(f"an operator has expelled node {three.name}", done.stdout)
        self.goes_on(one, two)
        self.assertEqual(read(one.path("left behind")), b"synced")
        self.assertEqual(self.listed()["expelled"], [three.name])
        self.assertIn("is expelled already",
                      corral("node", "expel", "-y", self.bystander(), three.name, check=False).stderr)
        self.assertIn(three.name, corral("status", self.bystander()).stdout)
        # Another process under the name is refused at once.
        run("umount", three.root)
        three.process.wait(timeout=60)
        three.start()
        self.assertNotEqual(three.process.wait(timeout=60), 0)
        # Let in again it does not wait to be told.
        corral("node", "admit", self.bystander(), three.name)
        self.assertIn("is not expelled", corral("node", "admit", self.bystander(), three.name, check=False).stderr)
        three.start()
        wait_until(three.ready, "mounting again", 90)
        self.goes_on(one, two, three)
        # The one that leads, too; and it comes back by itself.
        before = len(one.said())
        self.put_out(one, two)
        self.goes_on(two, three)
        corral("node", "admit", self.bystander(), one.name)
        self.rejoined(one, before)
        self.goes_on(one, two, three)
        self.umount_all()

    def put_out(self, node, other):
        done = corral("node", "expel", "-y", other.root if self.MOUNT_NAMES_DEVICE else self.bystander(), node.name)
        self.assertIn(f"node {node.name} is out of the cluster", done.stdout)
        self.assertEqual(self.nodes_on_disk()[node.name]["state"], "offline")


class OnFile(Story, cluster.ClusterTest):
    FENCING = "locks"
    MOUNT_NAMES_DEVICE = True


class OnLun(Story, cluster.ClusterTest):
    """Through the disk's reservation, as one more registrant."""

    FENCING = "reservations"
    MOUNT_NAMES_DEVICE = False
    prepare = cluster.OnLun.prepare
    bystander = cluster.OnLun.bystander
    new_node = cluster.OnLun.new_node


class ByHand(cluster.ClusterTest):
    def prepare(self):
        self.loops = []
        for _ in range(NODES + 1):
            self.loops.append(run("losetup", "--find", "--show", self.image).stdout.strip())
            self.addCleanup(run, "losetup", "--detach", self.loops[-1])
        corral("config", "set", self.loops[NODES], "fence", "manual")

    def new_node(self):
        number = len(self.nodes) + 1
        return self.keep(Node(self.folder, number, self.loops[number - 1], f"addr=127.0.0.1,port={free_port()}"))

    def test_expelled(self):
        """The disk lets it write until an operator says otherwise; the command says so and does not wait for that."""
        one, two, three = self.mount_all()
        disk = self.loops[NODES]
        done = corral("node", "expel", "-y", disk, three.name, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(f"corral fence ack {disk} {three.name}", done.stdout)
        self.assertNotIn("recovered node", one.said() + two.said())
        run("umount", three.root)
        three.process.wait(timeout=60)
        corral("fence", "ack", "-y", disk, three.name)
        self.wait_for_recovery(one, two)
        self.umount_all()


class Waits(cluster.ClusterTest):
    """corral status says for which node processes wait."""

    prepare = ByHand.prepare
    new_node = ByHand.new_node

    def start(self, *command):
        process = subprocess.Popen(command)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def shown(self, node, words):
        said = lambda: corral("status", "--local", node.root, check=False).stdout
        wait_until(lambda: words in said(), f"status says: {words}", 30)
        return said()

    def test_frozen(self):
        one, two, _ = self.mount_all()
        files = [two.path(f"file{number}") for number in range(16)]
        for file in files:
            write(file, b"")
        corral("freeze", one.root)
        threads = "import os, sys, threading\nfor f in sys.argv[1:]: threading.Thread(target=os.utime, args=[f]).start()"
        waiting = [self.start(sys.executable, "-c", threads, *files[:4])]
        self.shown(two, "with 4 requests, for the end of a freeze: node node-1 has frozen the volume")
        waiting += [self.start("chmod", "600", file) for file in files[4:]]
        self.assertIn("corral locks", self.shown(two, "3 more processes"))
        corral("thaw", one.root)
        for process in waiting:
            process.wait(timeout=30)
        self.umount_all()

    def test_file_lock_during_a_freeze(self):
        one, two, _ = self.mount_all()
        with open(one.path("locked"), "w") as held:
            fcntl.flock(held, fcntl.LOCK_EX)
            with open(two.path("locked")) as wanted:
                waiter = subprocess.Popen(["flock", "0"], stdin=wanted)
            self.addCleanup(waiter.kill)
            corral("freeze", one.root)
            self.assertNotRegex(self.shown(two, "(flock)"), r"\(flock\).*frozen")
            fcntl.flock(held, fcntl.LOCK_UN)
            self.assertEqual(waiter.wait(timeout=30), 0)
            corral("thaw", one.root)
        self.umount_all()

    def test_dead(self):
        corral("config", "set", self.loops[NODES], "quorum", "majority")
        one, two, three = self.mount_all()
        write(three.path("file"), b"")
        three.kill()
        self.start("cat", one.path("file"))
        self.assertNotIn("quorum", self.shown(one, "node node-3 has died and is not recovered yet"))
        two.kill()
        self.shown(one, "no quorum (1 of the 2 votes needed)")
        self.assertEqual(len(cluster.status(one.root)[1]["mount"]["cluster"]["not_recovered"]), 2)

    def test_lock(self):
        corral("config", "set", self.loops[NODES], "failure-timeout", "10s")
        one, two, _ = self.mount_all()
        write(two.path("file"), b"")
        two.send_signal(signal.SIGSTOP)
        reader = self.start("cat", one.path("file"))
        said = self.shown(one, "(cat)")
        two.send_signal(signal.SIGCONT)
        self.assertRegex(said, r"for inode \d+: (blocked by node node-2|node node-\d masters the lock)")
        reader.wait(timeout=30)
        self.umount_all()


class SmallPackets(cluster.LunTest):
    """The wire of one node takes no large packets any more."""

    nodes_count = 2

    def test_named_by_the_node_that_is_out(self):
        for name in self.network.names:
            run("ip", "-n", name, "link", "set", "eth0", "gso_max_segs", "1")
            # The way to the disk stays sound.
            run("ip", "-n", name, "route", "add", self.target.address, "dev", "eth0", "mtu", "576")
        one, two = self.mount_all()
        for number in range(200):
            write(one.path(f"file{number}"), b"")
        run("ip", "link", "set", self.network.wire(2), "mtu", "576")
        # Its messages are the first that do not arrive.
        listing = subprocess.Popen(["ls", "-l", two.root], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(listing.wait)
        self.addCleanup(listing.kill)
        said = lambda: corral("status", "--local", two.root, check=False).stdout
        wait_until(lambda: all(words in said() for words in ("has lost this node", "those of 1500 bytes")),
                   "the node that is out names the packet size", 60)
        found = corral("doctor", two.root, check=False).stdout
        self.assertRegex(found, "problem +packet size .*those of 1500 bytes")
        self.assertRegex(found, "problem +mount .*has lost this node")
        run("ip", "link", "set", self.network.wire(2), "mtu", "1500")
        wait_until(lambda: "rejoined the cluster" in two.said(), "it comes back", 60)
        self.assertNotIn("Poor link", said())
        self.umount_all()


class SplitOnFile(cluster.ClusterTest):
    """Two containers on one image file, which cannot keep a process from writing."""

    nodes_count = 2

    def prepare(self):
        self.network = cluster.Network(self.nodes_count)
        self.addCleanup(self.network.end)

    def new_node(self):
        number = len(self.nodes) + 1
        return self.keep(Node(self.folder, number, self.image, "port=7007", self.network.inside(number)))

    def test_the_node_that_is_out_ends_by_itself(self):
        one, two = self.mount_all()
        write(two.path("file"), b"synced", sync=True)
        run("ip", "link", "set", self.network.wire(2), "down")
        self.wait_for_recovery(one)
        self.assertEqual(read(one.path("file")), b"synced")
        run("ip", "link", "set", self.network.wire(2), "up")
        wait_until(lambda: "rejoined the cluster" in two.said(), "it comes back", 60)
        self.umount_all()


class Health(cluster.ClusterTest):
    """A program of the operator's says how sound a node is; the nodes go on together whatever it says."""

    def prepare(self):
        self.unreachable = os.path.join(self.folder, "gateway does not answer")
        program = os.path.join(self.folder, "look")
        with open(program, "w", encoding="utf-8") as script:
            script.write(f"#!/bin/sh\ntest ! -e '{self.unreachable}' || {{ echo no answer; exit 1; }}\n")
        os.chmod(program, 0o755)
        for setting, value in (("program", program), ("interval", "1s"), ("failures", "2")):
            corral("config", "set", self.image, f"health-{setting}", value)

    def healths(self):
        nodes = json.loads(corral("status", "--json", self.image).stdout)["cluster"]["nodes"]
        return {node["health"] for node in nodes}

    def test_health(self):
        one, two, three = self.mount_all()
        self.assertEqual(self.healths(), {100})
        write(self.unreachable, b"")
        wait_until(lambda: self.healths() == {0}, "all nodes say that they are not sound", 30)
        said = corral("status", self.image).stdout
        self.assertIn("Health 0", said)
        self.assertIn("health-failures 2", said)
        wait_until(lambda: "2 failures in a row: exit status 1: no answer" in one.said(), "the log says why", 10)
        write(one.path("file"), b"all the same")
        self.assertEqual(read(three.path("file")), b"all the same")
        os.unlink(self.unreachable)
        wait_until(lambda: self.healths() == {100}, "all are sound again", 30)
        for node in self.nodes:
            self.assertNotIn("fenced", node.said())
        self.umount_all()


if __name__ == "__main__":
    if shutil.which("tgtd") is None:
        print("SKIPPED: there is no tgtd (package tgt)")
        sys.exit(support.SKIPPED)
    support.main()
