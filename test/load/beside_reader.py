#!/usr/bin/env python3
"""Applications on one node, while another node reads their files all the time with cat, tar and rsync.
Each story takes about CORRAL_LOAD_SECONDS (default 15).

CORRAL_TOOLS is the directory of our programs. Needs root, and the Debian packages that test/load/run installs.
"""

import contextlib
import glob
import itertools
import os
import random
import re
import shutil
import sqlite3
import subprocess
import sys
import threading
import time

from nodes import DATABASE_USER, SECONDS, Load  # It also makes the next two importable.

import support
from cluster import read, write
from support import in_own_mounts, run

# What cat, find, tar and rsync say on ext4, too, about files that change or vanish while they read.
HARMLESS = re.compile("No such file or directory|file changed as we read it|File shrank by|File removed before we read|"
                      "has vanished|vanished before|No data available|failed verification|previous errors")


class BesideReader(Load):
    """The application runs in the directory `app` of `self.home`. `self.backup` reads, and `self.third` verifies."""

    def setUp(self):
        super().setUp()
        self.home, self.backup, self.third = self.nodes
        os.chmod(self.folder, 0o755)
        os.mkdir(self.home.path("app"))

    @contextlib.contextmanager
    def reader(self):
        directory = self.backup.path("app")
        commands = (("find", directory, "-type", "f", "-exec", "cat", "{}", "+"),
                    ("tar", "-c", "-f", "-", "-C", directory, "."),
                    ("rsync", "-a", "--delete", "--ignore-times", f"{directory}/", os.path.join(self.folder, "copy")))
        finished = threading.Event()
        complaints: list[str] = []
        passes: list[int] = []

        def read_along():
            for command in itertools.cycle(commands):
                if finished.is_set() and len(passes) >= len(commands):
                    return
                done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
                                      env={**os.environ, "LC_ALL": "C"}, check=False)
                complaints.extend(line for line in done.stderr.splitlines() if not HARMLESS.search(line))
                passes.append(done.returncode)

        thread = threading.Thread(target=read_along)
        thread.start()
        try:
            yield
        finally:
            finished.set()
            thread.join()
        self.assertEqual(complaints, [])
        self.assertGreaterEqual(len(passes), len(commands))
        self.assertGreaterEqual(min(passes), 0, "a signal ended a reader")
        print(f"{len(passes)} passes of the reader", file=sys.stderr)


class PostgreSQL(BesideReader):
    TOTALS = ("SELECT (SELECT count(*) FROM pgbench_history), (SELECT sum(delta) FROM pgbench_history), "
              "(SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(bbalance) FROM pgbench_branches)")

    def postgres(self, program, *arguments, check=True):
        binaries = max(glob.glob("/usr/lib/postgresql/*/bin"), key=lambda path: float(path.split("/")[-2]))
        return run(os.path.join(binaries, program), *arguments, check=check, user="postgres", cwd="/",
                   timeout=SECONDS + 600, env={"PGHOST": self.sockets, "PGDATABASE": "postgres"}).stdout

    def start(self, node):
        settings = f"-k {self.sockets} -c listen_addresses= -c shared_buffers=2MB -c max_wal_size=32MB"
        self.addCleanup(self.postgres, "pg_ctl", "-D", node.path("app"), "-m", "immediate", "stop", check=False)
        self.postgres("pg_ctl", "-D", node.path("app"), "-o", settings, "-l", self.log, "-t", "300", "start")

    def test_pgbench(self):
        """No transaction fails. After a crash, a third node finds every commit and no page with a wrong checksum."""
        self.sockets = os.path.join(self.folder, "sockets")
        self.log = os.path.join(self.sockets, "log")
        os.mkdir(self.sockets)
        for directory in (self.sockets, self.home.path("app")):
            shutil.chown(directory, "postgres")
        with self.reader():
            self.postgres("initdb", "--data-checksums", "--wal-segsize=1", "-D", self.home.path("app"))
            self.start(self.home)
            self.postgres("pgbench", "-q", "-i")
            said = self.postgres("pgbench", "-c", "4", "-T", str(SECONDS))
            self.postgres("pg_ctl", "-D", self.home.path("app"), "-m", "immediate", "stop")
            self.start(self.third)
            rows, *sums = self.postgres("psql", "-tAc", self.TOTALS).strip().split("|")
            self.postgres("pg_ctl", "-D", self.third.path("app"), "-t", "300", "stop")
        self.assertIn(f"number of transactions actually processed: {rows}\n", said)
        self.assertEqual(sums, sums[:1] * 3)
        self.assertNotRegex(read(self.log).decode(), "ERROR|PANIC|WARNING")
        self.postgres("pg_checksums", "--check", "-D", self.backup.path("app"))
        print(f"{rows} transactions", file=sys.stderr)


class SQLite(BesideReader):
    def connect(self, node):
        return contextlib.closing(sqlite3.connect(node.path("app", "rows.db"), timeout=60, isolation_level=None))

    def insert_and_verify(self, mode):
        names, rows = ("first", "second"), 50
        with self.connect(self.home) as database:
            self.assertEqual(database.execute(f"PRAGMA journal_mode={mode}").fetchone(), (mode,))
            database.execute("CREATE TABLE entries (name TEXT, number INTEGER, contents BLOB)")
            database.execute("CREATE INDEX names ON entries (name)")
        with self.reader():
            for number in self.until_time_is_up():
                command = [sys.executable, DATABASE_USER, self.home.path("app", "rows.db")]
                users = [subprocess.Popen([*command, name, str(rows)], stdout=subprocess.DEVNULL) for name in names]
                self.assertEqual([user.wait() for user in users], [0] * len(names))
                with self.connect(self.third) as database:
                    self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
                    found = database.execute("SELECT name, count(*), max(number) + 1 FROM entries GROUP BY name")
                    total = rows * (number + 1)
                    self.assertEqual(found.fetchall(), [(name, total, total) for name in names])

    def test_rollback_journal(self):
        self.insert_and_verify("delete")

    def test_write_ahead_log(self):
        self.insert_and_verify("wal")


