#!/usr/bin/env python3
"""A web server with a floating address runs on exactly one of three nodes, through any node failure."""

import http.client
import json
import os
import signal
import sys
import threading
import time
import unittest
import unittest.mock

import cluster
import support
from cluster import FAILURE_TIMEOUT_SECONDS
from stand_in_systemd import StandIn
from support import run, tool, wait_until

SERVER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "service_recorder.py")
# The server's start counts as downtime. The python3 in PATH may be a wrapper, and site packages may be many.
PYTHON = (sys.executable, "-IS")
# The outage that clients may see after a process exits, and after a node has to be declared dead.
GAP_AFTER_END = 2
GAP_AFTER_SILENCE = FAILURE_TIMEOUT_SECONDS + 2


class Client(threading.Thread):
    """Polls the server, and records which node replied when."""

    def __init__(self, address):
        super().__init__(daemon=True)
        self.address = address
        self.answers = []
        self.ended = False
        self.start()

    def run(self):
        while not self.ended:
            connection = http.client.HTTPConnection(self.address, 8080, timeout=0.2)
            try:
                connection.request("GET", "/")
                self.answers.append((time.monotonic(), connection.getresponse().read().decode()))
            except (OSError, http.client.HTTPException):
                pass
            connection.close()
            time.sleep(0.02)

    def node(self):
        """The node that replied last, if the reply is recent."""
        when, node = self.answers[-1] if self.answers else (0, None)
        return node if time.monotonic() - when < 0.3 else None

    def gap_since(self, begin):
        times = [begin, *(when for when, _ in self.answers if when > begin)]
        return max(after - before for before, after in zip(times, times[1:]))


