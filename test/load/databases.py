#!/usr/bin/env python3
"""PostgreSQL, MariaDB and SQLite commit on a node that is fenced and crashes in turn. No commit may be missing.

  CORRAL_LOSSES          the number of fences, and of crashes (100)
  CORRAL_LOSS_OPTIONS    the mount options (none)

The databases are no Corral services. A server that exits is started again, as systemd would do."""

import contextlib
import glob
import os
import random
import signal
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import support  # noqa: E402
from lost_changes import LossTest  # noqa: E402
from support import run, wait_until  # noqa: E402

LOSSES = int(os.environ.get("CORRAL_LOSSES", "100"))
OPTIONS = os.environ.get("CORRAL_LOSS_OPTIONS", "")
AS_NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
ROWS = 5000  # of 1.5 KB, which is more than the buffers hold


class Database:
    """Each transaction logs its number and raises a counter in a random page."""

    name = ""

    def __init__(self, scratch: str) -> None:
        self.scratch = scratch
        self.data = os.path.join(scratch, self.name)
        self.log = open(self.data + ".log", "ab")
        self.acknowledged: list[int] = []
        self.starts = 0
        self.process: subprocess.Popen | None = None

    def initialize(self) -> None:
        os.mkdir(self.data)

    def server(self) -> list[str]:
        return []

    def client(self) -> list[str]:
        raise NotImplementedError

    def checkpoint(self) -> str:
        return ""

    def keep_running(self) -> None:
        if self.server() and (self.process is None or self.process.poll() is not None):
            self.starts += 1
            self.process = subprocess.Popen(AS_NOBODY + self.server(), cwd="/", stdin=subprocess.DEVNULL,
                                            stdout=self.log, stderr=self.log)

    def stop(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGTERM)
            self.process.wait(120)

    def is_up(self) -> bool:
        self.keep_running()
        time.sleep(0.3)
        return subprocess.run(self.client(), input=b"SELECT 1;", capture_output=True).returncode == 0

    def query(self, text: str) -> list[str]:
        wait_until(self.is_up, f"{self.name} starts", 180)
        return subprocess.check_output(self.client(), input=text, text=True).split()

    def create(self, directory: str) -> None:
        self.initialize()
        rows = ",".join(f"({row},0,'{'x' * 1500}')" for row in range(ROWS))
        self.query("CREATE TABLE done (id INT PRIMARY KEY); CREATE TABLE counters (k INT PRIMARY KEY, n INT, pad TEXT);"
                   f"INSERT INTO counters VALUES {rows};")
        self.stop()
        run("cp", "-a", self.data, directory)
        self.data = os.path.join(directory, self.name)

    def work(self, stop: threading.Event) -> None:
        """Sessions are short, so the process that has written a page is often gone before its fsync."""
        number = 0
        while not stop.wait(0.3):
            self.keep_running()
            with contextlib.suppress(BrokenPipeError), subprocess.Popen(
                    self.client(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log,
                    bufsize=0) as session:
                assert session.stdin and session.stdout
                for _ in range(40):
                    number += 1
                    session.stdin.write(
                        f"{self.checkpoint() if number % 60 == 0 else ''} BEGIN; INSERT INTO done VALUES ({number});"
                        f"UPDATE counters SET n = n + 1 WHERE k = {random.randrange(ROWS)}; COMMIT;"
                        f"SELECT {number};\n".encode())
                    if session.stdout.readline().strip() != b"%d" % number:
                        break
                    self.acknowledged.append(number)
                    time.sleep(0.02)


class PostgreSql(Database):
    name = "postgresql"
    programs = max(glob.glob("/usr/lib/postgresql/*/bin"), default="")

    def initialize(self) -> None:
        run(*AS_NOBODY, f"{self.programs}/initdb", "-A", "trust", "-N", "-U", "u", "--wal-segsize=1", "-D", self.data)

    def server(self) -> list[str]:
        return [f"{self.programs}/postgres", "-D", self.data, "-k", self.scratch, "-h", "",
                "-c", "shared_buffers=256kB"]

    def client(self) -> list[str]:
        return [f"{self.programs}/psql", "-h", self.scratch, "-U", "u", "-AtqX", "-v", "ON_ERROR_STOP=1", "postgres"]

    def checkpoint(self) -> str:
        return "CHECKPOINT;"


class MariaDb(Database):
    name = "mariadb"

    def settings(self) -> list[str]:
        return ["--no-defaults", f"--datadir={self.data}", "--innodb-buffer-pool-size=6M", "--innodb-log-file-size=16M"]

    def initialize(self) -> None:
        run(*AS_NOBODY, "mariadb-install-db", *self.settings())

    def server(self) -> list[str]:
        return ["mariadbd", *self.settings(), "--skip-networking", f"--socket={self.scratch}/mariadb.socket",
                "--skip-stack-trace"]

    def client(self) -> list[str]:
        return ["mariadb", "--no-defaults", f"--socket={self.scratch}/mariadb.socket", "-BNn", "test"]


class Sqlite(Database):
    """With a rollback journal, only synchronous=EXTRA makes the journal's deletion durable, and so the commit."""

    name = "sqlite"

    def client(self) -> list[str]:
        return ["sqlite3", "-bail", "-cmd", "PRAGMA synchronous=EXTRA", f"{self.data}/db"]


class SqliteWal(Database):
    name = "sqlite-wal"

    def initialize(self) -> None:
        super().initialize()
        self.query("PRAGMA journal_mode=WAL;")

    def client(self) -> list[str]:
        return ["sqlite3", "-bail", f"{self.data}/db"]


class Databases(LossTest):
    crashes = True

    def await_commits(self, databases: list[Database]) -> None:
        for database, before in [(one, len(one.acknowledged)) for one in databases]:
            try:
                wait_until(lambda: len(database.acknowledged) > before + 1, f"{database.name} commits again", 180)
            except AssertionError as error:
                self.fail(f"{error}\n{run('tail', '-n', '60', database.log.name, self.victim.log).stdout}")

    def test_no_commit_is_lost(self):
        victim, other = self.start("commit=30", OPTIONS)
        scratch = os.path.join(self.folder, "scratch")
        os.chmod(self.folder, 0o755)
        run("install", "-d", "-o", "nobody", scratch)
        databases = [kind(scratch) for kind in (PostgreSql, MariaDb, Sqlite, SqliteWal)]
        for database in databases:
            self.enterContext(database.log)
            self.addCleanup(database.stop)
            database.create(victim.root)
        run("sync", victim.root)
        stop = threading.Event()
        self.addCleanup(stop.set)
        workers = [threading.Thread(target=database.work, args=(stop,)) for database in databases]
        for worker in workers:
            worker.start()
        for loss in range(2 * LOSSES):
            # Some losses strike while the databases recover.
            if loss == 0 or random.random() < 0.8:
                self.await_commits(databases)
            time.sleep(random.uniform(0, 1.5))
            with self.rejoining():
                self.strike(crashes=loss % 2 == 1)
            print(f"{loss + 1} losses:", *(len(database.acknowledged) for database in databases), flush=True)
        self.await_commits(databases)
        stop.set()
        for worker in workers:
            worker.join()
        for database in databases:
            database.stop()
            database.data = other.path(database.name)
            total, *done = map(int, database.query("SELECT SUM(n) FROM counters; SELECT id FROM done;"))
            database.stop()
            print(f"{database.name}: {len(database.acknowledged)} acknowledged commits, {database.starts} starts")
            with self.subTest(database.name):
                self.assertEqual(set(database.acknowledged) - set(done), set())
                self.assertEqual(total, len(done))
        self.finish()


if __name__ == "__main__":
    support.main()
