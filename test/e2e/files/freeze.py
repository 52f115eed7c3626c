#!/usr/bin/env python3
"""A freeze harms no service and blocks no read, and the manual's snapshot procedure works under load."""

import contextlib
import json
import mmap
import os
import re
import signal
import sqlite3
import subprocess
import sys
import threading
import time

import cluster
import support
from cluster import read, write
from service_support import ServiceTest
from support import run, tool, wait_until

TREE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../..")


def corral(*arguments, check=True):
    return run(tool("corral"), *arguments, check=check)


def statistics(node):
    return json.loads(os.getxattr(node.root, "corral.statistics"))


def write_asynchronously(path, count, size):
    """Has all these direct writes in flight at once, as far as the kernel lets it. Returns their results."""
    with open(os.open(path, os.O_WRONLY | os.O_DIRECT), "wb") as file:
        return support.run_aio(file.fileno(), True, [(mmap.mmap(-1, size), 0)] * count)


class Reads(cluster.ClusterTest):
    nodes_count = 2

    def prepare(self):
        self.connections = os.path.join(self.folder, "connections")
        os.mkdir(self.connections)
        run("mount", "-t", "fusectl", "none", self.connections)
        self.addCleanup(run, "umount", self.connections)

    def limit(self, node):
        device = os.stat(node.root).st_dev
        return int(read(f"{self.connections}/{os.major(device) << 20 | os.minor(device)}/max_background"))

    @contextlib.contextmanager
    def frozen_writes(self, node, freezer, count, size):
        """Yields a function that returns the number of writes that have reached the mount process."""
        write(node.path("disk"), bytes(1 << 20))
        usual = self.limit(node)
        corral("freeze", freezer.root)
        before = statistics(node)["requests"]["WRITE"]
        results = []
        writer = threading.Thread(target=lambda: results.extend(write_asynchronously(node.path("disk"), count, size)))
        writer.start()
        try:
            yield lambda: statistics(node)["requests"]["WRITE"] - before
        finally:
            corral("thaw", freezer.root)
            writer.join()
        self.assertEqual(results, [size] * count)
        wait_until(lambda: self.limit(node) == usual, "the limit is restored")

    def test_beside_many_blocked_writes(self):
        one, two = self.mount_all()
        for freezer, size in ((two, 4096), (one, 65536)):
            write(two.path("other"), b"x" * 200_000)
            with self.frozen_writes(one, freezer, 512, size) as arrived:
                wait_until(lambda: arrived() == 512, "all writes have arrived")
                self.assertEqual(run("cat", one.path("other"), timeout=60).stdout, "x" * 200_000)
        self.umount_all()

    def test_beside_guests_that_wait_for_a_hung_host(self):
        """A freeze is one of many reasons for which requests keep their background slots."""
        corral("config", "set", self.image, "failure-timeout", "120s")
        one, two = self.mount_all()
        guests = {"small": (1024, 4096), "second": (1024, 4096), "large": (256, 1 << 18)}
        for name in (*guests, "other"):
            write(one.path(name), bytes(1 << 20), sync=True)
        files = {name: self.enterContext(open(os.open(one.path(name), os.O_RDWR | os.O_DIRECT), "r+b"))
                 for name in (*guests, "other")}
        results = {}

        def submit(name, count, size):
            results[name] = support.run_aio(files[name].fileno(), True, [(mmap.mmap(-1, size), 0)] * count)

        for name in files:
            submit(name, 1, 4096)
        for name in guests:
            read(two.path(name))
        results.clear()
        usual, before = self.limit(one), statistics(one)["requests"]["WRITE"]
        writers = [threading.Thread(target=submit, args=(name, *load)) for name, load in guests.items()]
        bystander = threading.Thread(target=submit, args=("other", 1, 4096))
        os.kill(two.pid, signal.SIGSTOP)
        try:
            two.wait_until_stopped()
            for writer in writers:
                writer.start()
            wait_until(lambda: statistics(one)["requests"]["WRITE"] - before == 2304, "all writes have arrived")
            bystander.start()
            bystander.join(30)
            self.assertEqual(results, {"other": [4096]})
        finally:
            os.kill(two.pid, signal.SIGCONT)
        for writer in writers:
            writer.join()
        for name, (count, size) in guests.items():
            self.assertEqual(results[name], [size] * count)
        wait_until(lambda: self.limit(one) == usual, "the limit is restored")
        for file in files.values():
            file.close()
        self.umount_all()

    def test_blocked_writes_take_bounded_memory(self):
        self.options = ("cache=128M",)
        one, two = self.mount_all()
        with self.frozen_writes(one, two, 128, 1 << 20) as arrived:
            wait_until(lambda: arrived() >= 90, "the writes fill three quarters of the cache")
            time.sleep(0.5)
            self.assertLessEqual(arrived(), 96)
        self.umount_all()


