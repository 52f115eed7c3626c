#!/usr/bin/env python3
"""What one node's hang, death, unmount or mount costs the others, who write in directories of their own.

Each test prints its figures, which docs/reference/performance.md quotes. It needs a network namespace of its own, to
count the traffic, and 8 GiB of memory. CORRAL_BYSTANDERS is the size of the large cluster (32)."""

import contextlib
import json
import os
import signal
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import cluster  # noqa: E402
import support  # noqa: E402
from iscsi import Target  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

MOST_NODES = 64
cluster.SIZE_MIB = 1024  # the fixture's first volume must hold that many journals
MIB = 1 << 20
GIB = 1 << 30
TIB = 1 << 40


def report(text):
    print(f"\n  {text}", end=" ", file=sys.stderr, flush=True)


def counters(node):
    return json.loads(run(tool("corral"), "top", "--once", "--json", node.root).stdout)[0]


def cpu_seconds(node):
    with open(f"/proc/{node.pid}/stat") as stat:
        fields = stat.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def bytes_read(target):
    """From its disk and, which is little here, from its sockets."""
    with open(f"/proc/{target.process.pid}/io") as counts:
        return int(dict(line.split(": ") for line in counts)["rchar"])


def bytes_sent():
    with open("/proc/net/dev") as devices:
        return next(int(line.split()[1]) for line in devices if line.strip().startswith("lo:"))


class Writer(threading.Thread):
    """Delivers and deletes mail, appends to a log, and grows a thin image. It remembers its slowest call."""

    def __init__(self, node, pause):
        super().__init__(daemon=True)
        self.node, self.pause = node, pause
        self.home = node.path(node.name)
        for name in ("tmp", "new"):
            os.makedirs(os.path.join(self.home, name), exist_ok=True)
        self.rounds = max(map(int, os.listdir(os.path.join(self.home, "new"))), default=0)
        self.longest = 0.0
        self.failure = None
        self.stopping = threading.Event()
        self.start()

    def timed(self, call, *arguments):
        began = time.monotonic()
        result = call(*arguments)
        self.longest = max(self.longest, time.monotonic() - began)
        return result

    def put(self, name, size, offset=0, flags=0):
        file = self.timed(os.open, os.path.join(self.home, name), os.O_WRONLY | os.O_CREAT | flags)
        self.timed(os.pwrite, file, b"x" * size, offset)
        self.timed(os.fsync, file)
        self.timed(os.close, file)

    def run(self):
        try:
            while not self.stopping.wait(self.pause):
                self.rounds += 1
                self.put(f"tmp/{self.rounds}", 10_000)
                self.timed(os.rename, f"{self.home}/tmp/{self.rounds}", f"{self.home}/new/{self.rounds}")
                if self.rounds % 2 == 0:
                    self.timed(os.unlink, f"{self.home}/new/{self.rounds // 2}")
                self.put("log", 1000, flags=os.O_APPEND)
                self.put("image", 64 << 10, self.rounds * 4 * MIB)
        except OSError as failure:
            self.failure = failure

    def stop(self):
        self.stopping.set()
        self.join()
        if self.failure is not None:
            raise self.failure
        delivered = sorted(map(int, os.listdir(os.path.join(self.home, "new"))))
        assert delivered == list(range(self.rounds // 2 + 1, self.rounds + 1)), self.node.name


class Bystanders(cluster.LunTest):
    """The nodes are sorted by slot, so the first one leads."""

    is_on_lun = True
    options: tuple[str, ...] = ("spin=0",)
    timeout_seconds = 30
    pause_seconds = 0.05
    size = 256 * GIB

    def prepare(self):
        os.truncate(self.image, self.size)
        journals = min(self.nodes_count + 1, MOST_NODES)
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:cluster", "-j", str(journals), "-J", "32",
            self.image, timeout=600)
        run(tool("corral"), "config", "set", self.image, "failure-timeout", f"{self.timeout_seconds}s")
        self.writers = {}
        if self.is_on_lun:
            self.network = cluster.Network(self.nodes_count)
            self.addCleanup(self.network.end)
            self.target = Target(self.image, f"{self.network.subnet}.1")
            self.addCleanup(self.target.stop)
        self.mount_all().sort(key=lambda node: cluster.status(node.root)[1]["own_slot"])

    def new_node(self):
        return super().new_node() if self.is_on_lun else cluster.ClusterTest.new_node(self)

    def write_on(self, *nodes):
        for node in nodes:
            self.writers[node] = Writer(node, self.pause_seconds)
        wait_until(lambda: all(self.writers[node].longest for node in nodes), "the first rounds", 120)
        time.sleep(3 * self.pause_seconds + 1)

    def stop_writing(self, *nodes):
        for node in nodes or list(self.writers):
            self.writers.pop(node).stop()

    @contextlib.contextmanager
    def longest_wait(self, what, limit):
        for writer in self.writers.values():
            writer.longest = 0.0
        yield
        rounds = {writer: writer.rounds for writer in self.writers.values()}
        wait_until(lambda: all(one.failure or one.rounds > was + 1 for one, was in rounds.items()), "new rounds", 120)
        longest = max(writer.longest for writer in rounds)
        report(f"{what}: the longest call took {longest:.3f} s")
        self.assertLess(longest, limit)

    def wait_until_recovered(self, node):
        wait_until(lambda: self.was_recovered(node), "the recovery", self.timeout_seconds + cluster.RECOVERY_SECONDS)

    def was_recovered(self, node):
        return any(f"recovered node {node.name} " in other.said() for other in self.nodes)

    def hang(self, node):
        node.send_signal(signal.SIGSTOP)
        self.wait_until_recovered(node)
        node.kill()

    def kill(self, node):
        node.kill()
        self.wait_until_recovered(node)

    @staticmethod
    def mount(node):
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 120)


