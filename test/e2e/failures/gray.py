#!/usr/bin/env python3
"""A slow disk or a bad link costs no healthy node. The cluster has the default failure timeout.

  CORRAL_GRAY_ROUNDS  also run the long tests, with each host as the lossy one so many times
"""

import os
import subprocess
import time

import support
from cluster import RECOVERY_SECONDS, LunTest, Node, assert_logged, status, together, write
from impairments import SlowTarget, at_random, dropping
from support import run, tool, wait_until

ROUNDS = int(os.environ.get("CORRAL_GRAY_ROUNDS", "0"))
LOST = "fail with EIO until they are closed"
LOAD = """cd $1; mkdir -p $2/tree; cd $2; truncate -s 20G thin
    head -c $(($3 * 4096)) /dev/zero | split -a 4 -b 4096 - tree/f; sync tree
    job="fio --ioengine=libaio --direct=1 --fallocate=none --iodepth=128 --name=job"
    $job --filename=thin --rw=randwrite --bs=4k --number_ios=$3 --norandommap --end_fsync=1
    dd if=/dev/zero of=stream bs=1M count=32 conv=fsync; fallocate -l 16M allocated
    $job --filename=stream --rw=read --bs=1M --numjobs=2
    rm -r tree thin; sync ."""


class GrayTest(LunTest):
    def prepare(self):
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "5s")
        super().prepare()

    def assert_only_loses(self, faulty: Node) -> None:
        healthy = [node for node in self.nodes if node is not faulty]
        wait_until(lambda: any(LOST in node.said() for node in self.nodes), "an eviction", 300)
        assert_logged(LOST, faulty)
        self.wait_for_recovery(*healthy)
        for node in healthy:
            write(node.path(node.name), b"works", sync=True)
            self.assertNotIn(LOST, node.said())

    def finish_after_rejoin(self, node: Node) -> None:
        wait_until(lambda: status(node.root)[0] == 0, "the rejoin", RECOVERY_SECONDS)
        self.umount_all()


class SlowDisk(GrayTest):
    def check(self, iops: int, megabytes: int) -> None:
        self.target.administer("--op", "update", "--mode", "logicalunit", "--tid", "1", "--lun", "1", "--params",
                               "thin_provisioning=1")
        slow = SlowTarget(self.target.address, self.target.port)
        self.addCleanup(slow.stop)
        self.target.port = slow.port
        one, two, three = self.mount_all()
        with slow.limited(iops, megabytes * 1e6):
            together(lambda node: run("sh", "-ec", LOAD, "sh", node.root, node.name, str(min(iops, 3000)), timeout=600),
                     self.nodes)
            run("fstrim", one.root, timeout=600)
            worst = [node["heartbeat_worst_ms"] for node in status(one.root)[1]["cluster"]["nodes"]]
            run("sh", "-ec", "cd $0; seq 300 | split -l 1; sync .", three.path(three.name), timeout=600)
            three.kill()
            self.wait_for_recovery(one, two)
        worst += [node["heartbeat_worst_ms"] for node in status(one.root)[1]["cluster"]["nodes"]]
        print(f"{iops} IOPS, {megabytes} MB/s: the worst heartbeat took {max(worst)} ms")
        self.assertLess(max(worst), 5000 / 4 - 100)
        self.assertGreater(max(worst), 30)
        for node in self.nodes:
            self.assertNotIn(LOST, node.said())
        self.umount_all()

    def test_small_cloud_disk(self):
        self.check(500, 25)

    def test_a_stall_is_reported(self):
        one, _, _ = self.mount_all()
        run("sh", "-c", f"kill -STOP {self.target.process.pid}; sleep 3.3; kill -CONT {self.target.process.pid}")
        wait_until(lambda: "Warning: heartbeats of node node-2" in run(tool("corral"), "status", one.root,
                                                                       check=False).stdout, "the warning")
        self.assertGreater(status(one.root)[1]["mount"]["cluster"]["heartbeat"]["worst_seconds"], 3)
        self.assertIn("reduce the load", run(tool("corral"), "doctor", self.bystander(), check=False).stdout)
        self.umount_all()
        assert_logged("a heartbeat took", one)
        for node in self.nodes:
            self.assertNotIn("the clock of", node.said())
            self.assertNotIn(LOST, node.said())


class BadLink(GrayTest):
    def check(self, number: int, packets: str) -> None:
        """Only one of the faulty host's links is busy, so that one breaks first."""
        self.mount_all()
        faulty, partner = self.nodes[number - 1], self.nodes[number % 3]
        run("sh", "-ec", "mkdir $0; cd $0; touch $(seq 300)", partner.path("busy"))
        with dropping(self.network.inside(number), packets):
            with subprocess.Popen(["sh", "-c", "while ls -l $0 && touch $1/*; do :; done", faulty.path("busy"),
                                   partner.path("busy")], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as user:
                try:
                    self.assert_only_loses(faulty)
                finally:
                    user.kill()
        for node in self.nodes:
            node.wait_until_unused()
        self.finish_after_rejoin(faulty)

    def test_large_packets_are_lost(self):
        self.check(1, "meta length > 1200")


class PulledCable(GrayTest):
    nodes_count = 2

    def pull_first_cable(self) -> None:
        """The cluster's address is on a bridge, which a guest keeps up."""
        run("sh", "-ec", "ip link add switch up type bridge")
        self.addCleanup(run, "sh", "-c", "for link in switch port1 port2; do ip link delete $link; done", check=False)
        for number, name in enumerate(self.network.names[:2], 1):
            run("sh", "-ec", f"""ip link add port{number} up master switch type veth peer name eno1 netns {name}
                ip="ip -n {name}"; $ip link add vmbr0 up type bridge; $ip link set eno1 up master vmbr0
                $ip link add veth100 up master vmbr0 type veth peer name guest; $ip link set guest up
                $ip addr add 10.199.0.{number}/24 dev vmbr0""")
            self.options = (f"addr=10.199.0.{number}",)
            self.new_node().start()
            wait_until(self.nodes[-1].ready, "the mount", 90)
        time.sleep(1)
        run("ip", "link", "set", "port1", "down")

    def test_the_host_without_carrier_leaves(self):
        self.pull_first_cable()
        self.assert_first_leaves()

    def test_it_leaves_also_if_it_is_upgraded(self):
        self.pull_first_cable()
        run(tool("corral"), "upgrade", self.nodes[0].root, check=False)
        self.assert_first_leaves()

    def assert_first_leaves(self) -> None:
        self.assert_only_loses(self.nodes[0])
        run("ip", "link", "set", "port1", "up")
        self.finish_after_rejoin(self.nodes[0])


def add_test(case: type, name: str, *arguments: object) -> None:
    setattr(case, name, lambda self: self.check(*arguments))


for limits in ((120, 1000), (500, 1000), (3000, 1000), (100_000, 25)) if ROUNDS else ():
    add_test(SlowDisk, f"test_{limits[0]}_iops", *limits)
for turn in range(3 * ROUNDS):
    losses = ("meta length > 1200", at_random(30), at_random(45), at_random(60), at_random(80))
    add_test(BadLink, f"test_turn_{turn:02}", turn % 3 + 1, losses[turn % len(losses)])

if __name__ == "__main__":
    support.main()
