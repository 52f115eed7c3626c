#!/usr/bin/python3
"""corral-csi snapshots and clones a claim of PostgreSQL under load. Each copy must start, and must have all that was
committed before the request.

  CORRAL_BACKUPS    the number of snapshots, and of clones (20)"""

import os
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import support  # noqa: E402
from backups import BACKUPS, check_database  # noqa: E402
from csi_support import MIB, TwoNodes, unless_aborted  # noqa: E402
from databases import PostgreSql  # noqa: E402
from support import run, wait_until  # noqa: E402

SIZE = 100 * MIB


class ClaimBackups(TwoNodes):
    def check_copy(self, copy, acknowledged):
        target = self.one.publish(copy, "copy")
        check_database(self, str(target), acknowledged)
        self.one.unpublish(copy, target)
        wait_until(lambda: unless_aborted(self.one.controller.DeleteVolume, volume_id=copy), "the deletion")

    def test_each_copy_starts(self):
        claim = self.one.create("database", SIZE).volume_id
        run("install", "-d", "-o", "nobody", scratch := f"{self.directory}/scratch")
        database = PostgreSql(scratch)
        self.enterContext(database.log)
        self.addCleanup(database.stop)
        database.create(str(self.two.publish(claim, "database")))
        stop = threading.Event()
        worker = threading.Thread(target=database.work, args=(stop,))
        worker.start()
        self.addCleanup(worker.join)
        self.addCleanup(stop.set)
        for number in range(BACKUPS):
            driver, before = (self.one, self.two)[number % 2], len(database.acknowledged)
            wait_until(lambda: len(database.acknowledged) > before + 10, "PostgreSQL commits", 120)
            acknowledged = list(database.acknowledged)
            self.check_copy(driver.create(f"clone-{number}", SIZE, source=claim).volume_id, acknowledged)
            acknowledged = list(database.acknowledged)
            snapshot = driver.snapshot(f"snapshot-{number}", claim).snapshot_id
            self.check_copy(driver.restore(f"restored-{number}", snapshot, SIZE).volume_id, acknowledged)
            driver.controller.DeleteSnapshot(snapshot_id=snapshot)
            print(f"snapshot and clone {number + 1}: {len(acknowledged)} commits", flush=True)
        self.assertEqual(database.starts, 2)


if __name__ == "__main__":
    support.main()
