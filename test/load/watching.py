#!/usr/bin/env python3
"""Measures what the accounting for corral top --cluster costs, and checks that its memory is bounded.

CORRAL_OTHER_TOOLS may name the programs of another build, whose cost without a watcher is then compared."""

import json
import os
import statistics
import subprocess
import sys
import time
import unittest

sys.path.append(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../e2e"))
import support  # noqa: E402
from cluster import ClusterTest, Node  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

ROUNDS = int(os.environ.get("CORRAL_ROUNDS", "41"))
OTHER = os.environ.get("CORRAL_OTHER_TOOLS", "")
FILES, PROCESSES = 1_000_000, 10_000
# Each child makes a request every two seconds, from the moment at which all exist.
CROWD = """
import os, sys, time
gate, opener = os.pipe()
for number in range(int(sys.argv[2])):
    if os.fork() == 0:
        os.close(opener)
        os.read(gate, 1)
        time.sleep(number % 2000 / 1000)
        while True:
            os.stat(sys.argv[1])
            time.sleep(2)
os.close(opener)
print(flush=True)
time.sleep(3600)
"""


def server_of(node: Node) -> int:
    assert node.process is not None
    return node.pid


def resident_mib(node: Node) -> float:
    with open(f"/proc/{server_of(node)}/statm") as pages:
        return int(pages.read().split()[1]) * os.sysconf("SC_PAGESIZE") / (1 << 20)


def seconds_for_calls(node: Node, calls: int = 20_000) -> float:
    """A stat is the cheapest request, so the accounting has its largest share there."""
    paths = [node.path(node.name, str(number % 100)) for number in range(calls)]
    begun = time.perf_counter()
    for path in paths:
        os.stat(path)
    return time.perf_counter() - begun


class Watching(ClusterTest):
    nodes_count = 2
    spare_journals = 1

    def prepare(self) -> None:
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "60s")
        self.worker, self.idle = self.mount_all()

    def tearDown(self) -> None:
        self.umount_all()

    def watch(self, interval: str = "1") -> subprocess.Popen[bytes]:
        watcher = subprocess.Popen([tool("corral"), "top", "--cluster", "--json", "-i", interval, self.idle.root],
                                   stdout=subprocess.PIPE)
        self.addCleanup(watcher.communicate)
        self.addCleanup(watcher.kill)
        return watcher

    def fill(self, node: Node) -> None:
        os.mkdir(node.path(node.name))
        for number in range(100):
            os.mknod(node.path(node.name, str(number)))
        # With the client and the server on one CPU, no idle time hides the server's work.
        for process in (0, server_of(node)):
            os.sched_setaffinity(process, {0})
        self.addCleanup(os.sched_setaffinity, 0, set(range(os.cpu_count() or 1)))

    def test_cost_of_watching(self) -> None:
        self.fill(self.worker)
        ratios = []
        for _ in range(ROUNDS):
            alone = seconds_for_calls(self.worker)
            watcher = self.watch()
            time.sleep(0.1)
            ratios.append(seconds_for_calls(self.worker) / alone)
            watcher.kill()
            time.sleep(0.1)
        cost = 100 * (statistics.median(ratios) - 1)
        print(f"a watcher makes stat(2) {cost:.1f}% slower, in the median of {ROUNDS} pairs")
        self.assertLess(cost, 5)

    @unittest.skipUnless(OTHER, "CORRAL_OTHER_TOOLS is not set")
    def test_cost_against_other_build(self) -> None:
        other = self.new_node()
        other.command[0] = os.path.join(OTHER, "mount.corral")
        other.start()
        wait_until(other.ready, "the other build mounts")
        for node in (self.worker, other):
            self.fill(node)
        ratios = [seconds_for_calls(self.worker) / seconds_for_calls(other) for _ in range(ROUNDS)]
        print(f"stat(2) is {100 * (statistics.median(ratios) - 1):.1f}% slower than with the other build")

    def test_many_processes(self) -> None:
        os.mknod(self.worker.path("file"))
        crowd = subprocess.Popen([sys.executable, "-S", "-c", CROWD, self.worker.path("file"), str(PROCESSES)],
                                 stdout=subprocess.PIPE, start_new_session=True)
        hog = subprocess.Popen(["sh", "-c", 'while :; do : > "$0"; done', self.worker.path("hot")])
        try:
            assert crowd.stdout is not None
            crowd.stdout.readline()
            before = resident_mib(self.worker)
            for _ in range(5):
                begun = time.monotonic()
                seen = json.loads(run(tool("corral"), "top", "--cluster", "--once", "--json", self.idle.root).stdout)
                took = time.monotonic() - begun
                self.assertEqual(seen["missing"], [])
                self.assertEqual(next(one["pid"] for one in seen["processes"] if one["pid"] != 0), hog.pid)
                self.assertLess(took, 2)
            print(f"{PROCESSES} processes: {took:.2f} s, and {resident_mib(self.worker) - before:.1f} MiB more")
            self.assertLess(resident_mib(self.worker) - before, 16)
        finally:
            os.killpg(crowd.pid, 9)
            hog.kill()
            crowd.communicate()
            hog.wait()
            wait_until(lambda: run("pgrep", "-g", str(crowd.pid), "-r", "R,S,D", check=False).returncode != 0,
                       "all exit")

    def test_many_files(self) -> None:
        """The files are deleted at once, so that the server itself keeps none of them."""
        def churn(count: int) -> None:
            for number in range(count):
                path = self.worker.path("churn", str(number))
                os.mknod(path)
                os.chmod(path, 0o600)
                os.unlink(path)
        os.mkdir(self.worker.path("churn"))
        churn(FILES // 5)
        before = resident_mib(self.worker)
        self.watch("3600")
        churn(FILES)
        print(f"{FILES} files in one sample: {resident_mib(self.worker) - before:.1f} MiB more")
        self.assertLess(resident_mib(self.worker) - before, 16)


if __name__ == "__main__":
    support.main()
