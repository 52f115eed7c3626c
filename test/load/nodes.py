#!/usr/bin/env python3
"""Programs that people run on filesystems, on three nodes at once that share one volume: git, dbench, fio --verify and
sqlite, each for about CORRAL_LOAD_SECONDS (default 15). What one node did, the others must find; then the volume is
unmounted everywhere and must be sound for fsck.gfs2 and fsck.corral.

CORRAL_TOOLS is the folder of our programs. Needs root, and the Debian packages that test/load/run installs.
"""

import contextlib
import errno
import fcntl
import os
import random
import signal
import sqlite3
import subprocess
import sys
import time
import types

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[:0] = [os.path.join(HERE, "..", "e2e"), os.path.join(HERE, "..", "posix")]

import cluster  # noqa: E402
import suite  # noqa: E402
import support  # noqa: E402
from cluster import read, together, write  # noqa: E402
from exercise import Exercise  # noqa: E402
from support import run, tool  # noqa: E402

SECONDS = int(os.environ.get("CORRAL_LOAD_SECONDS", "15"))
DATABASE_USER = os.path.join(HERE, "database_user.py")
VISITOR = os.path.join(HERE, "visitor.py")


class Load(cluster.ClusterTest):
    def setUp(self):
        super().setUp()
        self.mount_all()

    def tearDown(self):
        self.umount_all()
        run(tool("fsck.corral"), "-n", self.image)

    def for_all(self, work):
        """Runs work(node) on all nodes at the same time."""
        together(work, self.nodes)

    def until_time_is_up(self):
        """Counts the rounds."""
        end = time.monotonic() + SECONDS
        number = 0
        while number == 0 or time.monotonic() < end:
            yield number
            number += 1


class Histories(Load):
    """What was answered on all nodes can have been, in one order."""

    def test_linearizable(self):
        print(cluster.record_history(self.nodes, SECONDS), file=sys.stderr)


class Git(Load):
    """One repository, whose lock files are all that keeps the nodes apart."""

    # Git wants a committer's name. What it does by itself in the background would outlive the test.
    SETTINGS = ("-c", "user.name=load", "-c", "user.email=load@test", "-c", "gc.auto=0", "-c", "maintenance.auto=false",
                "-c", "safe.directory=*", "-c", "core.filesRefLockTimeout=60000", "-c", "core.packedRefsTimeout=60000")

    def git(self, folder, *arguments, check=True):
        return run("git", "-C", folder, *self.SETTINGS, *arguments, check=check, env={**os.environ, "LC_ALL": "C"})

    def commit(self, folder, name):
        """Commits one file. Another node may have the index, or have committed since git looked at the branch or the index
        (which it does before it has the lock): git refuses then, and says so."""
        while True:
            done = self.git(folder, "add", name, check=False)
            if done.returncode == 0:
                done = self.git(folder, "commit", "-q", "-m", name, "--", name, check=False)
            if done.returncode == 0:
                return
            if not any(why in done.stderr for why in ("index.lock", "cannot lock ref 'HEAD': is at", "did not match any")):
                raise AssertionError(f"git in {folder}: exit {done.returncode}\n{done.stdout}{done.stderr}")

    def subjects(self, folder, branch):
        return self.git(folder, "log", "--format=%s", branch).stdout.split("\n")[:-1]

    def all_sound(self, name):
        for node in self.nodes:
            said = self.git(node.path(name), "fsck", "--full", "--strict", "--no-dangling").stdout
            self.assertEqual(said, "")

    def test_one_worktree(self):
        """All commit to one branch of one checkout."""
        one = self.nodes[0]
        run("git", "init", "-q", "-b", "main", one.path("shared"))
        self.git(one.path("shared"), "commit", "-q", "--allow-empty", "-m", "first")
        made = {}

        def commit(node):
            folder = node.path("shared")
            for number in self.until_time_is_up():
                name = f"{node.name}-{number}"
                write(node.path("shared", name), name.encode() * 100)
                self.commit(folder, name)
                made.setdefault(node.name, []).append(name)

        self.for_all(commit)
        self.all_sound("shared")
        for node in self.nodes:
            subjects = self.subjects(node.path("shared"), "main")
            names = self.git(node.path("shared"), "ls-tree", "--name-only", "main").stdout.split()
            self.assertEqual(len(subjects), 1 + len(names))
            self.assertEqual(sorted(names), sorted(name for own in made.values() for name in own))
            for name, own in made.items():
                self.assertEqual([subject for subject in reversed(subjects) if subject.startswith(name)], own)

    def test_branches_and_clones(self):
        """Each has a clone of its own on the same volume, from which it pushes to one branch and to branches of its own,
        while one repacks the repository."""
        one = self.nodes[0]
        run("git", "init", "-q", "--bare", "-b", "main", one.path("central"))
        self.git(one.root, "clone", "-q", one.path("central"), one.path("seed"))
        write(one.path("seed", "first"), b"first")
        self.git(one.path("seed"), "add", "first")
        self.git(one.path("seed"), "commit", "-q", "-m", "first")
        self.git(one.path("seed"), "push", "-q", "origin", "HEAD:main")
        made = {}

        def work(node):
            clone = node.path(f"clone-{node.name}")
            self.git(node.root, "clone", "-q", node.path("central"), clone)
            for number in self.until_time_is_up():
                name = f"{node.name}-{number}"
                write(os.path.join(clone, name), name.encode() * 1000)
                self.git(clone, "add", name)
                self.git(clone, "commit", "-q", "-m", name)
                self.git(clone, "push", "-q", "origin", f"HEAD:refs/heads/{name}")
                while self.git(clone, "push", "-q", "origin", "HEAD:main", check=False).returncode != 0:
                    self.git(clone, "pull", "-q", "--rebase", "origin", "main")
                made.setdefault(node.name, []).append(name)
                if node is one and number % 5 == 4:
                    self.git(node.path("central"), "gc", "-q", "--prune=1.hour.ago")
            others = [other for other in self.nodes if other is not node]
            for other in others:
                self.git(clone, "fetch", "-q", node.path(f"clone-{other.name}"), "HEAD")

        self.for_all(work)
        self.all_sound("central")
        for node in self.nodes:
            central = node.path("central")
            subjects = self.subjects(central, "main")
            self.assertEqual(sorted(subjects), sorted(["first", *(name for own in made.values() for name in own)]))
            branches = self.git(central, "for-each-ref", "--format=%(refname:short)", "refs/heads").stdout.split()
            self.assertEqual(sorted(branches), sorted(["main", *(name for own in made.values() for name in own)]))
            for other in self.nodes:
                self.all_sound(f"clone-{other.name}")