class Services(ServiceTest):
    nodes_count = 2

    def failures(self, node):
        events = json.loads(corral("events", "--json", node.root).stdout)["events"]
        return [event["detail"] for event in events if event["event"] == "service-failed"]

    def wait_for_checks(self, count):
        before = len(self.lines("checks"))
        wait_until(lambda: len(self.lines("checks")) >= before + count, f"{count} further checks", 60)

    def test_checks_count_only_after_the_thaw(self):
        one, two = self.mount_all()
        ill = os.path.join(self.folder, "ill")
        self.service(one, "add", "app", "--prefer", one.name, "--command", self.command(), "--check-interval", "1",
                     "--check-failures", "2", "--check", f"echo >> {self.folder}/checks; test ! -e {ill}")
        for freezer in (two, one):
            corral("freeze", freezer.root)
            write(ill, b"")
            self.wait_for_checks(4)
            self.assertEqual(self.failures(one), [])
            os.unlink(ill)
            corral("thaw", freezer.root)
        self.assertEqual(self.starts(), [one])
        write(ill, b"")
        wait_until(lambda: self.failures(one), "the check counts again")

    def test_start_limit_waits_for_the_thaw(self):
        """The service fails over during the freeze, and its new instance has to write before it is healthy."""
        one, two = self.mount_all()
        self.service(one, "add", "app", "--prefer", one.name, "--start-limit", "3", "--check-interval", "1",
                     "--command", self.command(f"test $CORRAL_MOUNT = {one.root} || touch $CORRAL_MOUNT/started"),
                     "--check", f"test $CORRAL_MOUNT = {one.root} || {{ echo >> {self.folder}/checks; "
                                f"grep -q $CORRAL_MOUNT {self.folder}/app.starts; }}")
        corral("freeze", two.root)
        corral("node", "leave", one.root)
        self.wait_for_checks(6)
        corral("thaw", two.root)
        self.runs_on(two)
        self.assertEqual(self.failures(two), [])

    def test_the_freezing_node_can_leave(self):
        """Its service cannot finish before the thaw, which comes only with the unmount."""
        one, two = self.mount_all()
        self.service(one, "add", "app", "--prefer", one.name, "--stop-limit", "1", "--command",
                     "trap 'touch $CORRAL_MOUNT/stopped; exit' TERM; while :; do sleep 600; done")
        corral("freeze", one.root)
        corral("node", "leave", one.root)
        self.wait_for(two, node=two.name, state="running")

    def test_a_hung_check_times_out(self):
        one, two = self.mount_all()
        hung = os.path.join(self.folder, "hung")
        self.service(one, "add", "app", "--prefer", one.name, "--command", self.command(), "--check-interval", "1",
                     "--check", f"test ! -e {hung} || test $CORRAL_MOUNT != {one.root} || sleep 600")
        self.assertNotIn("check_timeout_s", self.service(one, "export").stdout)
        self.refused("1 to 3600 seconds", one, "edit", "app", "--check-timeout", "0")
        self.service(one, "edit", "app", "--check-timeout", "2", "--check-failures", "2")
        self.assertRegex(self.service(two, "show", "app").stdout, r"Check timeout: +2 s")
        self.assertIn('"check_timeout_s": 2', self.service(one, "export").stdout)
        write(hung, b"")
        self.runs_on(two)
        self.assertEqual(self.failures(one), ["its check failed 2 times in a row; the last one timed out after 2 s"])


