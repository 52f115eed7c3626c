#!/usr/bin/env python3
"""Volumes mounted by several nodes at once: three mounts on this machine over one image file, and three in network
namespaces of their own over one LUN of a tgtd of the test's own."""

import contextlib
import errno
import fcntl
import json
import mmap
import os
import shutil
import re
import signal
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest

import support
from iscsi import TARGET, Target, free_port
from lock_stories import Locking
from support import run, tool, wait_until

NODES = 3
SIZE_MIB = 512
# Deaths are noticed quickly, even on a busy machine.
FAILURE_TIMEOUT_SECONDS = int(os.environ.get("CORRAL_E2E_FAILURE_TIMEOUT", "2"))
# From a death to the end of its recovery, with room for a slow machine.
RECOVERY_SECONDS = 60


def wait_until_stopped(pid, name):
    """A helper thread may be in a call on the process's own mount. Without a reply it can neither stop nor run."""
    def is_still(thread):
        try:
            return b") T " in read(f"{thread}/stat") or b" fuse_" in read(f"{thread}/stack")
        except (FileNotFoundError, ProcessLookupError):
            return True

    threads = f"/proc/{pid}/task"
    wait_until(lambda: b") T " in read(f"/proc/{pid}/stat")
               and all(is_still(f"{threads}/{thread}") for thread in os.listdir(threads)), f"{name} stops")


class Node:
    """One mount."""

    def __init__(self, folder, number, device, options, prefix=()):
        self.name = f"node-{number}"
        self.root = os.path.join(folder, f"mnt{number}")
        self.log = os.path.join(folder, f"log{number}")
        self.command = [*prefix, tool("mount.corral"), "-f", "-o", f"node={self.name},{options}", device, self.root]
        self.process = None
        os.mkdir(self.root)

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def ready(self):
        if self.process.poll() is not None:
            raise AssertionError(f"{self.name} ended: {self.said()}")
        # The reply shows that the process has finished starting. Release 0.2.0 opens its control socket only then.
        return os.path.ismount(self.root) and "no process serves the mount" not in run(
            tool("corral"), "status", "--local", "--json", self.root, check=False).stdout

    def said(self):
        with open(self.log) as log:
            return log.read()

    def path(self, *names):
        return os.path.join(self.root, *names)

    def wait_until_unused(self):
        """What a killed shell had started ends after it."""
        wait_until(lambda: run("fuser", "-m", self.root, check=False).returncode != 0, "no process uses the mount", 20)

    def umount(self):
        run("umount", self.root)
        self.process.wait(timeout=60)

    @property
    def pid(self):
        """Of the mount process. `process` is its supervisor, if it has one."""
        return support.mount_process_of(self.process.pid)

    def send_signal(self, number):
        if self.process.poll() is None:
            os.kill(self.pid, number)

    def wait_until_stopped(self):
        wait_until_stopped(self.pid, self.name)

    @contextlib.contextmanager
    def holding_the_rejoin(self):
        """With a hold, as the CSI driver places it (fs/control/mount_holds.h)."""
        device = os.stat(self.root).st_dev
        hold = f"/run/corral/holds/{os.major(device)}:{os.minor(device)}.rejoin"
        os.makedirs(os.path.dirname(hold), exist_ok=True)
        write(hold, b"a test\n")
        try:
            yield
        finally:
            os.unlink(hold)

    def end(self):
        """Kills the supervisor and the mount process, as a power failure would."""
        support.kill_mount(self.process)

    def kill(self):
        self.end()
        run("umount", "-l", self.root)

    def remove(self):
        if self.process is not None:
            self.end()
        # Whether a dead mount is one cannot be asked.
        run("umount", "-l", self.root, check=False)
        if os.path.exists(self.log) and "to end a deadlock" in self.said():
            raise AssertionError(f"{self.name} has failed a read to end a deadlock:\n{self.said()}")


def assert_logged(text, *nodes):
    """One of the nodes logs this text, or a match of this compiled pattern. A thread of its own writes a node's log
    (base/async/queued_log_sink.h), so a line can appear after the reply that follows it."""
    pattern = re.compile(re.escape(text)) if isinstance(text, str) else text

    def logs():
        return "".join(node.said() for node in nodes)

    try:
        wait_until(lambda: pattern.search(logs()), f"the log has {text!r}")
    except AssertionError as error:
        raise AssertionError(f"{error}\n{logs()}") from None