class Services(cluster.OnLun):
    options = ("services",)

    def prepare(self):
        super().prepare()
        self.record = os.path.join(self.folder, "record")
        self.address = f"{self.network.subnet}.100"
        self.systemd = StandIn(os.path.join(self.folder, "systemd"),
                               [*PYTHON, SERVER, "unit", self.address, self.record])
        self.addCleanup(self.systemd.end)
        self.enterContext(unittest.mock.patch.dict(os.environ, PATH=f"{self.systemd.folder}:{os.environ['PATH']}"))

    def service(self, *arguments, node=0, check=True):
        return run(tool("corral"), "service", arguments[0], "-m", self.nodes[node].root, *arguments[1:], check=check)

    def listed(self, node):
        return json.loads(self.service("list", "--json", node=node).stdout)["services"]

    def lives(self):
        """The first and last timestamp of each server process."""
        found = {}
        with open(self.record) as lines:
            for line in lines:
                name, process, when = line.split()
                first, _ = found.get((name, process), (float(when), None))
                found[name, process] = first, float(when)
        return sorted((first, last, *runner) for runner, (first, last) in found.items())

    def check_one_at_a_time(self):
        lives = self.lives()
        for before, after in zip(lives, lives[1:]):
            self.assertLess(before[1], after[0], f"two ran at the same time: {before} {after}")
        return lives

    def add_web(self, *more):
        command = f'exec {" ".join(PYTHON)} {SERVER} $(basename $CORRAL_MOUNT) {self.address} {self.record}'
        prefer = ",".join(node.name for node in self.nodes)
        return self.service("add", "web", "--command", command, "--address", f"{self.address}/24", "--prefer", prefer, *more)

    def serving(self):
        """The node that clients reach."""
        wait_until(lambda: self.client.node() is not None, "a node serves")
        return next(node for node in self.nodes if node.root.endswith(self.client.node()))

    def strike(self, what, most):
        """Applies the fault to the serving node, and returns that node. Another node must take over within the time
        limit."""
        struck = self.serving()
        others = {os.path.basename(node.root) for node in self.nodes if node is not struck}
        begin = time.monotonic()
        what(struck)
        wait_until(lambda: self.client.node() in others, "another node serves", 30)
        logs = "".join(node.said() for node in self.nodes)
        self.assertLess(self.client.gap_since(begin), most, f"fault at {begin}, servers {self.lives()}\n{logs}")
        return struck

    def kill_server(self, _):
        os.kill(int(self.lives()[-1][3]), signal.SIGKILL)

    def guard_of(self, node):
        return int(run("pgrep", "-P", str(node.pid), "-x", "corral-service").stdout)

    def kill_while_guard_is_slow(self, node):
        """No other node may take the service over before the guard has stopped it."""
        with open("/proc/mounts") as mounts:
            tops = [line.split()[1] for line in mounts if line.split()[2] == "cgroup2"]
        if not tops:
            return node.process.kill()
        group = os.path.join(tops[0], f"corral-test-{os.getpid()}")
        os.mkdir(group)
        for file, text in (("cgroup.procs", str(self.guard_of(node))), ("cgroup.freeze", "1")):
            with open(os.path.join(group, file), "w") as control:
                control.write(text)
        try:
            wait_until(lambda: b"frozen 1" in cluster.read(os.path.join(group, "cgroup.events")), "the guard stands still")
            node.process.kill()
            time.sleep(1)  # an ordinary failover takes half as long
            self.check_one_at_a_time()
            self.assertEqual(self.client.node(), os.path.basename(node.root))
        finally:
            with open(os.path.join(group, "cgroup.freeze"), "w") as control:
                control.write("0")
            wait_until(lambda: not cluster.read(os.path.join(group, "cgroup.procs")), "the guard ends")
            os.rmdir(group)

    def mount_again(self, node):
        node.process.wait()
        run("umount", "-l", node.root)
        node.start()
        wait_until(node.ready, f"{node.name} mounts again", 60)

    def illness(self, node):
        """The file that makes the health check fail on that node."""
        return os.path.join(self.folder, f"ill-{os.path.basename(node.root)}")

    def make_ill(self, node):
        number = self.nodes.index(node)
        wait_until(lambda: self.listed(number)[0]["state"] == "running", "a first check has succeeded")
        cluster.write(self.illness(node), b"")

    def has_address(self):
        """The nodes that have the service's address."""
        return [node.name for node, space in zip(self.nodes, self.network.names)
                if f" {self.address}/" in run("ip", "-n", space, "-4", "addr").stdout]

    def wire(self, node, state):
        run("ip", "-n", self.network.names[self.nodes.index(node)], "link", "set", "eth0", state)

    def left_behind(self):
        """The cgroups of services on this machine."""
        with open("/proc/mounts") as mounts:
            tops = [line.split()[1] for line in mounts if line.split()[2] == "cgroup2"]
        return [name for top in tops for name in os.listdir(top) if name.startswith(("corral-web-", "corral-unit-"))]

    def test_one_server_whatever_happens(self):
        groups = self.left_behind()
        self.mount_all()
        check = f"test ! -e {self.folder}/ill-$(basename $CORRAL_MOUNT)"
        self.assertIn("web runs on node-1",
                      self.add_web("--check", check, "--check-interval", "1", "--check-failures", "2").stdout)
        self.assertEqual(self.has_address(), ["node-1"])
        self.client = Client(self.address)
        self.addCleanup(setattr, self.client, "ended", True)
        self.strike(self.kill_server, GAP_AFTER_END)
        ill = self.strike(self.make_ill, GAP_AFTER_END)
        os.unlink(self.illness(ill))
        # Only the guard is left to stop the server.
        self.mount_again(self.strike(lambda node: node.process.kill(), GAP_AFTER_END))
        self.mount_again(self.strike(self.kill_while_guard_is_slow, GAP_AFTER_END))
        paused = self.strike(lambda node: os.kill(node.pid, signal.SIGSTOP), GAP_AFTER_SILENCE)
        before = len(paused.said())
        os.kill(paused.pid, signal.SIGCONT)
        wait_until(lambda: "rejoined the cluster" in paused.said()[before:], f"{paused.name} comes back", 60)
        cut_off = self.strike(lambda node: self.wire(node, "down"), GAP_AFTER_SILENCE)
        before = len(cut_off.said())
        self.wire(cut_off, "up")
        wait_until(lambda: "rejoined the cluster" in cut_off.said()[before:], f"{cut_off.name} comes back", 60)
        self.assertEqual(self.has_address(), [self.serving().name])
        self.orders()
        self.unit()
        self.assertGreaterEqual(len(self.check_one_at_a_time()), 13)
        self.assertEqual(self.left_behind(), groups)
        self.umount_all()

    def orders(self):
        """The administrator's commands work from any node."""
        other = next(node for node in self.nodes if node is not self.serving())
        self.assertIn(f"web runs on {other.name}", self.service("move", "web", other.name).stdout)
        wait_until(lambda: self.serving() is other, "clients reach it there")
        for number in range(3):
            wait_until(lambda: self.listed(number)[0]["node"] == other.name, "every node knows where it runs")
        self.assertIn("web is stopped", self.service("stop", "web").stdout)
        self.assertEqual(self.has_address(), [])
        last = self.lives()[-1]
        self.assertIn("web runs on", self.service("start", "web", node=1).stdout)
        wait_until(lambda: self.lives()[-1][0] > last[1], "it runs again")
        self.assertEqual(self.service("add", "web", "--command", "true", check=False).returncode, 8)
        self.assertIn("web is removed", self.service("remove", "web", node=2).stdout)
        wait_until(lambda: not self.listed(0), "it is forgotten")

    def unit(self):
        """A systemd unit that restarts automatically."""
        unit = ("add", "unit", "--unit", "web.service", "--address", f"{self.address}/24", "--prefer", "node-1")
        self.systemd.enabled = True
        self.assertEqual(self.service(*unit, "--timeout", "2", check=False).returncode, 1)
        self.assertIn("systemctl disable", "".join(self.listed(number)[0]["trouble"] for number in range(3)))
        self.systemd.enabled = False
        self.runs_anew(lambda: self.assertIn("unit runs on node-", self.service("start", "unit").stdout))
        killed = self.holder()
        self.runs_anew(killed.process.kill)
        killed.process.wait()
        run("umount", "-l", killed.root)
        # Only its guard is killed. The mount starts another guard to stop the unit.
        self.runs_anew(lambda: os.kill(self.guard_of(self.holder()), signal.SIGKILL))
        # Leaving stops the local services first. If the leave is refused, they may run here again at once.
        left = self.holder()
        with open(left.path("in use"), "w"):
            self.runs_anew(lambda: self.assertIn("in use", run(tool("corral"), "node", "leave", left.root, check=False).stderr))
            self.listed(self.nodes.index(left))
        left = self.holder()
        self.runs_anew(lambda: run(tool("corral"), "node", "leave", left.root))
        left.process.wait(timeout=60)
        self.assertNotIn(self.holder(), (killed, left))
        self.service("remove", "unit", node=self.nodes.index(self.holder()))
        self.assertEqual(self.has_address(), [])

    def runs_anew(self, what):
        """The service restarts afterwards, in another process."""
        before = len(self.lives())
        what()
        wait_until(lambda: len(self.lives()) > before, "it runs again")

    def holder(self):
        return next(node for node in self.nodes if node.name in self.has_address())


# Run only the tests defined here, not the inherited cluster tests.
for name in dir(Services):
    if name.startswith("test_") and name not in vars(Services):
        setattr(Services, name, None)

if __name__ == "__main__":
    support.main()