class Dbench(Load):
    def dbench(self, folder, clients=2):
        os.makedirs(folder, exist_ok=True)
        done = run("dbench", "-t", str(SECONDS), "-D", folder, str(clients), check=False, timeout=SECONDS + 300)
        self.assertEqual(done.returncode, 0, done.stdout[-2000:] + done.stderr)
        self.assertIn("Throughput", done.stdout)
        self.assertNotIn("failed for", done.stdout)
        self.assertNotIn("ERROR", done.stdout)

    def test_each_in_its_own_directory(self):
        self.for_all(lambda node: self.dbench(node.path(node.name)))

    def test_all_in_one_directory(self):
        """dbench names its clients' folders by number: so each node has other numbers by way of a folder beside."""
        self.for_all(lambda node: self.dbench(node.path("all", node.name)))


class Fio(Load):
    """What one node writes, another verifies."""

    SIZE = "16m"

    def fio(self, node, engine, direct, *arguments):
        done = run("fio", "--name=verified", f"--filename={node.path('file')}", f"--ioengine={engine}",
                   f"--direct={direct}", "--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0",
                   "--randseed=7", f"--size={self.SIZE}", "--bs=4k-64k", *arguments, check=False, cwd=self.folder,
                   timeout=600)
        self.assertEqual(done.returncode, 0, f"{node.name} {engine} {direct}: {done.stdout[-3000:]}{done.stderr[-3000:]}")

    def test_written_on_one_verified_on_others(self):
        ways = [("psync", 0), ("psync", 1), ("mmap", 0), ("libaio", 1)]
        for number, writer_way in enumerate(ways):
            writer = self.nodes[number % len(self.nodes)]
            self.fio(writer, *writer_way, "--rw=randwrite", "--do_verify=0")
            for reader in self.nodes:
                for way in ways:
                    with self.subTest(writer=writer.name, wrote=writer_way, reader=reader.name, read=way):
                        self.fio(reader, *way, "--rw=randwrite", "--verify_only=1")
            os.unlink(writer.path("file"))

    def test_ranges_of_one_file(self):
        """Four jobs on each node, each with a range of its own of one file. (fio takes no notice of offsets in mapped files,
        and looks for what it has not written where blocks of many sizes come into ranges.)"""
        jobs, mib = 4, 4
        ways = [("psync", 0), ("psync", 1), ("libaio", 1)]

        def ranges(node, owner, way, *arguments):
            number = self.nodes.index(owner)
            first = number * jobs * mib
            self.fio(node, *way, f"--size={mib}m", f"--numjobs={jobs}", f"--offset={first}m",
                     f"--offset_increment={mib}m", "--rw=randwrite", "--bs=16k", *arguments)

        for turn in range(len(ways)):
            with open(self.nodes[0].path("file"), "wb") as file:
                file.truncate(len(self.nodes) * jobs * mib << 20)
            self.for_all(lambda node: ranges(node, node, ways[(self.nodes.index(node) + turn) % len(ways)],
                                             "--do_verify=0"))
            self.for_all(lambda node: [ranges(node, owner, ways[turn], "--verify_only=1") for owner in self.nodes])
            os.unlink(self.nodes[0].path("file"))