def together(work, nodes):
    """Runs work(node) for all nodes at the same time; the first exception of any is raised."""
    failures = []

    def guarded(node):
        try:
            work(node)
        except BaseException as failure:  # shown by the main thread
            failures.append(failure)

    threads = [threading.Thread(target=guarded, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        raise failures[0]


def read(path):
    with open(path, "rb") as file:
        return file.read()


def write(path, contents, sync=False):
    with open(path, "wb") as file:
        file.write(contents)
        if sync:
            file.flush()
            os.fsync(file.fileno())


def group_runs(process):
    """Whether any process of its group has not ended."""
    return run("pgrep", "--pgroup", str(process.pid), "--runstates", "R,S,D,T", check=False).returncode == 0


def record_history(nodes, seconds):
    """Works on all nodes at once and judges what they answered; the account of it."""
    name = "history"
    os.mkdir(nodes[0].path(name))
    program = os.path.join(os.environ["CORRAL_BUILD"], "test", "mount-history")
    return run(program, str(seconds), *(node.path(name) for node in nodes), timeout=10 * seconds + 300).stdout


def status(target):
    """Exit code and report of corral status."""
    done = run(tool("corral"), "status", "--json", target, check=False)
    return done.returncode, json.loads(done.stdout)


def events_of(node):
    """What its mount remembers: events, and the nodes that they are about."""
    answer = json.loads(run(tool("corral"), "events", "--json", node.root).stdout)
    return [(event["event"], event.get("node")) for event in answer["events"]]


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value ^ 0xFFFFFFFF


class AreaHeader:
    """Both copies of the cluster area's header, or of the view (`first` is 2), to be changed behind the nodes' backs."""

    RECORD = 4096
    VERSION, CRC, SECRET = 8, 12, 40

    def __init__(self, image, first=0):
        self.image = image
        area = json.loads(run(tool("corral"), "dump", "--json", "area", image).stdout)["offset_bytes"]
        self.offset = area + first * self.RECORD
        with open(image, "rb") as file:
            file.seek(self.offset)
            self.copies = [file.read(self.RECORD) for _ in range(2)]

    def write(self, copies):
        with open(self.image, "r+b") as file:
            file.seek(self.offset)
            for copy in copies:
                file.write(copy)
            os.fsync(file.fileno())

    def change(self, place, contents):
        """Writes the bytes at that place of both copies, with the checksum that belongs to them."""
        changed = []
        for copy in self.copies:
            copy = bytearray(copy)
            copy[place:place + len(contents)] = contents
            copy[self.CRC:self.CRC + 4] = bytes(4)
            copy[self.CRC:self.CRC + 4] = struct.pack(">I", crc32c(copy))
            changed.append(copy)
        self.write(changed)

    def restore(self):
        self.write(self.copies)


class ClusterTest(unittest.TestCase):
    """A volume in an image file; each test mounts its nodes, and leaves a volume that fsck.gfs2 finds clean."""

    nodes_count = NODES
    spare_journals = 0
    options: tuple[str, ...] = ()  # of each mount

    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-cluster-")
        self.addCleanup(shutil.rmtree, self.folder)
        self.image = os.path.join(self.folder, "volume.img")
        with open(self.image, "wb") as image:
            image.truncate(SIZE_MIB << 20)
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:cluster", "-j",
            str(self.nodes_count + self.spare_journals), "-J", "8", self.image)
        run(tool("corral"), "config", "set", self.image, "failure-timeout", f"{FAILURE_TIMEOUT_SECONDS}s")
        self.nodes = []
        self.prepare()

    def prepare(self):
        pass

    def bystander(self):
        """The device as a host that is no node sees it."""
        return self.image

    def new_node(self, *options):
        number = len(self.nodes) + 1
        node = Node(self.folder, number, self.image, ",".join(["addr=127.0.0.1", f"port={free_port()}", *self.options, *options]))
        return self.keep(node)

    def keep(self, node):
        self.nodes.append(node)
        self.addCleanup(node.remove)
        return node

    def mount_all(self):
        for _ in range(self.nodes_count):
            self.new_node().start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts", 90)
        return self.nodes

    def umount_all(self):
        for node in self.nodes:
            if node.process is not None and node.process.poll() is None:
                node.umount()
        run("fsck.gfs2", "-n", self.image)

    def work_under_lock(self, node, *how):
        """A shell that is at work while it has a lock, and opens its file anew each time. `how`: options of flock(1)."""
        work = f"while sleep .1; do echo {node.name} >> {node.path('work')}; done"
        process = subprocess.Popen(["flock", *how, node.path("lock"), "sh", "-c", work], stderr=subprocess.DEVNULL,
                                   start_new_session=True)
        self.addCleanup(lambda: group_runs(process) and os.killpg(process.pid, signal.SIGKILL))
        return process

    def end_work(self, process, node):
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        node.wait_until_unused()

    def wait_for_recovery(self, *living):
        wait_until(lambda: any("recovered node" in node.said() for node in living), "recovery", RECOVERY_SECONDS)


class Sharing:
    """What nodes may expect of each other while all live."""

    def test_what_one_writes_others_read(self):
        one, two, three = self.mount_all()
        write(one.path("file"), b"first")
        self.assertEqual(read(two.path("file")), b"first")
        with open(three.path("file"), "rb", buffering=0) as held:
            self.assertEqual(held.read(100), b"first")
            write(two.path("file"), b"second, and longer")
            # No cache of the open file, its size or its pages is in the way.
            self.assertEqual(os.fstat(held.fileno()).st_size, 18)
            held.seek(0)
            self.assertEqual(held.read(100), b"second, and longer")
        os.mkdir(two.path("folder"))
        self.assertEqual(os.listdir(three.path("folder")), [])
        for node in self.nodes:
            write(node.path("folder", node.name), node.name.encode())
            for other in self.nodes:
                self.assertIn(node.name, os.listdir(other.path("folder")))
                self.assertEqual(read(other.path("folder", node.name)), node.name.encode())
        os.chmod(one.path("file"), 0o600)
        self.assertEqual(os.stat(three.path("file")).st_mode & 0o7777, 0o600)
        os.rename(three.path("file"), three.path("folder", "renamed"))
        self.assertFalse(os.path.exists(one.path("file")))
        self.assertEqual(read(two.path("folder", "renamed")), b"second, and longer")
        os.unlink(one.path("folder", "renamed"))
        for node in self.nodes:
            self.assertEqual(sorted(os.listdir(node.path("folder"))), sorted(n.name for n in self.nodes))
        self.umount_all()

    def test_status(self):
        self.mount_all()
        names = [node.name for node in self.nodes]
        slots = {}
        for target in [node.root for node in self.nodes] + [self.bystander()]:
            code, report = status(target)
            self.assertEqual(code, 0, report)
            self.assertEqual(report["lock_table"], "test:cluster")
            cluster = report["cluster"]
            self.assertEqual(sorted(node["name"] for node in cluster["nodes"]), names)
            self.assertEqual({node["state"] for node in cluster["nodes"]}, {"online"})
            self.assertEqual({node["local"] for node in cluster["nodes"]}, {True})
            self.assertEqual(cluster["view"]["members"], list(range(NODES)))
            self.assertEqual(cluster["leader"], 0)
            self.assertEqual(cluster["votes"], {"node": NODES, "disk": NODES - 1, "expected": 2 * NODES - 1,
                                                "total": 2 * NODES - 1, "quorum": NODES, "quorate": True})
            self.assertEqual(report["journals"], ["in use"] * NODES)
            if target == self.bystander():
                continue
            own = next(node for node in cluster["nodes"] if node["slot"] == report["own_slot"])
            slots[target] = own["name"]
            self.assertFalse(report["mount"]["withdrawn"])
            self.assertEqual(report["mount"]["cluster"]["lock_manager"], "running")
        self.assertEqual(slots, {node.root: node.name for node in self.nodes})
        self.assertIn("Quorate", run(tool("corral"), "status", self.bystander()).stdout)
        self.not_alone()
        self.process_tells_of_itself()
        self.doctor_sees_all()
        self.image_beside_nodes()
        self.nodes[-1].umount()
        wait_until(lambda: ("node-left", self.nodes[-1].name) in events_of(self.nodes[0]), "its leaving is remembered")
        self.umount_all()

    def doctor_sees_all(self):
        """Run beside the nodes: each answers, each key is a node's, and no node notices."""
        done = run(tool("corral"), "doctor", "--json", self.bystander(), check=False)
        findings = json.loads(done.stdout)["findings"]

        def severities(check):
            return {finding["found"]: finding["severity"] for finding in findings if finding["check"] == check}
        self.assertEqual(list(severities("peers").values()), ["good"] * NODES, findings)
        self.assertEqual(list(severities("members").values()), ["good"], findings)
        self.assertEqual(list(severities("cluster area").values()), ["good"], findings)
        self.assertEqual(set(severities("keys").values()) - {"good"}, set(), findings)
        # As many nodes as journals: one more could not mount.
        self.assertEqual(list(severities("journals").values()), ["warning"], findings)
        self.assertTrue(status(self.bystander())[1]["cluster"]["votes"]["quorate"])

    def image_beside_nodes(self):
        """The metadata of a volume in use, without its secret; the image says which nodes used it."""
        image, copy = os.path.join(self.folder, "image"), os.path.join(self.folder, "copy")
        saved = json.loads(run(tool("corral"), "image", "save", "--json", self.bystander(), image).stdout)
        self.assertEqual(sorted(saved["living"]), sorted(node.name for node in self.nodes))
        self.assertIn("may not be consistent", run(tool("corral"), "image", "restore", image, copy).stderr)
        area = json.loads(run(tool("corral"), "dump", "--json", "area", copy).stdout)
        self.assertEqual(len(area["slots"]), NODES)

    def not_alone(self):
        """What wants the volume for itself names the nodes that have it."""
        for command in (("fsck.corral", "-n"), ("fsck.corral", "-y"), ("corral", "replay"), ("corral", "release"),
                        ("corral", "tune", "-U", "random")):
            done = run(tool(command[0]), *command[1:], self.bystander(), check=False)
            self.assertEqual(done.returncode, 8, command)
            for node in self.nodes:
                self.assertIn(f"node {node.name}", done.stderr)

    def process_tells_of_itself(self):
        one, two = self.nodes[:2]
        write(one.path("file"), b"")
        # A file gets a lock of its own once two nodes use its lock family.
        os.stat(two.path("file"))
        write(one.path("file"), b"held exclusively")
        locks = json.loads(run(tool("corral"), "locks", "--all", "--json", one.root).stdout)
        number = os.stat(one.path("file")).st_ino
        held = [lock for resource in locks["resources"] for lock in resource["locks"]
                if resource.get("type") == "inode" and resource["number"] == number]
        self.assertEqual([lock["granted"] for lock in held], ["EX"])
        self.assertEqual(locks["names"][str(held[0]["slot"])], one.name)
        run(tool("corral"), "locks", one.root)
        top = run(tool("corral"), "top", "--once", "-i", "0.1", two.root).stdout
        self.assertIn("Journal", top)
        counters = json.loads(run(tool("corral"), "top", "--once", "--json", two.root).stdout)
        self.assertEqual([mount["directory"] for mount in counters], [two.root])
        self.assertGreater(counters[0]["glocks"]["held"], 0)
        self.assertIn(("join", one.name), events_of(one))

    def test_appends_lose_nothing(self):
        records = 200
        self.mount_all()
        write(self.nodes[0].path("log"), b"")

        def append(node):
            for number in range(records):
                descriptor = os.open(node.path("log"), os.O_WRONLY | os.O_APPEND)
                try:
                    os.write(descriptor, f"{node.name}:{number}\n".encode())
                finally:
                    os.close(descriptor)

        together(append, self.nodes)
        for reader in self.nodes:
            lines = read(reader.path("log")).decode().splitlines()
            self.assertEqual(len(lines), records * NODES)
            for node in self.nodes:
                own = [line for line in lines if line.startswith(node.name + ":")]
                self.assertEqual(own, [f"{node.name}:{number}" for number in range(records)])
        self.umount_all()

    def test_of_creators_one_wins(self):
        self.mount_all()
        names = [f"name{number}" for number in range(100)]
        won = {node.name: set() for node in self.nodes}

        def race(node):
            for name in names:
                try:
                    os.close(os.open(node.path(name), os.O_CREAT | os.O_EXCL | os.O_WRONLY))
                    won[node.name].add(name)
                except FileExistsError:
                    pass

        together(race, self.nodes)
        self.assertEqual(sum(len(winners) for winners in won.values()), len(names))
        self.assertEqual(set().union(*won.values()), set(names))
        self.umount_all()

    def test_history(self):
        """Whatever files and directories are asked, by all nodes at once, the answers fit one order of events."""
        self.mount_all()
        record_history(self.nodes, 5)
        self.umount_all()

    def test_mixed_writers(self):
        """One file that all nodes write to at once in every way: nothing is lost, and nothing old is read."""
        self.mount_all()
        program = os.path.join(os.environ["CORRAL_BUILD"], "test", "mixed-writers")
        run(program, "5", *(node.root for node in self.nodes), timeout=300)
        self.umount_all()

    def test_mounts_below(self):
        """What is mounted on a directory stays there, whatever other nodes do to the names around it."""
        one, two, three = self.mount_all()
        os.makedirs(one.path("folder", "place"))
        self.assertEqual(os.listdir(one.path("folder")), ["place"])
        run("mount", "-t", "tmpfs", "none", one.path("folder", "place"))
        try:
            write(one.path("folder", "place", "inside"), b"")
            for number in range(3):
                write(two.path(f"beside{number}"), b"")
                write(three.path("folder", f"beside{number}"), b"")
                self.assertEqual(os.listdir(one.path("folder", "place")), ["inside"])
                self.assertTrue(os.path.exists(one.path(f"beside{number}")))
                self.assertTrue(os.path.exists(one.path("folder", f"beside{number}")))
        finally:
            run("umount", one.path("folder", "place"))
        self.umount_all()

    def test_unlinked_while_open_elsewhere(self):
        one, two, three = self.mount_all()
        contents = os.urandom(3 << 20)
        write(one.path("file"), contents)
        run("sync", "-f", one.root)
        before = os.statvfs(one.root).f_bfree
        with open(two.path("file"), "rb") as held:
            os.unlink(three.path("file"))
            self.assertFalse(os.path.exists(one.path("file")))
            self.assertEqual(held.read(), contents)
            self.assertEqual(os.fstat(held.fileno()).st_nlink, 0)
        self.umount_all()
        self.nodes[0].start()
        wait_until(self.nodes[0].ready, "mounting again", 60)
        self.assertGreaterEqual(os.statvfs(one.root).f_bfree, before + (3 << 20) // 4096)
        self.umount_all()


class Death:
    """What the others do when a node dies."""

    def load(self, node, failed, stop):
        """Makes files, some synced, until told to stop or the mount is gone; returns the names of those synced."""
        synced = []
        os.mkdir(node.path(node.name))
        for number in range(100_000):
            if stop.is_set():
                break
            name = f"{number}"
            try:
                write(node.path(node.name, name), name.encode() * 500, sync=number % 7 == 0)
                with open(node.path("log"), "ab", buffering=0) as log:
                    log.write(f"{node.name}:{name}\n".encode())
            except OSError as error:
                failed.append((node.name, error))
                break
            if number % 7 == 0:
                synced.append(name)
        return synced

    def run_load_and(self, end_third, after):
        """Load on all nodes; end_third() is called in the middle of it, after() while the load of the others goes on."""
        one, two, three = self.mount_all()
        stop, failed, synced = threading.Event(), [], {}

        def work(node):
            synced[node.name] = self.load(node, failed, stop)

        threads = [threading.Thread(target=work, args=(node,)) for node in self.nodes]
        for thread in threads:
            thread.start()
        wait_until(lambda: len(read(one.path("log")).splitlines()) > 150 if os.path.exists(one.path("log")) else False,
                   "load", 60)
        end_third(three)
        after(one, two, three)
        # Both get further than they were.
        for node in (one, two):
            count = len(os.listdir(node.path(node.name)))
            wait_until(lambda: len(os.listdir(node.path(node.name))) > count + 20, f"{node.name} goes on", 60)
        stop.set()
        for thread in threads:
            thread.join()
        self.assertEqual({name for name, _ in failed} - {three.name}, set())
        for node in self.nodes:
            for name in synced[node.name]:
                self.assertEqual(read(two.path(node.name, name)), name.encode() * 500)
        return one, two, three

    def test_killed(self):
        def recovered(one, two, three):
            self.wait_for_recovery(one, two)

        one, two, three = self.run_load_and(Node.kill, recovered)
        for survivor in (one, two):
            self.assertIn(("node-lost", three.name), events_of(survivor))
        # It comes back as a new life of the same node.
        three.start()
        wait_until(three.ready, "mounting again", 90)
        self.assertEqual(sorted(os.listdir(three.path(three.name))), sorted(os.listdir(one.path(three.name))))
        write(three.path("back"), b"again")
        self.assertEqual(read(two.path("back")), b"again")
        self.umount_all()

    def test_all_killed(self):
        self.mount_all()
        for node in self.nodes:
            write(node.path(node.name), node.name.encode(), sync=True)
        for node in self.nodes:
            node.kill()
        code, report = status(self.bystander())
        self.assertEqual(code, 1)
        states = {node["name"]: node["state"] for node in report["cluster"]["nodes"]}
        self.assertEqual(states[self.nodes[-1].name], "not recovered")
        # The first may have been recovered before the last one died.
        self.assertLessEqual(set(states.values()), {"not recovered", "offline"})
        self.assertIn("dirty", report["journals"])
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts again", 90)
        for node in self.nodes:
            self.assertEqual(read(self.nodes[0].path(node.name)), node.name.encode())
        self.umount_all()


class OnFile(Sharing, Death, Locking, ClusterTest):
    def test_locks_on_files(self):
        self.mount_all()
        for story in (self.posix, self.counters, self.conflicts, self.shown, self.ends, self.interruption,
                      self.deadlock):
            with self.subTest(story.__name__):
                story()
        with self.subTest("database"):
            self.database(together)
        self.holders_node_dies()
        self.umount_all()

    def test_stopped(self):
        """A process on this host that was stopped has to go on when others wait for it, and loses nothing."""
        self.mount_all()
        one, two = self.nodes[:2]
        write(two.path("held"), b"not synced")
        os.kill(two.pid, signal.SIGSTOP)
        writing = threading.Thread(target=write, args=(one.path("held"), b"overwritten"), daemon=True)
        writing.start()
        wait_until(lambda: not writing.is_alive(), "the write of another node", 60)
        assert_logged("resumed it (SIGCONT)", *self.nodes)
        self.assertEqual(read(two.path("held")), b"overwritten")
        write(two.path("more"), b"here")
        self.assertEqual(read(one.path("more")), b"here")
        self.umount_all()

    def test_a_new_file_costs_few_requests(self):
        """The kernel has no old end of it, and need not be made to ask for the right one."""
        node = self.mount_all()[0]
        files = 100
        for number in range(files):
            with open(node.path(str(number)), "wb") as file:
                file.write(b"new")
        requests = json.loads(os.getxattr(node.root, "corral.statistics"))["requests"]
        self.assertEqual(requests["CREATE"], files)
        self.assertLess(requests.get("SETATTR", 0), files // 10)
        self.umount_all()

    def test_locks_of_a_dead_mount(self):
        """A new mount does not begin while processes go on as if they had them."""
        one, _, three = self.mount_all()
        holder = self.work_under_lock(three, "--close")
        wait_until(lambda: os.path.exists(one.path("work")), "work under a lock")
        # So many that the mount's note of them has to grow.
        many = subprocess.Popen([sys.executable, "-c", """
import fcntl, os, sys
files = [os.open(f"{sys.argv[1]}/{number}", os.O_RDWR | os.O_CREAT) for number in range(600)]
for file in files:
    fcntl.lockf(file, fcntl.LOCK_EX)
os.closerange(files[0], files[-1])
print(flush=True)
sys.stdin.read()""", three.root], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.addCleanup(many.communicate)
        many.stdout.readline()
        with open(three.path("locked before"), "wb", buffering=0) as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            fcntl.flock(file, fcntl.LOCK_UN)
            bystander = subprocess.Popen(["sleep", "600"], stdout=file)
        self.addCleanup(lambda: (bystander.kill(), bystander.wait()))
        three.end()
        done = run(*three.command, "-o", "lockholders=wait", check=False, timeout=20)
        self.assertEqual(done.returncode, 32)
        self.assertIn(f"{holder.pid} (flock)", done.stderr)
        self.assertIn(f"{many.pid} (python", done.stderr)
        self.assertNotIn(f"{bystander.pid} (sleep)", done.stderr)
        # The dead mount has stayed, or the shell would write into the folder beneath it.
        self.assertRaises(OSError, os.listdir, three.root)
        # The volume is known under another name, too.
        three.command[-2] = os.path.join(self.folder, "other name")
        os.link(self.image, three.command[-2])
        three.command[three.command.index("-o") + 1] += ",lostwriters=keep"  # the bystander has lost changes
        three.start()
        # First this: the dead mount looks like a ready one until it is replaced.
        wait_until(lambda: f"{holder.pid} (flock)" in three.said(), "the holder is named", 90)
        wait_until(three.ready, "mounting again", 90)
        wait_until(lambda: not group_runs(holder), "the holder ends with its children")
        holder.wait()
        self.assertIsNone(bystander.poll())
        self.umount_all()

    def test_killed_while_waiting(self):
        """A process that waits for the end of a freeze can be killed, and has changed nothing; signals that do not kill end nothing."""
        one, two, _ = self.mount_all()
        write(two.path("there"), b"before", sync=True)
        for name in ("folder", "quiet"):
            os.mkdir(two.path(name))
        run(tool("corral"), "freeze", one.root)
        # The way there leads through a directory that a process is about to lock in the kernel.
        quiet = os.open(two.path("quiet"), os.O_RDONLY | os.O_DIRECTORY)
        # The second waits in the kernel for the directory that the first has locked there.
        waiting = [subprocess.Popen(command) for command in (
            ["touch", two.path("new")], ["mkdir", two.path("newer")], ["rm", two.path("folder", "..", "there")],
            ["sh", "-c", f"echo after >> {two.path('there')}"], ["chmod", "700", two.path("folder")])]
        shown = lambda: json.loads(run(tool("corral"), "status", "--json", two.root, check=False).stdout)["mount"]["waiting"]
        wait_until(shown, "corral status names the processes", 30)
        self.assertEqual(shown()[0]["waits_for"], "the end of a freeze")
        patient = subprocess.Popen([sys.executable, "-c", f"""
import os, signal
signal.signal(signal.SIGUSR1, lambda *_: None)
os.mkdir("patient", dir_fd={quiet})"""], pass_fds=[quiet])
        os.close(quiet)
        wait_until(lambda: any(one["operation"] == "MKDIR" and one["process"] == patient.pid for one in shown()),
                   "a process that goes on after a signal", 30)
        patient.send_signal(signal.SIGUSR1)
        for process in waiting:
            process.send_signal(signal.SIGINT if process is waiting[0] else signal.SIGKILL)
        for process in waiting:
            self.assertNotEqual(process.wait(timeout=20), 0)
        self.assertIsNone(patient.poll())
        run(tool("corral"), "thaw", two.root)
        self.assertEqual(patient.wait(timeout=60), 0)
        for node in self.nodes:
            self.assertEqual(sorted(os.listdir(node.root)), ["folder", "quiet", "there"])
            self.assertEqual(read(node.path("there")), b"before")
        self.umount_all()

    def test_killed_in_direct_write(self):
        """The kernel does not tell the mount of this process's signals."""
        one, two, _ = self.mount_all()
        write(two.path("file"), b"x" * 4096, sync=True)
        direct = os.open(two.path("file"), os.O_WRONLY | os.O_DIRECT)
        with open(direct, "wb", buffering=0) as file:
            run(tool("corral"), "freeze", "--for", "30s", one.root)
            writer = subprocess.Popen(["dd", "if=/dev/zero", "bs=4k", "count=1"], stdout=file)
        wait_until(lambda: any(wait["operation"] == "WRITE" for wait in status(two.root)[1]["mount"]["waiting"]),
                   "the write waits")
        writer.kill()
        writer.wait(timeout=10)
        run(tool("corral"), "thaw", one.root)
        self.assertEqual(read(two.path("file")), b"x" * 4096)
        self.umount_all()

    def test_freeze_for_a_while(self):
        one, two, _ = self.mount_all()
        before = time.monotonic()
        run(tool("corral"), "freeze", "--for", "3s", one.root)
        write(two.path("file"), b"written when it was over")
        self.assertGreaterEqual(time.monotonic() - before, 3)
        # The log has a thread of its own.
        wait_until(lambda: "the freeze has timed out" in one.said(), "the end of the freeze is logged")
        self.assertEqual(run(tool("corral"), "thaw", one.root, check=False).returncode, 1)
        self.umount_all()

    def test_local_locks(self):
        """With localflocks a node's processes keep each other out, but not those of other nodes."""
        one, two = self.new_node("localflocks"), self.new_node("localflocks")
        one.start()
        two.start()
        wait_until(lambda: one.ready() and two.ready(), "mounting", 60)
        holder, neighbour, away = self.users("local", (one, one, two))
        for lock, refusal in (("set process write 0 10", "EAGAIN"), ("flock exclusive now", "EAGAIN")):
            self.assertEqual(holder.ask(lock), "ok")
            self.assertEqual(neighbour.ask(lock), refusal)
            self.assertEqual(away.ask(lock), "ok")
        for user in (holder, neighbour, away):
            user.end()
        self.umount_all()

    def refused(self, *command):
        done = run(*command, check=False)
        self.assertNotEqual(done.returncode, 0)
        return done.stderr

    def test_refusals(self):
        one = self.new_node()
        one.start()
        wait_until(one.ready, "mounting", 60)
        beside = os.path.join(self.folder, "beside")
        os.mkdir(beside)
        port = free_port()
        mount = [tool("mount.corral"), "-o"]
        self.assertIn("in use", self.refused(*mount, "lockproto=lock_nolock", self.image, beside))
        self.assertIn("in use", self.refused(tool("mkfs.corral"), "-q", "-O", "-t", "a:b", self.image))
        self.assertIn("belongs to a live node",
                      self.refused(*mount, f"node={one.name},addr=127.0.0.1,port={port}", self.image, beside))
        self.assertIn("is not an IPv4 or IPv6 address", self.refused(*mount, "addr=nowhere", self.image, beside))
        two, three = self.new_node(), self.new_node()
        two.start()
        three.start()
        wait_until(lambda: two.ready() and three.ready(), "mounting", 60)
        said = self.refused(*mount, f"node=one-too-many,addr=127.0.0.1,port={port}", self.image, beside)
        self.assertIn("waiting for a free journal", said)
        self.assertIn("all 3 journals are in use", said)
        self.umount_all()

    def test_control_socket_precedes_the_mount(self):
        node = self.new_node()
        # The mount is in mountinfo for a second before its process learns that.
        node.command = ["strace", "-D", "-f", "--seccomp-bpf", "-o", os.devnull, "-e", "trace=mount",
                        "-e", "inject=mount:delay_exit=1000000", *node.command]
        node.start()

        def number():
            lines = read("/proc/self/mountinfo").decode().splitlines()
            return next((line.split()[2] for line in lines if line.split()[4] == node.root), None)

        wait_until(number, "the mount appears", 90)
        self.assertTrue(os.path.exists(f"/run/corral/{number()}.sock"))
        wait_until(node.ready, "mounting", 90)
        self.umount_all()

    def test_other_headers(self):
        """A node that does not know the cluster's secret, or its format, is not let in, and is told why."""
        # A node that is not let in gives up after three failure timeouts.
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "1s")
        one, two = self.new_node(), self.new_node()
        one.start()
        wait_until(one.ready, "mounting", 60)
        header = AreaHeader(self.image)
        header.change(AreaHeader.SECRET, b"another secret")
        two.start()
        two.process.wait(timeout=60)
        assert_logged(f"node {one.name} is alive", two)
        assert_logged("but unreachable", two)
        header.change(AreaHeader.VERSION, struct.pack(">I", 77))
        two.start()
        two.process.wait(timeout=60)
        assert_logged("format version 77", two)
        done = run(tool("corral"), "status", self.image, check=False)
        self.assertEqual(done.returncode, 8)
        self.assertIn("format version 77", done.stderr)
        header.restore()
        self.umount_all()

    def test_other_volumes(self):
        beside = os.path.join(self.folder, "beside")
        os.mkdir(beside)
        run(tool("mkfs.corral"), "-q", "-O", "-p", "lock_dlm", "-t", "a:b", "-j", "2", "-J", "8", self.image)
        self.assertIn("corral adopt", self.refused(tool("mount.corral"), self.image, beside))
        run(tool("corral"), "adopt", self.image)
        node = self.new_node()
        node.start()
        wait_until(node.ready, "mounting", 60)
        self.umount_all()


class Network:
    """A network namespace for each node, all on one bridge with this machine, which is 1 of the subnet."""

    def __init__(self, count):
        self.mark = f"corral{os.getpid() % 100000}"
        self.subnet = f"10.{200 + os.getpid() % 50}.{os.getpid() // 50 % 250}"
        self.names = [f"{self.mark}-{number}" for number in range(1, count + 1)]
        run("ip", "link", "add", self.bridge, "type", "bridge")
        run("ip", "addr", "add", f"{self.subnet}.1/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        for number, name in enumerate(self.names, 1):
            wire = self.wire(number)
            run("ip", "netns", "add", name)
            run("ip", "link", "add", wire, "type", "veth", "peer", "name", "eth0", "netns", name)
            run("ip", "link", "set", wire, "master", self.bridge, "up")
            run("ip", "-n", name, "addr", "add", f"{self.subnet}.{number + 1}/24", "dev", "eth0")
            run("ip", "-n", name, "link", "set", "eth0", "up")
            run("ip", "-n", name, "link", "set", "lo", "up")

    @property
    def bridge(self):
        return f"cb{os.getpid() % 100000}"

    def wire(self, number):
        """Its end on this machine."""
        return f"c{number}x{os.getpid() % 100000}"

    def inside(self, number):
        """What runs a program there. The mounts it makes are seen here too, unlike with ip netns exec."""
        return ("nsenter", f"--net=/run/netns/{self.names[number - 1]}")

    def end(self):
        for number, name in enumerate(self.names, 1):
            # The namespace itself may last for a moment longer.
            run("ip", "link", "del", self.wire(number), check=False)
            run("ip", "netns", "del", name, check=False)
        run("ip", "link", "del", self.bridge, check=False)


class LunTest(ClusterTest):
    """As separate hosts would: each node has its own network, its own initiator, and the LUN's reservations fence."""

    def prepare(self):
        self.network = Network(NODES)
        self.addCleanup(self.network.end)
        self.target = Target(self.image, f"{self.network.subnet}.1")
        self.addCleanup(self.target.stop)

    def bystander(self):
        return (f"iscsi://{self.target.address}:{self.target.port}/{TARGET}/1?"
                f"initiator=iqn.2026-11.corral.test:bystander")

    def new_node(self):
        number = len(self.nodes) + 1
        url = (f"iscsi://{self.target.address}:{self.target.port}/{TARGET}/1?timeout=5&recovery=30&"
               f"initiator=iqn.2026-11.corral.test:node-{number}")
        # Addresses and port are found out.
        return self.keep(Node(self.folder, number, url, ",".join(["port=7007", *self.options]),
                              self.network.inside(number)))


class OnLun(Sharing, Death, LunTest):
    def lose_a_lock(self, *how):
        """Node 3 stands still while it works under a lock, which node 1 gets; then it goes on."""
        one, two, three = self.mount_all()
        lost = self.work_under_lock(three, *how)
        wait_until(lambda: os.path.exists(two.path("work")), "work under a lock", 30)
        gained = self.work_under_lock(one)
        os.kill(three.pid, signal.SIGSTOP)
        wait_until(lambda: b"node-1" in read(two.path("work")), "the lock is passed on", RECOVERY_SECONDS)
        os.kill(three.pid, signal.SIGCONT)
        return lost, gained

    def check_one_at_work(self):
        """Since it has the lock, node 1 alone has worked."""
        lines = read(self.nodes[1].path("work")).split()
        self.assertNotIn(b"node-3", lines[lines.index(b"node-1"):])

    def test_lost_lock(self):
        """A node comes back when no process there goes on as if it had its lock."""
        self.options = ("lockholders=wait", "lostwriters=keep")
        lost, gained = self.lose_a_lock()
        three = self.nodes[2]
        wait_until(lambda: "waiting until they have closed these files or exited" in three.said(), "the process is named", 60)
        assert_logged("(flock)", three)
        self.assertIn(f"{lost.pid} (flock)", run(tool("corral"), "status", three.root, check=False).stdout)
        time.sleep(3 * FAILURE_TIMEOUT_SECONDS)
        self.check_one_at_work()
        self.assertNotIn("rejoined the cluster", three.said())
        os.killpg(lost.pid, signal.SIGKILL)
        wait_until(lambda: "rejoined the cluster" in three.said(), "the node comes back", 60)
        self.check_one_at_work()
        self.end_work(gained, self.nodes[0])
        self.umount_all()

    def test_lost_lock_and_new_mount(self):
        """The lost mount's process lives on, out of sight."""
        self.options = ("lockholders=wait", "lostwriters=keep")
        lost, gained = self.lose_a_lock()
        three = self.nodes[2]
        wait_until(lambda: f"{lost.pid} (flock)" in three.said(), "the process is named", 60)
        run("umount", "-l", three.root)
        done = run(*three.command, check=False, timeout=20)
        self.assertEqual(done.returncode, 32)
        self.assertIn(f"{lost.pid} (flock)", done.stderr)
        os.killpg(lost.pid, signal.SIGKILL)
        lost.wait()
        three.process.wait(timeout=60)
        three.start()
        wait_until(three.ready, "mounting again", 90)
        self.check_one_at_work()
        self.end_work(gained, self.nodes[0])
        self.umount_all()

    def test_lost_lock_ends_its_holder(self):
        # The shell that does the work does not have the file open.
        lost, gained = self.lose_a_lock("--close")
        wait_until(lambda: not group_runs(lost), "the holder ends with its children", 30)
        lost.wait()
        wait_until(lambda: "rejoined the cluster" in self.nodes[2].said(), "the node comes back", 60)
        self.check_one_at_work()
        self.end_work(gained, self.nodes[0])
        self.umount_all()

    def test_disk_without_answer(self):
        os.kill(self.target.process.pid, signal.SIGSTOP)
        try:
            done = run(tool("corral"), "status", "--timeout", "1", self.bystander(), check=False)
        finally:
            os.kill(self.target.process.pid, signal.SIGCONT)
        self.assertEqual(done.returncode, 5)
        self.assertIn("no response within 1 s", done.stderr)

    def test_write_protection(self):
        self.mount_all()
        write(self.nodes[0].path("before"), b"synced", sync=True)
        self.target.protect(True)
        for node in self.nodes:
            wait_until(lambda node=node: "cannot rejoin yet" in node.said() or "cannot claim a slot" in node.said(),
                       f"{node.name} tries to rejoin", 60)
        self.target.protect(False)
        for node in self.nodes:
            wait_until(lambda node=node: "rejoined the cluster" in node.said(), f"{node.name} rejoins", 60)
            self.assertEqual(read(node.path("before")), b"synced")
            write(node.path(node.name), b"after", sync=True)
        self.umount_all()

    def test_write_protection_after_a_crash(self):
        """The dead node's reservation hides the protection until the first write."""
        one = self.new_node()
        one.start()
        wait_until(one.ready, "the node mounts", 90)
        write(one.path("before"), b"synced", sync=True)
        one.kill()
        self.target.protect(True)
        one.start()
        self.assertNotEqual(one.process.wait(timeout=60), 0)
        assert_logged(re.compile("write.protected"), one)
        self.target.protect(False)
        one.start()
        wait_until(one.ready, "the node mounts again", 90)
        self.assertEqual(read(one.path("before")), b"synced")
        one.umount()

    def test_another_disk_for_a_while(self):
        """The target's administrator has put another disk in the place of the volume's, and puts it right again."""
        one, two, _ = self.mount_all()
        write(one.path("file"), b"kept", sync=True)
        before = self.target.image
        self.target.stop()
        self.target.image = os.path.join(self.folder, "another.img")
        with open(self.target.image, "wb") as image:
            image.truncate(SIZE_MIB << 19)
        self.target.start()
        for node in self.nodes:
            wait_until(lambda: "cannot rejoin yet" in node.said(), f"{node.name} has lost its disk", 60)
            assert_logged("the LUN is now a different disk", node)
            done = run(tool("corral"), "status", node.root, check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(TARGET, done.stdout + done.stderr)
        with open(self.target.image, "rb") as image:
            self.assertFalse(any(image.read()), "something was written to the other disk")
        self.target.stop()
        self.target.image = before
        self.target.start()
        for node in self.nodes:
            wait_until(lambda: "rejoined the cluster" in node.said(), f"{node.name} is back", 60)
        self.assertEqual(read(two.path("file")), b"kept")
        self.umount_all()

    def test_nothing_lands(self):
        """A node stands still in the middle of large writes. When it goes on it is the only node, and not a byte of the
        disk changes."""
        one, two, three = (self.new_node() for _ in range(NODES))
        three.command[three.command.index("-o") + 1] += ",norejoin"
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts", 90)
        write(three.path("large"), b"")
        writer = subprocess.Popen(["dd", "if=/dev/zero", f"of={three.path('large')}", "bs=4M", "oflag=direct"],
                                  stderr=subprocess.PIPE, text=True)
        self.addCleanup(writer.kill)
        wait_until(lambda: os.stat(three.path("large")).st_size > 16 << 20, "large writes are under way", 60)
        os.kill(three.pid, signal.SIGSTOP)
        self.wait_for_recovery(one, two)
        one.umount()
        two.umount()
        before = read(self.image)
        os.kill(three.pid, signal.SIGCONT)
        self.assertIn("Input/output error", writer.communicate(timeout=60)[1])
        wait_until(lambda: "no longer a cluster member" in three.said(), "the fenced node notices", 30)
        three.umount()
        self.assertTrue(read(self.image) == before, "the disk has changed")
        run("fsck.gfs2", "-n", self.image)

    def store(self, mapped):
        """Writes to a mapped file, in a process of its own; the signal that ended it, or 0."""
        child = os.fork()
        if child == 0:
            mapped[0] = 1
            os._exit(0)
        return os.WTERMSIG(os.waitpid(child, 0)[1])

    def check_void(self, held, mapped):
        """What was opened in a life that the node has lost gives errors, whatever the kernel had of it."""
        for use in (lambda: os.pread(held, 10, 0), lambda: os.pwrite(held, b"late", 0), lambda: os.fsync(held)):
            with self.assertRaises(OSError) as refused:
                use()
            self.assertEqual(refused.exception.errno, errno.EIO)
        self.assertEqual(self.store(mapped), signal.SIGBUS)

    def test_stopped(self):
        """A node that stands still is fenced; when it goes on it can write nothing, serves nothing of what it had, and
        comes back by itself under the same mount."""
        held, mapped, folder = [], [], []

        def stop(node):
            # Not only in memory: the name and the pages are the kernel's, too.
            write(node.path("held"), b"x" * 4096, sync=True)
            held.append(os.open(node.path("held"), os.O_RDWR))
            mapped.append(mmap.mmap(held[0], 4096))
            self.assertEqual(mapped[0][:4], b"xxxx")
            os.mkdir(node.path("below"))
            folder.append(os.open(node.path("below"), os.O_RDONLY | os.O_DIRECTORY))
            run("sync", "-f", node.root)
            os.kill(node.pid, signal.SIGSTOP)

        def recovered_then_go_on(one, two, three):
            self.wait_for_recovery(one, two)
            assert_logged("removed, generation", one, two)
            write(one.path("held"), b"y" * 4096)
            os.kill(three.pid, signal.SIGCONT)
            wait_until(lambda: "no longer a cluster member" in three.said(), "the fenced node notices", 30)
            wait_until(lambda: "rejoined the cluster" in three.said(), "the fenced node comes back", 60)
            self.check_void(held[0], mapped[0])

        one, two, three = self.run_load_and(stop, recovered_then_go_on)
        self.assertEqual(sorted(os.listdir(three.root)), sorted(os.listdir(one.root)))
        self.assertEqual(read(three.path("held")), b"y" * 4096)
        self.check_void(held[0], mapped[0])
        # A directory that the kernel knew before is found again, one that is gone meanwhile is not.
        write(f"/proc/self/fd/{folder[0]}/new", b"made")
        self.assertEqual(read(one.path("below", "new")), b"made")
        write(three.path("held"), b"z" * 4096, sync=True)
        self.assertEqual(read(two.path("held")), b"z" * 4096)
        mapped[0].close()
        with contextlib.suppress(OSError):  # closed all the same
            os.close(held[0])
        os.close(folder[0])
        self.umount_all()
        # Connections were lost meanwhile, and made anew.
        self.assertIn("reservation none", run(tool("corral"), "fence", "status", self.bystander()).stdout)


if __name__ == "__main__":
    if shutil.which("tgtd") is None:
        print("SKIPPED: there is no tgtd (package tgt)")
        sys.exit(support.SKIPPED)
    support.main()