class ThreeNodes(Bystanders):
    def beside(self, failure, limit):
        self.write_on(*self.nodes)
        failing = self.nodes[0]
        self.stop_writing(failing)
        with self.longest_wait(failure.__name__, limit):
            failure(failing)
            time.sleep(2)
        self.stop_writing()
        self.umount_all()

    def test_hang(self):
        self.beside(self.hang, 0.5)

    def test_kill(self):
        self.beside(self.kill, 0.5)

    def test_unmount(self):
        self.beside(cluster.Node.umount, 0.2)

    def test_hang_after_a_backup(self):
        writer, _, visitor = self.nodes
        self.write_on(writer)
        time.sleep(5)
        self.stop_writing()
        run("grep", "-r", "-c", "-m1", "--exclude=image", "x", visitor.root)
        os.stat(visitor.path(writer.name, "image"))
        time.sleep(330)
        self.write_on(writer)
        with self.longest_wait("hang, six minutes after a backup", 0.5):
            self.hang(visitor)
        self.stop_writing()
        self.umount_all()


class ManyLocks(Bystanders):
    is_on_lun = False  # all traffic is between the nodes

    def test_join_and_deaths(self):
        files = 100_000
        maker = self.nodes[0]
        for number in range(files):
            os.makedirs(maker.path("tree", str(number // 1000)), exist_ok=True)
            cluster.write(maker.path("tree", str(number // 1000), str(number)), b"")
        for node in self.nodes[1:]:
            run("du", "-s", node.path("tree"), timeout=600)
        # One change in a family gives each of its glocks a lock.
        for number in range(0, files, 100):
            os.utime(maker.path("tree", str(number // 1000), str(number)))
        self.write_on(*self.nodes)
        report(f"locks: {[counters(node)['locks']['held'] for node in self.nodes]}")
        self.assertGreater(min(counters(node)["locks"]["held"] for node in self.nodes), 1.9 * files)
        staying = list(self.nodes)
        for change in (self.mount, self.kill):
            sent, used = bytes_sent(), [cpu_seconds(node) for node in staying]
            with self.longest_wait(change.__name__, 0.3):
                change(self.nodes[3] if len(self.nodes) > 3 else self.new_node())
            report(f"{(bytes_sent() - sent) / MIB:.2f} MiB sent, at most "
                   f"{max(cpu_seconds(node) - was for node, was in zip(staying, used)):.2f} CPU s with the writer")
            self.assertLess(bytes_sent() - sent, 2 * MIB)
        self.stop_writing(staying[2])
        with self.longest_wait("kill of a node with those locks", 0.3):
            self.kill(staying[2])
        self.stop_writing()
        self.umount_all()


class HugeVolume(Bystanders):
    is_on_lun = False
    nodes_count = 2
    size = 100 * TIB

    def prepare(self):
        memory = os.path.join(self.folder, "memory")
        os.mkdir(memory)
        run("mount", "-t", "tmpfs", "-o", "size=8G", "memory", memory)
        self.addCleanup(run, "umount", "-l", memory)
        self.image = os.path.join(memory, "volume.img")
        cluster.write(self.image, b"")
        super().prepare()

    def test_unmount_after_a_death(self):
        self.kill(self.nodes[1])
        began = time.monotonic()
        self.nodes[0].umount()
        report(f"umount took {time.monotonic() - began:.1f} s")
        self.assertLess(time.monotonic() - began, 5)


class ManyNodes(Bystanders):
    """All nodes share a few CPUs, so a wait only has to stay far below the failure timeout."""

    nodes_count = int(os.environ.get("CORRAL_BYSTANDERS", "32"))
    timeout_seconds = 15
    pause_seconds = 1.0
    options = ("spin=0", "cache=64M")

    def test_reboots_a_hang_and_a_kill(self):
        limit = self.timeout_seconds / 3
        self.write_on(*self.nodes)
        for node in self.nodes:
            self.stop_writing(node)
            with self.longest_wait(f"reboot of {node.name}", limit):
                node.umount()
                self.mount(node)
            self.write_on(node)
        hung, killed, *healthy = self.nodes
        self.stop_writing(hung)
        with self.longest_wait("hang", limit):
            self.hang(hung)
        self.mount(hung)
        self.stop_writing(killed)
        with self.longest_wait("kill", limit):
            before = bytes_read(self.target)
            self.kill(killed)
            read = bytes_read(self.target) - before
        report(f"the survivors read {read / MIB:.1f} MiB until the recovery")
        self.assertLess(read, 30 * MIB)
        self.stop_writing()
        for node in healthy:
            self.assertFalse(cluster.status(node.root)[1]["mount"]["withdrawn"], node.name)
            self.assertFalse(self.was_recovered(node), node.name)
        self.umount_all()


if __name__ == "__main__":
    support.main()