class Database(Load):
    """sqlite with a rollback journal, whose users are killed in the middle of what they do."""

    def test_killed_writers(self):
        path = "rows.db"
        with contextlib.closing(sqlite3.connect(self.nodes[0].path(path), isolation_level=None)) as made:
            made.execute("CREATE TABLE entries (name TEXT, number INTEGER, contents BLOB)")
        committed = {node.name: 0 for node in self.nodes}

        def insert(node):
            chance = random.Random(node.name)
            for _ in self.until_time_is_up():
                with subprocess.Popen([sys.executable, DATABASE_USER, node.path(path), node.name],
                                      stdout=subprocess.PIPE, text=True) as user:
                    for _ in range(chance.randrange(1, 20)):
                        committed[node.name] = int(user.stdout.readline()) + 1
                    time.sleep(chance.random() * 0.02)  # into the next transaction
                    user.kill()
                    for line in user.stdout:
                        committed[node.name] = int(line) + 1
                self.assertEqual(user.returncode, -signal.SIGKILL)

        self.for_all(insert)
        for node in self.nodes:
            with contextlib.closing(sqlite3.connect(node.path(path), timeout=60)) as database:
                self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
                for name, least in committed.items():
                    rows = database.execute("SELECT number FROM entries WHERE name = ? ORDER BY number", (name,)).fetchall()
                    self.assertEqual([number for number, in rows], list(range(len(rows))))
                    # The last one may have been committed, but not told of.
                    self.assertIn(len(rows) - least, (0, 1))


    def test_write_ahead_log(self):
        """Its readers go by an index in shared memory, and take a log that ends too soon for a broken disk."""
        path = "log.db"
        with contextlib.closing(sqlite3.connect(self.nodes[0].path(path), isolation_level=None)) as made:
            self.assertEqual(made.execute("PRAGMA journal_mode=WAL").fetchone(), ("wal",))
            made.execute("CREATE TABLE entries (name TEXT, number INTEGER, contents BLOB)")
            made.execute("CREATE INDEX names ON entries (name)")

        def insert(node):
            for _ in self.until_time_is_up():
                users = [subprocess.Popen([sys.executable, DATABASE_USER, node.path(path), f"{node.name}-{user}", "50"],
                                          stdout=subprocess.DEVNULL) for user in range(2)]
                self.assertEqual([user.wait() for user in users], [0, 0])

        self.for_all(insert)
        for node in self.nodes:
            with contextlib.closing(sqlite3.connect(node.path(path), timeout=60)) as database:
                self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
                rows = database.execute("SELECT name, count(*), max(number) FROM entries GROUP BY name").fetchall()
                self.assertEqual(len(rows), 2 * len(self.nodes))
                self.assertEqual([count for _, count, _ in rows], [last + 1 for _, _, last in rows])
        print(f"{sum(count for _, count, _ in rows)} rows")


class OneFile(Load):
    def test_all_ways_at_once(self):
        """Mapped, direct, appending and vectored writers of all nodes, in rounds that the judges' memory can hold."""
        for number in self.until_time_is_up():
            folder = f"round-{number}"
            for program in ("mixed-writers", "mount-history"):
                os.mkdir(self.nodes[0].path(folder))
                run(os.path.join(os.environ["CORRAL_BUILD"], "test", program), str(min(SECONDS, 20)),
                    *(node.path(folder) for node in self.nodes), timeout=900)
                run("rm", "-r", self.nodes[0].path(folder))
            self.exercise_by_turns(number)

    def test_end_under_a_lock(self):
        """The holder of a lock finds no zeros behind the end, while other nodes open the file and look at it."""
        write(self.nodes[0].path("counter"), b"0" * 70)

        def count(node):
            with open(node.path("counter"), "r+b", buffering=0) as file:
                for _ in self.until_time_is_up():
                    fcntl.lockf(file, fcntl.LOCK_EX)
                    text = os.pread(file.fileno(), 1000, 0)
                    self.assertEqual(len(text), 70)
                    os.pwrite(file.fileno(), b"%070d" % (int(text) + 1), 0)
                    fcntl.lockf(file, fcntl.LOCK_UN)

        opening = 'while :; do : <>"$0"; test -s "$0"; sleep .00$((RANDOM % 10)); done'
        openers = [subprocess.Popen(["bash", "-c", opening, node.path("counter")]) for node in self.nodes]
        try:
            self.for_all(count)
        finally:
            for opener in openers:
                opener.kill()
                opener.wait()

    def exercise_by_turns(self, seed):
        """The POSIX exercise of one file, each step on any node."""
        checks = types.SimpleNamespace(passed=0)
        users = [Exercise(checks, node.path("exercised"), f"{seed} {node.name}") for node in self.nodes]
        chance, model = random.Random(seed), bytearray()
        for _ in range(1000):
            user = chance.choice(users)
            user.model = model
            user.step()
            model = user.model
        for user in users:
            user.model = model
            user.run(0)
            user.close()
        os.unlink(self.nodes[0].path("exercised"))


