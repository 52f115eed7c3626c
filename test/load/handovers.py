#!/usr/bin/env python3
"""One of three nodes is upgraded many times in a row, and killed as often. It serves PostgreSQL under pgbench, the
disk of a guest that verifies what it writes, and a container with a bind mount. The differential tester runs too.

  CORRAL_HANDOVERS     the number of upgrades and of kills (200)
  CORRAL_OTHER_TOOLS   the directory of another build's mount.corral, with which the upgrades alternate
"""

import contextlib
import glob
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[:0] = [os.path.join(HERE, "..", "e2e"), os.path.join(HERE, "..", "kernel")]

import support  # noqa: E402
from cluster import ClusterTest, read  # noqa: E402
from handover import crash, upgrade  # noqa: E402
from machines import Kernel, Machine, make_root  # type: ignore[import]  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

TIMES = int(os.environ.get("CORRAL_HANDOVERS", "200"))
# Calls wait for a recovery.
TESTER = [os.path.join(os.environ.get("CORRAL_BUILD", ""), "test", "differential", "differential"), "--hang", "30",
          "--files", "1"]
SLOTS = 64
# From then on, a guest's request may fail.
SLOW_OUTAGE_MS = 8000
CONTAINER = 'mount --bind "$0" /mnt && cd /mnt && while sleep .1; do echo >>lines; done'
# It checks what it wrote to a slot the last time, and then writes the slot again.
GUEST_STEP = """at={slot}; [ ! -e data$at ] || dd if=/dev/vda bs=64k skip=$at count=1 iflag=direct | cmp - data$at &&
  head -c 65536 /dev/urandom >data$at && dd if=data$at of=/dev/vda bs=64k seek=$at oflag=direct conv=fsync"""


@contextlib.contextmanager
def repeating(step: Callable[[int], object]) -> Iterator[None]:
    """Repeats the step in a thread. Its first failure is raised at the end."""
    stop = threading.Event()
    failures: list[Exception] = []

    def repeat() -> None:
        try:
            count = 0
            while not stop.wait(0.2):
                step(count)
                count += 1
        except Exception as failure:
            print("FAILED:", failure, flush=True)
            failures.append(failure)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if failures:
        raise failures[0]


class Database:
    """The server runs without pg_ctl, which waits for "ready" in postmaster.pid (pg_ctl.c, wait_for_postmaster_start).
    If a crash of the mount fails that write, PostgreSQL only logs the error and serves."""

    def __init__(self, directory: str, sockets: str) -> None:
        self.data, self.sockets = os.path.join(directory, "data"), sockets
        self.programs = sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1]
        self.log = os.path.join(sockets, "log")
        self.committed = 0
        for path in (directory, sockets):
            os.mkdir(path)
            shutil.chown(path, "postgres")
        self.run("initdb", "-D", self.data)
        self.start()
        self.run("pgbench", "-h", sockets, "-q", "-i", "postgres")

    def run(self, program: str, *arguments: str, check: bool = True) -> "subprocess.CompletedProcess[str]":
        done: subprocess.CompletedProcess[str] = run(os.path.join(self.programs, program), *arguments, check=check,
                                                     timeout=600, user="postgres", cwd="/")
        return done

    def spawn(self) -> None:
        command = [os.path.join(self.programs, "postgres"), "-D", self.data, "-k", self.sockets, "-h", ""]
        with open(self.log, "ab") as log:
            self.server = subprocess.Popen(command, user="postgres", cwd="/", stdin=subprocess.DEVNULL, stdout=log,
                                           stderr=log)

    def wait_until(self, condition: Callable[[], bool], what: str) -> None:
        try:
            wait_until(condition, what, 300)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{read(self.log)[-4000:].decode(errors='replace')}") from None

    def is_ready(self) -> bool:
        assert self.server.poll() is None, "PostgreSQL has exited"
        return self.run("pg_isready", "-h", self.sockets, check=False).returncode == 0

    def start(self) -> None:
        self.spawn()
        self.wait_until(self.is_ready, "PostgreSQL starts")

    def stop(self) -> None:
        self.server.send_signal(signal.SIGQUIT)
        self.server.wait(300)

    def bench(self, check: bool) -> None:
        done = self.run("pgbench", "-h", self.sockets, "-n", "-c", "2", "-T", "1", "postgres", check=check)
        self.committed += sum(map(int, re.findall(r"actually processed: (\d+)", done.stdout)))
        if done.returncode != 0 and self.server.poll() is not None:
            self.spawn()  # as its service manager would

    def wait_for_commit(self, after: int) -> None:
        self.wait_until(lambda: self.committed > after, "pgbench works")

    def verify(self) -> None:
        self.stop()
        self.start()
        rows, *sums = self.run("psql", "-h", self.sockets, "-tAc", """select count(*), sum(delta),
            (select sum(abalance) from pgbench_accounts), (select sum(bbalance) from pgbench_branches)
            from pgbench_history""").stdout.strip().split("|")
        print(f"pgbench has committed {self.committed} transactions, and the database has {rows}", flush=True)
        assert int(rows) >= self.committed > 0 and len(set(sums)) == 1, (rows, sums)


