#!/usr/bin/env python3
"""Backs up PostgreSQL and a verifying guest from snapshots, while both work and a third node is killed. Each backup
must start, and must have all that was acknowledged before corral snapshot began.

  CORRAL_BACKUPS    their number (20)"""

import os
import random
import shutil
import subprocess
import sys
import threading
import time
import unittest

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import cluster  # noqa: E402
import support  # noqa: E402
from databases import PostgreSql  # noqa: E402
from qemu_process import qemu_img  # noqa: E402
from support import run, tool, wait_until  # noqa: E402
from verifying_guest import BLOCK, MIB, STAMP, Contents, Guest  # noqa: E402

BACKUPS = int(os.environ.get("CORRAL_BACKUPS", "20"))
GUEST_BYTES = 32 * MIB


def check_database(test: unittest.TestCase, scratch: str, acknowledged: list[int]) -> None:
    restored = PostgreSql(scratch)
    os.unlink(f"{restored.data}/postmaster.pid")
    with restored.log:
        try:
            done = set(map(int, restored.query("SELECT id FROM done;")))
            [total] = restored.query("SELECT sum(n) FROM counters;")
        finally:
            restored.stop()
    test.assertEqual(set(acknowledged) - done, set())
    test.assertEqual(int(total), len(done))


class Backups(cluster.ClusterTest):
    def check_guest(self, image: str, flushed: Contents, latest: Contents) -> None:
        """A block has a whole write of its own, from between the last flush and the cut."""
        # As after a power cut, qcow2 may have leaked clusters, which is the status 3.
        self.assertIn(run("qemu-img", "check", image, check=False).returncode, (0, 3))
        qemu_img("convert", "-O", "raw", image, image + ".raw")
        disk = cluster.read(image + ".raw")
        for offset in range(0, GUEST_BYTES, BLOCK):
            place, number = STAMP.unpack_from(disk, offset)
            self.assertEqual(disk[offset:offset + BLOCK], STAMP.pack(place, number) * (BLOCK // STAMP.size))
            self.assertEqual(place, offset if number else 0)
            self.assertTrue(flushed.get(offset, 0) <= number <= latest.get(offset, 0), (offset, number))

    def back_up(self, number: int, database: PostgreSql, guest: Guest) -> None:
        server, victim = self.nodes[number % 2], self.nodes[2]
        view, backup = f"{self.folder}/view", f"{self.folder}/backup"
        run("install", "-d", "-o", "nobody", backup)
        with guest.lock:
            guest.flush()
            flushed = dict(guest.contents)
        acknowledged = list(database.acknowledged)
        copy = f"echo; read line; cp -a postgresql guest.qcow2 {backup}"
        with subprocess.Popen([tool("corral"), "snapshot", server.root, view, "--", "sh", "-c", copy],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as job:
            assert job.stdin and job.stdout
            self.assertEqual(job.stdout.readline(), b"\n")
            with guest.lock:
                latest = dict(guest.contents)
            # The victim leaves changes that a replay writes during the snapshot.
            cluster.write(victim.path(f"note{number}"), os.urandom(100_000), sync=True)
            time.sleep(random.uniform(0, 2))
            victim.kill()
            time.sleep(random.uniform(0, 2))
            job.stdin.close()
            victim.start()
            wait_until(victim.ready, "the killed node mounts again", 90)
        self.assertEqual(job.returncode, 0)
        check_database(self, backup, acknowledged)
        self.check_guest(f"{backup}/guest.qcow2", flushed, latest)
        shutil.rmtree(backup)
        print(f"backup {number + 1}: {len(acknowledged)} commits, {len(flushed)} blocks of the guest", flush=True)

    def test_each_backup_starts(self):
        one, two, _ = self.mount_all()
        os.chmod(self.folder, 0o755)
        os.mkdir(f"{self.folder}/view")
        run("install", "-d", "-o", "nobody", scratch := f"{self.folder}/scratch")
        database = PostgreSql(scratch)
        self.enterContext(database.log)
        self.addCleanup(database.stop)
        database.create(one.root)
        qemu_img("create", "-f", "qcow2", two.path("guest.qcow2"), str(GUEST_BYTES))
        stop = threading.Event()
        worker = threading.Thread(target=database.work, args=(stop,))
        worker.start()
        self.addCleanup(stop.set)
        with Guest().running(two.path("guest.qcow2")) as guest, guest.working(0, GUEST_BYTES):
            for number in range(BACKUPS):
                before = len(database.acknowledged)
                wait_until(lambda: len(database.acknowledged) > before + 10, "PostgreSQL commits", 120)
                self.back_up(number, database, guest)
        stop.set()
        worker.join()
        database.stop()
        self.assertEqual(database.starts, 2)
        self.umount_all()


if __name__ == "__main__":
    support.main()