class Conformance(Load):
    """How a directory behaves, call by call, while other nodes work in the same tree."""

    def setUp(self):
        super().setUp()
        for folder in (self.folder, self.nodes[0].root):
            os.chmod(folder, 0o755)  # for users other than root

    def test_every_call(self):
        visitors = [subprocess.Popen([sys.executable, VISITOR, node.root]) for node in self.nodes[1:]]
        try:
            result = suite.check_directory(self.nodes[0].root, set(suite.FEATURES))
            self.assertEqual([visitor.poll() for visitor in visitors], [None] * len(visitors))
        finally:
            for visitor in visitors:
                visitor.kill()
                visitor.wait()
        print(f"{result.passed} assertions passed, {len(result.failures)} failed", file=sys.stderr)
        self.assertEqual("\n".join(result.errors + result.failures), "")
        self.assertGreater(result.passed, 0)


class Files(Load):
    """What programs do to files as a matter of course."""

    def test_directories_that_move(self):
        """Whole trees go to and fro between the nodes' folders. Each is in one place at a time, with all that is in it."""
        trees = 4
        for node in self.nodes:
            os.mkdir(self.nodes[0].path(node.name))
        for number in range(trees):
            os.makedirs(self.nodes[0].path(self.nodes[0].name, f"tree{number}", "below"))
        moved = dict.fromkeys((node.name for node in self.nodes), 0)

        def take(node):
            chance = random.Random(node.name)
            for _ in self.until_time_is_up():
                tree = f"tree{chance.randrange(trees)}"
                giver = chance.choice([other for other in self.nodes if other is not node])
                try:
                    os.rename(node.path(giver.name, tree), node.path(node.name, tree))
                except FileNotFoundError:
                    continue
                except OSError as error:
                    # Another node has moved the tree. docs/reference/races.md gives the remedy.
                    if error.errno != errno.ESTALE:
                        raise
                    with contextlib.suppress(FileNotFoundError):
                        os.stat(node.path(giver.name, tree))
                    continue
                moved[node.name] += 1
                # Others may have taken it again.
                with contextlib.suppress(FileNotFoundError):
                    write(node.path(node.name, tree, "below", f"{node.name}-{moved[node.name]}"), node.name.encode())

        self.for_all(take)
        self.assertGreater(min(moved.values()), 0)
        seen = []
        for node in self.nodes:
            places = {tree: owner.name for owner in self.nodes for tree in os.listdir(node.path(owner.name))}
            self.assertEqual(sorted(places), [f"tree{number}" for number in range(trees)])
            files = {}
            for tree, owner in sorted(places.items()):
                for name in os.listdir(node.path(owner, tree, "below")):
                    files[name] = read(node.path(owner, tree, "below", name)).decode()
            self.assertTrue(all(name.rsplit("-", 1)[0] == contents for name, contents in files.items()))
            seen.append((places, files))
        self.assertEqual(seen[1:], seen[:1] * (len(self.nodes) - 1))

    def test_logs(self):
        """Several processes on each node append to one file through descriptors that stay open, lines of any length."""
        writers = 3
        most_lines = 10_000  # of a writer, so that the volume has room for all
        write(self.nodes[0].path("log"), b"")
        written = {}

        def append(node_and_writer):
            node, writer = node_and_writer
            name = f"{node.name}-{writer}"
            chance = random.Random(name)
            written[name] = []
            descriptor = os.open(node.path("log"), os.O_WRONLY | os.O_APPEND)
            for number in self.until_time_is_up():
                line = f"{name} {number} {'x' * chance.randrange(6000)}"
                os.write(descriptor, f"{line}\n".encode())
                written[name].append(line)
                if number + 1 == most_lines:
                    break
            os.close(descriptor)

        together(append, [(node, writer) for node in self.nodes for writer in range(writers)])
        for node in self.nodes:
            lines = read(node.path("log")).decode().splitlines()
            self.assertEqual(len(lines), sum(map(len, written.values())))
            for name, own in written.items():
                self.assertEqual([line for line in lines if line.startswith(name + " ")], own)


if __name__ == "__main__":
    support.main()
