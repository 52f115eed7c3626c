#!/usr/bin/env python3
"""An append that the kernel zeroes is reported, and an append of real zeros is not. The tests hold on any kernel, but
only one with the bug exercises the detection: test/kernel/coherence.py runs them in its guests."""

import contextlib
import ctypes
import errno
import json
import mmap
import os
import signal
import sqlite3
import time

import support
from sharing import stat_fields
from support import run, system_call, tool, wait_until

RECORD = b"r" * 100
SYNC_FILE_RANGE_WRITE = 2


def start_write_back(descriptor):
    system_call("sync_file_range", descriptor, ctypes.c_int64(0), ctypes.c_int64(0), SYNC_FILE_RANGE_WRITE)


class ZeroedAppends(support.MountedTest):
    VOLUME = {"size_mib": 200}

    def listed(self, path):
        lost = json.loads(run(tool("corral"), "lost", "--json", "--no-paths", self.root).stdout)
        return os.stat(path).st_ino in [file["inode"] for file in lost["list"]]

    @contextlib.contextmanager
    def dirty_file(self, name):
        with open(self.write(name, RECORD), "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapping:
            # Only the first write asks the server for something before it copies its bytes.
            os.pwrite(file.fileno(), b"r", 0)
            mapping[0] = RECORD[0]
            yield file.fileno()

    def append_beside_write_back(self, descriptor, append):
        server = self.volume.server()
        children = []
        os.kill(server, signal.SIGSTOP)
        try:
            wait_until(lambda: stat_fields(server)[0] == b"T", "the server stops")
            for call in (append, lambda: start_write_back(descriptor)):
                if (child := os.fork()) == 0:
                    try:
                        call()
                    finally:
                        os._exit(0)
                children.append(child)
                time.sleep(0.3)
        finally:
            os.kill(server, signal.SIGCONT)
        for child in children:
            os.waitpid(child, 0)

    def test_an_append_is_stored_or_reported(self):
        appends = {"by-pwrite": lambda file: os.pwrite(file, RECORD, len(RECORD)),
                   "by-pwritev": lambda file: os.pwritev(file, [RECORD], len(RECORD))}
        reported = set()
        for name, append in appends.items():
            with self.dirty_file(name) as file:
                self.append_beside_write_back(file, lambda: append(file))
                try:
                    os.fsync(file)
                    self.assertEqual(os.pread(file, 1000, 0), 2 * RECORD)
                except OSError as error:
                    self.assertEqual(error.errno, errno.EIO)
                    reported.add(name)
            self.assertEqual(self.listed(self.path(name)), name in reported)
        self.remount()
        self.assertEqual({name for name in appends if self.read(name) != 2 * RECORD}, reported)

    def test_real_zeros_after_a_write_back_are_no_loss(self):
        appends = {"by-pwrite": lambda file: os.pwrite(file, b"\0", 1999),
                   "by-write": lambda file: (os.lseek(file, 0, os.SEEK_END), os.write(file, bytes(3 * mmap.PAGESIZE)))}
        for name, append in appends.items():
            with self.subTest(name), self.dirty_file(name) as file:
                start_write_back(file)
                append(file)
                with mmap.mmap(file, 0) as mapping:
                    mapping[0] = 1
                    mapping.flush()
                os.fsync(file)
                self.assertFalse(self.listed(self.path(name)))

    def test_a_file_that_grows_by_ftruncate_loses_nothing(self):
        """tdb extends its mapped file so."""
        with self.dirty_file("file") as file:
            os.ftruncate(file, 2 * len(RECORD))
            self.append_beside_write_back(file, lambda: os.pwrite(file, RECORD, len(RECORD)))
            os.fsync(file)
        self.remount()
        self.assertEqual(self.read("file"), 2 * RECORD)

    def test_sqlite_raises_no_alarm(self):
        """It truncates its mapped index to three bytes, and extends it by writing single zeros."""
        for _ in range(3):
            with contextlib.closing(sqlite3.connect(self.path("base"), isolation_level=None)) as base:
                base.executescript("pragma page_size=512; pragma journal_mode=wal; pragma mmap_size=1000000;"
                                   "create table if not exists rows(value)")
                # This descriptor's close drops SQLite's locks, which no other process needs.
                with open(self.path("base-shm"), "r+b") as index:
                    for size in range(50):
                        base.execute("insert into rows values(zeroblob(?))", (37 * size,))
                        start_write_back(index.fileno())
                    os.fsync(index.fileno())
        # The root's fsync reports the loss of any file.
        run("sync", self.root)


if __name__ == "__main__":
    support.main()