DATABASE = """
import os, sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.execute("PRAGMA synchronous=EXTRA")
database.execute("CREATE TABLE IF NOT EXISTS rows(payload)")
while True:
    row = database.execute("INSERT INTO rows VALUES (randomblob(3000))").lastrowid
    print(row, flush=True)
    time.sleep(0.05)
"""


def commands_of(heading):
    """The commands of this section of the page on backups, from its numbered steps and its indented blocks."""
    section = read(os.path.join(TREE, "docs/guide/backup.md")).decode().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [step or block for step, block in re.findall(r"^\d\. Run `(.*?)`|^    (\S.*)", section, re.MULTILINE)]


class Manual(ServiceTest):
    nodes_count = 2

    def follow(self, command, node, clone=""):
        places = {"/mydata": node.root, "CLONE": clone, "/mnt": f"{self.folder}/mnt"}
        words = [places.get(word, word) for word in command.split()]
        run(tool(words[0]), *words[1:])

    def repeat(self, name, command):
        """Runs the command again and again. Each round adds its exit status to the file of this name."""
        script = f"cd {self.folder}; until test -e done; do {command}; echo $? >> {name}; sleep .2; done"
        process = subprocess.Popen(["sh", "-c", script])
        self.addCleanup(process.wait)
        self.addCleanup(write, os.path.join(self.folder, "done"), b"")
        return process

    def wait_for_more(self, **counts):
        wanted = {name: len(self.lines(name)) + count for name, count in counts.items()}
        wait_until(lambda: all(len(self.lines(name)) >= count for name, count in wanted.items()), f"more {counts}", 60)

    def test_taking_a_snapshot(self):
        """Under a database whose check needs commits, a standby that polls for its lock, and a mirror."""
        one, two = self.mount_all()
        for directory in (one.path("db"), one.path("documents"), f"{self.folder}/mnt"):
            os.mkdir(directory)
        documents = {f"document-{number}": os.urandom(20_000) for number in range(10)}
        for name, contents in documents.items():
            write(one.path("documents", name), contents)
        write(f"{self.folder}/database.py", DATABASE.encode())
        write(f"{self.folder}/seen", b"")
        self.service(one, "add", "app", "--prefer", one.name, "--check-interval", "1", "--check-failures", "6",
                     "--command", f"cd {self.folder}; echo $CORRAL_MOUNT >> app.starts; "
                     f"exec flock $CORRAL_MOUNT/db/lock {sys.executable} database.py $CORRAL_MOUNT/db/data >> commits",
                     "--check", f"cd {self.folder}; echo >> checks; test commits -nt seen && touch seen")
        users = [self.repeat("standby", f"flock -n {two.path('db/lock')} true"),
                 self.repeat("mirrors", f"rsync -aI --delete {two.path('documents')}/ mirror")]
        self.wait_for_more(commits=5, standby=1, mirrors=1)

        freeze, thaw = commands_of("Copying the device")
        committed = int(self.lines("commits")[-1])
        self.follow(freeze, two)
        clone = f"{self.folder}/clone.img"
        try:
            run("cp", self.image, clone)
            self.wait_for_more(checks=8, standby=2, mirrors=2)
        finally:
            self.follow(thaw, two)
        self.wait_for_more(commits=5, checks=2)

        write(f"{self.folder}/done", b"")
        for user in users:
            user.wait()
        self.assertEqual(self.starts(), [one])
        self.assertEqual((set(self.lines("standby")), set(self.lines("mirrors"))), ({"1"}, {"0"}))
        mirror = f"{self.folder}/mirror"
        self.assertEqual({name: read(f"{mirror}/{name}") for name in os.listdir(mirror)}, documents)

        self.follow(commands_of("Using a copy")[0], two, clone)
        try:
            run("cp", "-r", f"{self.folder}/mnt/db", f"{self.folder}/restored")
        finally:
            run("umount", f"{self.folder}/mnt")
        with contextlib.closing(sqlite3.connect(f"{self.folder}/restored/data")) as database:
            self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            self.assertGreaterEqual(database.execute("SELECT count(*) FROM rows").fetchone()[0], committed)
        self.service(one, "stop", "app")
        self.umount_all()


if __name__ == "__main__":
    support.main()
