#!/usr/bin/python3
"""What the driver does for the monitor, and about a mount that hangs."""

import contextlib
import json
import os
import signal
import socket
import urllib.error
import urllib.request

import support
from csi_ownership import Fences
from csi_support import ONCE, Code, capability
from iscsi import free_port
from support import run, tool, wait_until

MANY = capability()
# The mount kills only writers, and this container would be one only later.
IDLE = "import signal; print(flush=True); signal.pause()"
DIRECT_WRITER = """import mmap, os, sys
file, block = os.open(sys.argv[1] + "/direct", os.O_RDWR | os.O_CREAT | os.O_DIRECT), mmap.mmap(-1, 65536)
os.pwrite(file, block, 0)
print(flush=True)
while True:
    os.pwrite(file, block, 0)
"""


class Failover(Fences):
    port: int

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.port = free_port()
        cls.restart("--evictable", "--metrics")

    @classmethod
    def restart(cls, *options):
        cls.two.kill()
        cls.two.options = [f"--health-port={cls.port}", "--report-address=127.0.0.3", *options]
        cls.two.start()

    def setUp(self):
        super().setUp()
        wait_until(self.is_enabled, "node two enables evictions")

    def is_enabled(self):
        return (self.one.root / "kubernetes/evictions/two/enabled").exists()

    def ask(self, command, **fields):
        """The request of a monitor on node one."""
        with socket.socket(socket.AF_UNIX) as link:
            link.connect(str(self.one.state / "controller/monitor.sock"))
            link.sendall(json.dumps({"command": command, "volume": "shared", "node": "two", **fields}).encode() + b"\n")
            with link.makefile() as reply:
                return json.load(reply)

    def page(self, path):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.3:{self.port}{path}", timeout=30) as reply:
            return reply.read().decode()

    def report(self):
        return json.loads(self.page("/volumes"))["volumes"]["shared"]

    def fence_and_evict(self, *pods):
        with self.rejoining() as mount, self.stopped(mount):
            wait_until(lambda: self.ask("evictable")["ok"], "node two is fenced", 60)
            self.assertTrue(self.ask("evict", pods=pods)["ok"])

    def test_an_evicted_pod_never_writes_again(self):
        evicted, other = (self.publish(self.two, pod, MANY) for pod in ("uid-1", "uid-2"))
        containers = [self.container(target, IDLE) for target in (evicted, other)]
        with self.without_driver():
            self.fence_and_evict("uid-1")
            self.assertEqual([one.poll() for one in containers], [-signal.SIGKILL] * 2)
            self.assert_unwritable(evicted)
            wait_until(lambda: run("touch", str(other / "file"), check=False).returncode == 0, "the other pod is back")
            self.assert_unwritable(evicted)
        self.assertIn("evicted", self.refused(Code.FAILED_PRECONDITION, self.two.publish, self.claim, "uid-1"))
        self.assert_unwritable(evicted)
        self.assertIn("evicted", self.condition(self.two, evicted).message)
        self.assertIn("uid-1", self.ask("evicted")["pods"])
        # As after a reboot, before kubelet has heard of the deletion.
        self.two.unpublish(self.claim, evicted)
        self.assertIn("evicted", self.must_wait(self.two, "uid-1", MANY))

    def test_an_evicted_pod_loses_its_exclusive_claim_before_another_takes_it(self):
        target = self.publish(self.two, "uid-3")
        self.fence_and_evict("uid-3")
        wait_until(lambda: "evicted" in self.condition(self.two, target).message, "the driver has read the record")
        self.assert_unwritable(target)
        (self.take_over() / "file").touch()

    def test_a_member_keeps_its_pods(self):
        target = self.publish(self.two, "uid-4", MANY)
        self.assertIn("has not fenced node two", self.ask("evict", pods=["uid-4"])["error"])
        self.assertIn("--evictable", self.ask("evict", node="stranger", pods=["uid-4"])["error"])
        self.assertIn("not the UID", self.ask("evict", pods=["../uid-4"])["error"])
        self.assertNotIn("uid-4", self.ask("evicted")["pods"])
        (target / "file").touch()

    def test_the_option_changes_under_running_pods(self):
        target = self.publish(self.two, "uid-5", ONCE)
        container = self.container(target, IDLE)
        self.addCleanup(self.restart, "--evictable", "--metrics")
        self.restart()
        wait_until(lambda: not self.is_enabled(), "node two disables evictions")
        self.assertRaisesRegex(urllib.error.HTTPError, "404", self.page, "/metrics/shared")
        keeper = self.keeper()
        self.restart("--evictable")
        wait_until(self.is_enabled, "node two enables evictions")
        wait_until(lambda: not os.path.exists(f"/proc/{keeper}/exe"), "a new keeper replaces the old one")
        self.must_wait(self.one)
        self.assertIsNone(container.poll())

    @contextlib.contextmanager
    def dropping(self, match):
        with self.rejoining():
            run("nft", "add table ip cut; add chain ip cut out { type filter hook output priority 0; }; "
                f"add rule ip cut out {match} drop")
            try:
                wait_until(lambda: not self.report()["usable"], "the report tells of the loss", 30)
                yield
            finally:
                run("nft", "delete table ip cut")
        wait_until(lambda: self.report()["usable"], "the node is usable again", 60)

    def without_disk(self):
        """The initiator would keep the requests waiting for 120 s."""
        return self.dropping(f"ip daddr 127.0.0.2 tcp dport {self.target.port}")

    def test_a_node_whose_disk_hangs_is_drained(self):
        target = self.publish(self.two, "uid-6")
        container = self.container(target, DIRECT_WRITER)
        with self.without_disk():
            self.refused(Code.UNAVAILABLE, self.two.publish, "shared/any", "uid-7")
            self.assertEqual(container.wait(60), -signal.SIGKILL)
            self.assertIn("to end its incarnation", self.two.log.read_text())
            self.two.unpublish(self.claim, target)
            self.take_over()

    def test_a_look_at_a_sub_path_does_not_hang_with_the_disk(self):
        sub_path = self.sub_path(self.publish(self.two, "uid-8", MANY))
        with self.without_disk():
            self.assertNotEqual(run("stat", str(sub_path / "file"), check=False, timeout=80).returncode, 0)
        wait_until(lambda: run("touch", str(sub_path / "file"), check=False).returncode == 0, "the cover is gone", 60)

    def test_a_node_that_keeps_trying_to_join_is_evictable(self):
        def state():
            nodes = json.loads(run(tool("corral"), "node", "list", "--json", str(self.one.root)).stdout)["nodes"]
            return [node["state"] for node in nodes if node["name"] == "two"]

        target = self.publish(self.two, "uid-9", MANY)
        ports = ",".join(driver.volumes["shared"]["options"].rpartition("=")[2] for driver in (self.one, self.two))
        with self.dropping(f"tcp dport {{ {ports} }}"):
            wait_until(lambda: state() == ["joining"], "node two tries to join", 60)
            self.assertEqual(self.ask("evict", pods=["uid-9"]).get("error"), None)
        wait_until(lambda: "evicted" in self.condition(self.two, target).message, "the driver has read the record")
        self.assert_unwritable(target)

    def test_changes_that_need_a_new_mount(self):
        def changed_after(**fields):
            self.two.volumes["shared"] = {**before, **fields}
            self.restart("--evictable", "--metrics")
            wait_until(lambda: "changed" in self.report(), "the first check")
            return self.report()["changed"]

        before = self.two.volumes["shared"]
        self.addCleanup(changed_after)
        run(tool("corral"), "upgrade", str(self.two.root))
        self.assertEqual(changed_after(formatOn="nobody"), [])
        self.assertEqual(changed_after(device=before["device"] + "-new"), ["device"])
        self.assertEqual(changed_after(options=before["options"] + ",noatime"), ["options"])
        run(tool("corral"), "node", "leave", str(self.two.root))
        self.two.create("any")
        wait_until(lambda: self.report().get("changed") == [], "the change is in effect")
        self.assertEqual(changed_after(), ["options"])
        run(tool("corral"), "node", "leave", str(self.two.root))

    def test_metrics_and_capacity(self):
        self.assertRegex(self.page("/metrics/shared"), r"(?s)\ncorral_serving 1\n.*# EOF\n$")
        whole = self.ask("capacity", parameters={"volume": "shared"})
        half = self.ask("capacity", parameters={"volume": "shared", "overcommit": "0.5"})
        self.assertLess(half["largest_claim_bytes"], whole["largest_claim_bytes"] / 2)
        self.assertEqual(half["available_bytes"], self.one.controller.GetCapacity(
            parameters={"volume": "shared", "overcommit": "0.5"}).available_capacity)


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
