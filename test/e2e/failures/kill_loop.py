#!/usr/bin/env python3
"""Five nodes on one LUN under mixed load (kill_loop_user.py), of which every few seconds something fails at random. Judges:
nothing that was synced is lost, no byte is wrong, nothing waits longer than recovery explains, every node comes back by
itself, a node kills its users at most once for each incarnation that it loses, the file locks of a recovered node are
free within a second, and the volume is sound, for fsck.gfs2, fsck.corral and the kernel's GFS2.

  CORRAL_KILL_SECONDS  how long (default 600)
  CORRAL_SEED          what fails when (default: at random; it is printed)
  CORRAL_KILL_KINDS    only these failures, separated by commas
"""

import collections
import contextlib
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

import cluster
import support
from impairments import SlowTarget, at_random, dropping
from iscsi import TARGET
from kill_loop_user import KINDS, NODES, Board
from support import run, tool, wait_until

HERE = os.path.dirname(os.path.realpath(__file__))
# While a node has no way to the disk its requests wait for that long (recovery= in its device name).
DISK_RECOVERY_SECONDS = 30
# The longest that a call may take: the way to the disk, then another node's recovery, on a busy machine.
LONGEST_CALL_SECONDS = DISK_RECOVERY_SECONDS + 60
# From the mending of all failures to every node's having got further.
RETURN_SECONDS = 120
# An incarnation that was lost before a read ended is known of as lost by then.
LOSS_KNOWN_SECONDS = 30
ROUNDS_PER_CHECK = 12
# Failures that strike all nodes.
OF_THE_DISK = {"target", "protect"}
# From the leader's "recovered" until another node has a file lock that the recovered node held.
LOCK_AFTER_RECOVERY_SECONDS = 1


class LockProbe(threading.Thread):
    """A file lock that one node holds and another one waits for, to time its release when the first is recovered."""

    def __init__(self, nodes, holder, waiter, name):
        super().__init__(daemon=True)
        self.nodes = nodes
        self.line = f"recovered node {holder.name} "
        self.seen = self.recoveries()
        self.mended = threading.Event()
        self.waited = None
        cluster.write(holder.path(name), b"", sync=True)
        self.holder = self.lock(holder.path(name))
        self.holder.stdout.readline()
        self.waiter = self.lock(waiter.path(name))
        self.start()

    @staticmethod
    def lock(path):
        """The process prints the time when it has the lock, and keeps it."""
        program = ("import fcntl, sys, time; file = open(sys.argv[1]); fcntl.flock(file, fcntl.LOCK_EX);"
                   "print(time.monotonic(), flush=True); time.sleep(3600)")
        return subprocess.Popen([sys.executable, "-c", program, path], stdout=subprocess.PIPE, text=True,
                                start_new_session=True)

    def recoveries(self):
        return sum(node.said().count(self.line) for node in self.nodes)

    def run(self):
        while self.recoveries() == self.seen and not self.mended.wait(0.05):
            pass
        recovered = time.monotonic() if self.recoveries() > self.seen else None
        # It still runs if its node was not fenced.
        self.holder.kill()
        granted = self.waiter.stdout.readline()
        if recovered is not None and granted:
            self.waited = float(granted) - recovered

    def end(self):
        """Seconds from the recovery to the lock. None if the node was not fenced, or the waiter's node was."""
        self.mended.set()
        self.join(LONGEST_CALL_SECONDS)
        stuck = self.is_alive()
        for process in (self.waiter, self.holder):
            process.kill()
            process.wait()
            process.stdout.close()
        return float("inf") if stuck else self.waited