class Handovers(ClusterTest):
    options: Any = ("onloss=wait",)

    def prepare(self):
        # The tester starves processes on purpose, and no node is meant to be fenced for that.
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "15s")
        os.chmod(self.folder, 0o755)

    @contextlib.contextmanager
    def load(self, roots, may_fail):
        one = self.nodes[0]
        with contextlib.ExitStack() as stack:
            stack.callback(one.wait_until_unused)
            self.database = Database(one.path("database"), os.path.join(self.folder, "sockets"))
            stack.callback(self.database.stop)
            kernel = Kernel("bookworm")
            initramfs = make_root(kernel, ("configfs", "virtio_pci", "virtio_blk"), [])
            stack.callback(shutil.rmtree, os.path.dirname(initramfs))
            run("truncate", "-s", f"{SLOTS * 64}K", one.path("disk"))
            guest = Machine(kernel, initramfs, disks=[one.path("disk")], cache="none")
            stack.callback(guest.stop)
            os.mkdir(one.path("container"))
            container = subprocess.Popen(["unshare", "-m", "sh", "-c", CONTAINER, one.path("container")],
                                         stderr=subprocess.DEVNULL)
            stack.callback(container.wait)
            stack.callback(container.kill)
            wait_until(lambda: os.path.exists(one.path("container", "lines")), "the container runs")
            with (repeating(lambda count: guest.run(GUEST_STEP.format(slot=count % SLOTS))),
                  repeating(lambda _: self.database.bench(check=not may_fail)),
                  repeating(lambda seed: run(*TESTER, "--seed", str(seed), "--seconds", "10", *roots, timeout=900))):
                yield
            self.database.verify()

    def report(self, what, milliseconds):
        print(f"{len(milliseconds)} {what}: median {statistics.median(milliseconds):.0f} ms, "
              f"longest {max(milliseconds):.0f} ms", flush=True)

    def test_upgrades(self):
        one, _, _ = self.mount_all()
        programs = [os.path.join(os.environ.get("CORRAL_OTHER_TOOLS", os.environ["CORRAL_TOOLS"]), "mount.corral"),
                    tool("mount.corral")]
        pauses = []
        with self.load([node.root for node in self.nodes], may_fail=False):
            for turn in range(TIMES):
                time.sleep(0.3)
                pauses.append(upgrade(one.root, "--program", programs[turn % 2])["pause_ms"])
            self.report("pauses", pauses)
        self.umount_all()

    def test_kills(self):
        one, two, three = self.mount_all()
        outages = []
        log = two.path("container", "lines")
        # A crash may lose unsynced writes, which the tester has no model of. So it checks the other two nodes all the
        # time, and all three after each crash. During a crash it only must not hang.
        with self.load([two.root, three.root], may_fail=True):
            for turn in range(TIMES):
                lines, committed = len(read(log)), self.database.committed
                wait_until(lambda lines=lines: len(read(log)) > lines, "the container works", 60)
                # The database needs longer to recover than the mount.
                if turn % 10 == 0:
                    self.database.wait_for_commit(after=committed)
                os.mkdir(two.path(str(turn)))
                command = [*TESTER, "--seed", str(turn), *(node.path(str(turn)) for node in self.nodes)]
                with subprocess.Popen([*command, "--seconds", "2"], stdout=subprocess.PIPE, text=True) as struck:
                    time.sleep(0.5)
                    begun = time.monotonic()
                    crash(one)
                    outages.append(1000 * (time.monotonic() - begun))
                    if outages[-1] > SLOW_OUTAGE_MS:
                        print(f"outage {turn} took {outages[-1]:.0f} ms:\n{one.said()[-4000:]}", flush=True)
                    self.assertNotIn("has not returned", struck.communicate()[0])
                run(*command, "--round", str(1000 + turn), "--round-time", "500", timeout=900)
                shutil.rmtree(two.path(str(turn)))
            self.report("outages", outages)
        self.umount_all()


if __name__ == "__main__":
    support.main()