class DiskImage(BesideReader):
    CHUNK, CHUNKS = 48 << 10, 512
    WAYS = (("none", "native"), ("none", "threads"), ("writeback", "threads"))

    def qemu_io(self, node, cache, aio, commands):
        done = run("qemu-io", "-f", "qcow2", f"--cache={cache}", f"--aio={aio}",
                   *(word for command in commands for word in ("-c", command)), node.path("app", "disk.qcow2"))
        self.assertNotIn("fail", done.stdout + done.stderr)

    def test_qemu_io(self):
        """An image grows by queued writes. QEMU and a third node read back every chunk."""
        chance = random.Random(0)
        with self.reader():
            for number in self.until_time_is_up():
                run("qemu-img", "create", "-f", "qcow2", self.home.path("app", "disk.qcow2"),
                    str(self.CHUNK * self.CHUNKS))
                patterns = dict.fromkeys(range(self.CHUNKS), 0)
                for way in self.WAYS:
                    written = {chunk: chance.randrange(1, 256) for chunk in chance.sample(range(self.CHUNKS), 100)}
                    patterns.update(written)
                    writes, reads = ([f"{verb} -q -P {byte} {chunk * self.CHUNK} {self.CHUNK}"
                                      for chunk, byte in chunks.items()]
                                     for verb, chunks in (("aio_write", written), ("read", patterns)))
                    self.qemu_io(self.home, *way, [*writes, "aio_flush", *reads])
                self.qemu_io(self.third, *self.WAYS[number % len(self.WAYS)], reads)
                run("qemu-img", "check", self.third.path("app", "disk.qcow2"))


class RotatedLog(BesideReader):
    @staticmethod
    def line(number):
        return b"%09d %s\n" % (number, b"x" * (number % 200))

    def check_lines(self, text):
        """The text is a gapless run of lines, of which the last may be cut. Returns the number of the first."""
        self.assertNotIn(b"\0", text)
        first = int(text[:9])
        expected = b"".join(self.line(first + number) for number in range(text.count(b"\n") + 1))
        self.assertTrue(expected.startswith(text), f"the lines from {first} on are damaged")
        return first

    def test_copytruncate(self):
        """A third node rotates the log. Lines between the copy and the truncate are lost on any filesystem."""
        settings = os.path.join(self.folder, "logrotate.conf")
        write(settings, f"{self.third.path('app', 'log')} {{\ncopytruncate\nrotate 1\nsu root root\n}}\n".encode())
        rotate = ("logrotate", "--force", "--state", os.path.join(self.folder, "logrotate.state"), settings)
        numbers, firsts = itertools.count(), []
        with self.reader(), open(self.home.path("app", "log"), "ab", buffering=0) as log:
            for _ in self.until_time_is_up():
                log.write(self.line(next(numbers)))
                with subprocess.Popen(rotate) as rotation:
                    while rotation.poll() is None:
                        log.write(self.line(next(numbers)))
                        time.sleep(0.0002)
                self.assertEqual(rotation.returncode, 0)
                firsts.append(self.check_lines(read(self.backup.path("app", "log.1"))))
                last = self.line(next(numbers))
                log.write(last)
                texts = [read(node.path("app", "log")) for node in self.nodes]
                self.assertEqual(texts, texts[:1] * len(self.nodes))
                self.assertGreater(self.check_lines(texts[0]), firsts[-1])
                self.assertTrue(texts[0].endswith(last))
                self.assertEqual(log.tell(), len(texts[0]))
        self.assertEqual(firsts, sorted(set(firsts)))


class Container(BesideReader):
    # The mounts of `docker run -v app:/ctr --tmpfs /ctr/cache -v app/config:/ctr/config:ro`.
    # Each line of input asks for a report.
    SCRIPT = """set -e
        mount --bind "$1" "$2"; mount -t tmpfs cache "$2/cache"; mount --bind -o ro "$1/config" "$2/config"
        echo kept >"$2/cache/file"; cd "$2/data/deep"; set +e
        while read -r word; do
            echo "$word" >>written
            echo "$(cat "$2/cache/file") $(test -w "$2/config" || echo read-only) $(cat "$2/config/value")" \\
                 "$(readlink /proc/self/cwd)"
        done"""

    def test_nested_mounts(self):
        """Mounts on the volume and the working directory outlast what other nodes change around them."""
        for directory in ("app/cache", "app/config", "app/data/deep", "elsewhere"):
            os.makedirs(self.home.path(directory))
        inside = os.path.join(self.folder, "container")
        os.mkdir(inside)
        command = in_own_mounts("sh", "-c", self.SCRIPT, "sh", self.home.path("app"), inside, keep=self.home.root)
        with self.reader(), subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                                             bufsize=1) as container:
            assert container.stdin and container.stdout
            for number in self.until_time_is_up():
                for directory in ("", "elsewhere", "app", "app/data", "app/config"):
                    write(self.third.path(directory, "new"), str(number).encode())
                    os.rename(self.third.path(directory, "new"), self.third.path(directory, "value"))
                    os.chmod(self.third.path(directory), 0o755 if number % 2 else 0o775)
                print(number, file=container.stdin)
                self.assertEqual(container.stdout.readline(), f"kept read-only {number} {inside}/data/deep\n")
        self.assertEqual(read(self.third.path("app/data/deep/written")).split(),
                         [str(each).encode() for each in range(number + 1)])


if __name__ == "__main__":
    support.main()