class KillLoop(cluster.ClusterTest):
    nodes_count = NODES

    def prepare(self):
        self.seconds = int(os.environ.get("CORRAL_KILL_SECONDS", "600"))
        self.seed = os.environ.get("CORRAL_SEED") or str(random.SystemRandom().randrange(1_000_000))
        self.random = random.Random(self.seed)
        self.network = cluster.Network(NODES)
        self.addCleanup(self.network.end)
        self.target = cluster.Target(self.image, f"{self.network.subnet}.1")
        self.addCleanup(lambda: self.target.stop())
        self.slow = SlowTarget(self.target.address, self.target.port)
        self.addCleanup(self.slow.stop)
        self.target_in_work = threading.Lock()
        self.board = Board.make(os.path.join(self.folder, "board"))
        self.notes = os.path.join(self.folder, "notes")
        open(self.notes, "w").close()
        self.injected = collections.Counter()
        self.starts_refused = 0
        self.disturbed = []  # nodes, first and last second of each failure
        self.longest_call = 0
        self.lock_waits = []  # seconds after a recovery
        self.users = []
        self.users_killed = collections.Counter()
        self.mounts_broken = collections.Counter()  # killed, crashed, or unmounted with an error
        self.watching = threading.Event()
        self.watcher = threading.Thread(target=self.watch, daemon=True)
        self.addCleanup(self.end_users)
        self.began = time.monotonic()

    # What is mounted, and which processes use it.

    def url(self, initiator):
        return (f"iscsi://{self.target.address}:{self.slow.port}/{TARGET}/1?timeout=2&"
                f"recovery={DISK_RECOVERY_SECONDS}&initiator=iqn.2026-11.corral.test:{initiator}")

    def bystander(self):
        return self.url("bystander")

    def new_node(self):
        number = len(self.nodes) + 1
        return self.keep(cluster.Node(self.folder, number, self.url(f"node-{number}"), "port=7007",
                                      self.network.inside(number)))

    def say(self, text):
        now = time.monotonic()
        print(f"{now:.1f}, after {now - self.began:.1f} s: {text}", flush=True)

    def start_user(self, number):
        """In a session of its own, as a service is."""
        for kind in KINDS:
            self.board.began(number, kind, 0)
        return subprocess.Popen([sys.executable, os.path.join(HERE, "kill_loop_user.py"), str(number),
                                 self.nodes[number].root, os.path.join(self.folder, "board"), self.notes, self.seed],
                                start_new_session=True)

    def start_users(self):
        os.mkdir(self.nodes[0].path("work"))
        run("sync", self.nodes[0].root)
        self.users = [self.start_user(number) for number in range(NODES)]
        self.watcher.start()

    def end_users(self):
        self.watching.set()
        if self.watcher.is_alive():
            self.watcher.join()
        for user in self.users:
            user.kill()
        self.users = []

    def watch(self):
        """Restarts killed users, tells them which nodes have lost an incarnation, and looks how long calls take."""
        while not self.watching.wait(0.2):
            for number, user in enumerate(self.users):
                if user.poll() == -signal.SIGKILL:
                    self.users_killed[number] += 1
                    self.users[number] = self.start_user(number)
            for number, node in enumerate(self.nodes):
                self.board.losses(number, node.said().count("no longer a cluster member"))
            now = time.monotonic()
            for number in range(NODES):
                for kind in KINDS:
                    began = self.board.began(number, kind)
                    if began:
                        self.longest_call = max(self.longest_call, now - began)

    # What fails. Each returns when it is mended.

    def fail_kill(self, number, seconds):
        node = self.nodes[number]
        self.mounts_broken[number] += 1
        node.kill()
        time.sleep(seconds)
        self.start_node(node)

    def fail_crash(self, number, seconds):
        """Unlike SIGKILL, these signals would dump core. The users share files meanwhile."""
        node = self.nodes[number]
        crashed, before = node.pid, len(node.said())
        self.mounts_broken[number] += 1
        os.kill(crashed, self.random.choice((signal.SIGABRT, signal.SIGSEGV)))
        wait_until(lambda: re.search("has died of signal .*; backtrace in", node.said()[before:]), "a successor",
                   LONGEST_CALL_SECONDS)
        wait_until(lambda: not os.path.exists(f"/proc/{crashed}"), "the exit", LONGEST_CALL_SECONDS)
        time.sleep(seconds)

    def start_node(self, node):
        """As often as it takes: a mount is refused where another node is cut off from it."""
        end = time.monotonic() + RETURN_SECONDS
        node.start()
        while not os.path.ismount(node.root):
            if node.process.poll() is not None:
                self.starts_refused += 1
                self.assertLess(time.monotonic(), end, f"{node.name} cannot be mounted: {node.said()[-3000:]}")
                time.sleep(0.5)
                node.start()
            self.assertLess(time.monotonic(), end, f"{node.name} does not mount: {node.said()[-3000:]}")
            time.sleep(0.05)

    def fail_stop(self, number, seconds):
        process = self.nodes[number].pid
        os.kill(process, signal.SIGSTOP)
        time.sleep(seconds)
        os.kill(process, signal.SIGCONT)

    def fail_network(self, number, seconds):
        wire = ("ip", "-n", self.network.names[number], "link", "set", "eth0")
        run(*wire, "down")
        time.sleep(seconds)
        run(*wire, "up")

    def fail_link(self, number, seconds):
        """To one other node, and mostly from it."""
        other = (number + self.random.randrange(1, NODES)) % NODES
        routes = [(number, other)] + ([(other, number)] if self.random.random() < 0.7 else [])
        for near, far in routes:
            run("ip", "-n", self.network.names[near], "route", "add", "blackhole", f"{self.network.subnet}.{far + 2}/32")
        time.sleep(seconds)
        for near, far in routes:
            run("ip", "-n", self.network.names[near], "route", "del", "blackhole", f"{self.network.subnet}.{far + 2}/32")

    def fail_port(self, number, seconds):
        """Only the cluster's port. The node keeps its disk, so it is fenced alive and takes its slot again at once."""
        rules = [("ipproto", "tcp", end, "7007", "blackhole") for end in ("sport", "dport")]
        for rule in rules:
            run("ip", "-n", self.network.names[number], "rule", "add", *rule)
        time.sleep(seconds)
        for rule in rules:
            run("ip", "-n", self.network.names[number], "rule", "del", *rule)

    def fail_lossy(self, number, seconds):
        packets = self.random.choice(("meta length > 1200", at_random(10), at_random(50)))
        with self.sparing_all_but(number), dropping(self.network.inside(number + 1), packets):
            time.sleep(seconds)

    def fail_throttle(self, _, seconds):
        with self.sparing_all_but(None), self.slow.limited(*self.random.choice(((1000, 1e9), (3000, 50e6)))):
            time.sleep(seconds)

    @contextlib.contextmanager
    def sparing_all_but(self, faulty):
        """No other node may be lost, unless a second failure strikes."""
        def losses():
            return [node.said().count("no longer a cluster member") for number, node in enumerate(self.nodes)
                    if number != faulty]

        is_alone = len(self.failing) == 1
        if is_alone:
            # The last round's failure may still be taking effect.
            time.sleep(2 * cluster.FAILURE_TIMEOUT_SECONDS)
            self.wait_until_all_are_in()
        before = losses()
        yield
        if is_alone:
            self.assertEqual(losses(), before)

    def fail_target(self, _, seconds):
        with self.target_in_work:
            self.target.stop()
            time.sleep(min(seconds, DISK_RECOVERY_SECONDS / 2))
            self.target.start()

    def fail_protect(self, _, seconds):
        with self.target_in_work:
            self.target.protect(True)
            time.sleep(seconds)
            self.target.protect(False)

    def fail_leave(self, number, seconds):
        """In order, whatever else fails: then it takes longer."""
        node = self.nodes[number]
        self.rest([number])
        before = len(node.said())
        node.umount()
        # A target that restarts meanwhile has forgotten which nodes may write.
        said = node.said()[before:]
        may_withdraw = self.failing & OF_THE_DISK and "the filesystem had withdrawn" in said
        self.assertTrue(node.process.returncode == 0 or may_withdraw, said[-3000:])
        self.mounts_broken[number] += node.process.returncode != 0
        time.sleep(seconds)
        self.start_node(node)
        self.board.rest(number, 0)

    KINDS_OF_FAILURE = {"kill": fail_kill, "stop": fail_stop, "network": fail_network, "link": fail_link,
                        "port": fail_port, "target": fail_target, "protect": fail_protect, "leave": fail_leave,
                        "lossy": fail_lossy, "throttle": fail_throttle, "crash": fail_crash}

    # Judges.

    def check_notes(self):
        with open(self.notes) as file:
            notes = [json.loads(line) for line in file]
        wrong = [note for note in notes if note["what"] == "wrong"]
        wrong += [note for note in self.unexplained(notes) if time.monotonic() > note["at"] + LOSS_KNOWN_SECONDS]
        self.assertEqual(wrong, [])
        if self.longest_call > LONGEST_CALL_SECONDS:
            self.fail(f"a call took {self.longest_call:.0f} s\n{self.state()}")
        for number, user in enumerate(self.users):
            self.assertIn(user.poll(), (None, -signal.SIGKILL), f"the users of node {number} have ended")
        return notes

    def unexplained(self, notes):
        """The stale reads on nodes that have lost no incarnation since."""
        return [note for note in notes if note["what"] == "stale" and self.board.losses(note["node"]) == note["losses"]]

    def check_kills(self):
        for number, node in enumerate(self.nodes):
            self.assertLessEqual(self.users_killed[number], self.board.losses(number) + self.mounts_broken[number],
                                 node.said()[-3000:])

    def calls_under_way(self):
        now = time.monotonic()
        return [(number, kind, round(now - self.board.began(number, kind), 1)) for number in range(NODES)
                for kind in KINDS if self.board.began(number, kind)]

    def wait_for_progress(self):
        """Every kind of work of every node gets further."""
        before = {(number, kind): self.board.steps(number, kind) for number in range(NODES) for kind in KINDS}
        mended = time.monotonic()
        end = mended + RETURN_SECONDS
        while late := [place for place, steps in before.items() if self.board.steps(*place) <= steps]:
            self.check_notes()
            if time.monotonic() > end:
                self.fail(f"after {RETURN_SECONDS} s these have not got further: {late}\n{self.state()}")
            time.sleep(0.1)
        return time.monotonic() - mended

    def state(self):
        tails = "\n".join(f"---- {node.name}\n{node.said()[-2500:]}" for node in self.nodes)
        asked = [run(tool("corral"), *words, check=False)
                 for words in [("status", self.bystander()), *(("locks", node.root) for node in self.nodes),
                               *(("status", "--json", node.root) for node in self.nodes)]]
        return f"{self.calls_under_way()}\n" + "".join(said.stdout + said.stderr for said in asked) + tails

    def wait_until_all_are_in(self):
        def all_in():
            code, report = cluster.status(self.bystander())
            return code == 0 and len(report["cluster"]["view"]["members"]) == NODES
        wait_until(all_in, "all nodes are members", RETURN_SECONDS)

    def rest(self, numbers):
        for number in numbers:
            self.board.rest(number, 1)
        for number in numbers:
            for kind in KINDS:
                wait_until(lambda: self.check_notes() is not None and self.board.resting(number, kind),
                           f"node {number}'s {kind} rests", LONGEST_CALL_SECONDS)

    def check_volume(self):
        """Unmounts everywhere."""
        self.rest(range(NODES))
        cluster.together(cluster.Node.umount, self.nodes)
        for node in self.nodes:
            self.assertEqual(node.process.returncode, 0, node.said()[-3000:])
        run("fsck.gfs2", "-n", self.image)
        run(tool("fsck.corral"), "-n", self.image)

    def mount_again(self):
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts", 90)
        for number in range(NODES):
            self.board.rest(number, 0)

    def check_with_kernel(self, listed):
        """The kernel's GFS2 sees the tree that was seen through the mounts."""
        if shutil.which("linux.uml") is None:
            print("SKIPPED: the check by the kernel's GFS2: linux.uml is not installed")
            return
        share = os.path.join(self.folder, "share")
        os.mkdir(share)
        interop = os.path.join(HERE, "../../interop")
        shutil.copy(os.path.join(interop, "tree.py"), share)
        script = os.path.join(self.folder, "look")
        with open(script, "w") as file:
            file.write("set -e\nmount -t gfs2 -o noatime,lockproto=lock_nolock /dev/ubda /mnt/gfs2\n"
                       "python3 /mnt/share/tree.py list /mnt/gfs2 > /mnt/share/list\numount /mnt/gfs2\n")
        run(os.path.join(interop, "uml"), "-d", self.image, "-s", share, script, timeout=400)
        with open(os.path.join(share, "list")) as file:
            self.assertEqual(file.read(), listed)
        run("fsck.gfs2", "-n", self.image)

    # The loop.

    def one_failure(self, kind, number, seconds, failures):
        began = time.monotonic()
        try:
            self.KINDS_OF_FAILURE[kind](self, number, seconds)
        except BaseException as failure:  # shown by the loop
            failures.append(failure)
        self.disturbed.append((None if kind in OF_THE_DISK else number, began, time.monotonic()))

    def draw_failures(self):
        kinds = os.environ.get("CORRAL_KILL_KINDS", ",".join(self.KINDS_OF_FAILURE)).split(",")
        chosen = self.random.sample(kinds, 2) if len(kinds) > 1 and self.random.random() < 0.3 else \
            [self.random.choice(kinds)]
        numbers = self.random.sample(range(NODES), len(chosen))
        short, long = (0.1, cluster.FAILURE_TIMEOUT_SECONDS * 0.7), (cluster.FAILURE_TIMEOUT_SECONDS * 1.5, 12)
        return [(kind, number, self.random.uniform(*self.random.choice((short, long))))
                for kind, number in zip(chosen, numbers)]

    def round(self, number):
        failures, threads, drawn = [], [], self.draw_failures()
        self.failing = {kind for kind, _, _ in drawn}
        probe = None
        # A second failure is a good reason for a lock to wait.
        if len(drawn) == 1 and self.failing <= {"kill", "crash", "stop", "network", "port"}:
            victim = drawn[0][1]
            probe = LockProbe(self.nodes, self.nodes[victim], self.nodes[victim - 1], f"probe-{number}")
        for kind, node, seconds in drawn:
            self.injected[kind] += 1
            on = "" if kind in OF_THE_DISK else f" of node-{node + 1}"
            self.say(f"round {number}: {kind}{on} for {seconds:.1f} s")
            threads.append(threading.Thread(target=self.one_failure, args=(kind, node, seconds, failures)))
            threads[-1].start()
            time.sleep(self.random.uniform(0, 2))
        for thread in threads:
            thread.join()
        if probe is not None and (waited := probe.end()) is not None:
            self.lock_waits.append(waited)
            if waited > LOCK_AFTER_RECOVERY_SECONDS:
                failures.append(AssertionError(f"a file lock was granted {waited:.1f} s after its holder was recovered"))
        if failures:
            self.say(self.state())
            raise failures[0]
        took = self.wait_for_progress()
        self.say(f"round {number}: all have got further after {took:.1f} s")
        time.sleep(self.random.uniform(0, 3))

    def test_loop(self):
        print(f"CORRAL_SEED={self.seed}", flush=True)
        self.mount_all()
        self.start_users()
        rounds = checks = 0
        self.wait_for_progress()
        while time.monotonic() - self.began < self.seconds:
            rounds += 1
            self.round(rounds)
            if rounds % ROUNDS_PER_CHECK == 0:
                self.wait_until_all_are_in()
                self.check_volume()
                checks += 1
                self.mount_again()
                self.say("unmounted everywhere, and sound")
        self.wait_until_all_are_in()
        wait_until(lambda: not self.unexplained(self.check_notes()), "stale reads are explained", 2 * LOSS_KNOWN_SECONDS)
        for number in range(NODES):
            self.board.end(number, 1)
        wait_until(lambda: all(user.poll() == 0 for user in self.users), "the users end", LONGEST_CALL_SECONDS)
        self.end_users()
        notes = self.check_notes()
        self.assertEqual(self.unexplained(notes), [])
        self.check_kills()
        listed = run(sys.executable, os.path.join(HERE, "../../interop", "tree.py"), "list", self.nodes[0].root).stdout
        cluster.together(cluster.Node.umount, self.nodes)
        run("fsck.gfs2", "-n", self.image)
        run(tool("fsck.corral"), "-n", self.image)
        self.check_with_kernel(listed)
        self.tell_figures(rounds, checks + 1, [note for note in notes if note["what"] == "long"])

    def tell_figures(self, rounds, checks, long):
        said = [node.said() for node in self.nodes]
        print(f"seed {self.seed}: {rounds} rounds in {time.monotonic() - self.began:.0f} s, {checks} checks of the volume")
        print("failures: " + ", ".join(f"{kind} {count}" for kind, count in sorted(self.injected.items())))
        print(f"recoveries: {sum(text.count('recovered node') for text in said)}, lives lost: "
              f"{sum(text.count('no longer a cluster member') for text in said)}, rejoined: "
              f"{sum(text.count('rejoined the cluster') for text in said)}, mounts refused and tried again: "
              f"{self.starts_refused}, users killed: {self.users_killed.total()}")
        for name, of_failed in (("a node that failed, or while the disk was away", True), ("another node", False)):
            took = [note for note in long if self.was_disturbed(note) == of_failed]
            longest = max(took, key=lambda note: note["took"], default=None)
            what = f"{longest['took']:.1f} s ({longest['kind']} on node-{longest['node'] + 1})" if longest else "under 3 s"
            print(f"longest call on {name}: {what}; of more than 3 s there were {len(took)}")
        if self.lock_waits:
            print(f"file locks after {len(self.lock_waits)} recoveries: granted within {max(0, *self.lock_waits):.2f} s")
        print("steps: " + ", ".join(f"{kind} {sum(int(self.board.steps(number, kind)) for number in range(NODES))}"
                                    for kind in KINDS))

    def was_disturbed(self, note):
        """Whether the call ran at a time when its own node, or the disk, was out of order."""
        return any(number in (None, note["node"]) and began <= note["began"] + note["took"] and note["began"] <= ended
                   for number, began, ended in self.disturbed)


if __name__ == "__main__":
    if shutil.which("tgtd") is None:
        print("SKIPPED: there is no tgtd (package tgt)")
        sys.exit(support.SKIPPED)
    support.main()
