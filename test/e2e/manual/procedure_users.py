"""The applications of node_procedures.py. They trust whatever /mydata shows, and print a line for each attempt.

    database   polls for a lock, as ActiveMQ's standby does, and then commits rows until it gets an error
    mirror     runs rsync --delete again and again
    rows       checks the database, and prints its rows"""

import contextlib
import ctypes
import fcntl
import os
import signal
import sqlite3
import subprocess
import sys
import time
import uuid

STORE = "/mydata/store"
PAUSE_SECONDS = 0.1
PR_SET_PDEATHSIG = 1


def serve():
    with contextlib.closing(sqlite3.connect(f"{STORE}/database", isolation_level=None)) as connection:
        connection.execute("PRAGMA synchronous = EXTRA")
        connection.execute("CREATE TABLE IF NOT EXISTS rows (id)")
        while True:
            row = uuid.uuid4().hex
            connection.execute("INSERT INTO rows VALUES (?)", (row,))
            print("committed", row, flush=True)
            time.sleep(PAUSE_SECONDS)


def database():
    while True:
        try:
            os.makedirs(STORE, exist_ok=True)
            with open(f"{STORE}/lock", "a") as lock:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                serve()
        except BlockingIOError:
            print("standing by", flush=True)
        except (OSError, sqlite3.Error) as error:
            print("error", error, flush=True)
        time.sleep(PAUSE_SECONDS)


def mirror():
    while True:
        had_document = os.path.exists("/mirror/document")
        done = subprocess.run(["rsync", "-a", "--delete", "--exclude=store", "/mydata/", "/mirror/"],
                              stderr=subprocess.DEVNULL, check=False)
        if had_document and not os.path.exists("/mirror/document"):
            print("emptied", flush=True)
        print("failed" if done.returncode else "complete", flush=True)
        time.sleep(3 * PAUSE_SECONDS)


def rows():
    connection = sqlite3.connect(f"{STORE}/database")
    assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    print(*(row for row, in connection.execute("SELECT id FROM rows")))


# The host's shell exits even if the test is killed.
ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
{"database": database, "mirror": mirror, "rows": rows}[sys.argv[1]]()
