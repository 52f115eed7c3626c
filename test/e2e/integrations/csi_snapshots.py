#!/usr/bin/python3
"""Snapshots, clones and the limit on overcommitment of corral-csi, through its sockets."""

import concurrent.futures
import contextlib
import os
import pathlib
import signal
import threading
import time

import support
from csi_support import MIB, Code, Driver, DriverTest, TwoNodes, unless_aborted
from iscsi import TARGET, Target
from support import run, tool, wait_until

COUNTERS = 40


def counters_in(directory):
    return [int((directory / str(number)).read_text()) for number in range(COUNTERS)]


@contextlib.contextmanager
def counting(directory):
    """Raises all counters in their order, without a sync. Yields a list whose only item is the last complete round."""
    def write_round(value):
        for number in range(COUNTERS):
            (directory / "next").write_text(str(value))
            (directory / "next").rename(directory / str(number))
        done[0] = value

    def work():
        while not stop.is_set():
            write_round(done[0] + 1)

    done, stop = [0], threading.Event()
    write_round(0)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        try:
            yield done
        finally:
            stop.set()
        worker.result()


class Snapshots(TwoNodes):
    def claim_with_file(self, name):
        claim = self.one.create(name).volume_id
        (self.two.publish(claim, name) / "file").write_text("before")
        return claim, self.two.kubelet / "pods" / name

    def listed(self, **fields):
        return [entry.snapshot for entry in self.two.controller.ListSnapshots(**fields).entries]

    def delete(self, snapshot):
        wait_until(lambda: unless_aborted(self.two.controller.DeleteSnapshot, snapshot_id=snapshot), "the deletion")

    @contextlib.contextmanager
    def copies_held(self, driver):
        """The driver's command that sets a quota waits while the yielded file exists. A copy begins with one."""
        gate, program = self.directory / "gate", driver.state / "bin/corral"
        gate.touch()
        program.unlink()
        program.write_text(f'#!/bin/sh\nwhile [ "$1" = quota -a -e {gate} ]; do sleep 0.1; done\n'
                           f'exec {tool("corral")} "$@"\n')
        program.chmod(0o700)
        try:
            yield
        finally:
            gate.unlink()

    def assert_one_instant(self, values, at_least):
        self.assertEqual(values, sorted(values, reverse=True))
        self.assertLessEqual(values[0] - values[-1], 1)
        self.assertGreaterEqual(values[-1], at_least)

    def test_copies_of_a_busy_claim_show_one_instant(self):
        claim = self.one.create("busy").volume_id
        with counting(self.two.publish(claim, "busy")) as done:
            for number, driver in enumerate((self.one, self.two)):
                wait_until(lambda: done[0] > number, "the writer works", 60)
                before = done[0]
                clone = driver.create(f"clone-{number}", source=claim).volume_id
                self.assert_one_instant(counters_in(self.one.publish(clone, f"clone-{number}")), before)
                before = done[0]
                restored = driver.restore(f"restored-{number}", driver.snapshot(f"busy-{number}", claim).snapshot_id)
                self.assert_one_instant(counters_in(self.one.publish(restored.volume_id, f"restored-{number}")), before)

    def test_life_of_a_snapshot(self):
        claim, target = self.claim_with_file("source")
        os.link(target / "file", target / "link")
        began = int(time.time())
        with self.copies_held(self.one):
            cut = self.one.cut("kept", claim)
            (target / "file").write_text("after")
            self.assertEqual((cut.ready_to_use, cut.source_volume_id, cut.size_bytes), (False, claim, 8 * MIB))
            self.assertTrue(began <= cut.creation_time.seconds <= time.time())
            self.assertEqual(str(self.two.cut("kept", claim)), str(cut))
            self.refused(Code.ALREADY_EXISTS, self.two.cut, "kept", "shared/other")
            self.refused(Code.ABORTED, self.two.controller.DeleteSnapshot, snapshot_id=cut.snapshot_id)
            self.two.unpublish(claim, target)
            self.two.controller.DeleteVolume(volume_id=claim)
        ready = self.two.snapshot("kept", claim)
        self.assertEqual((ready.snapshot_id, ready.creation_time.seconds), (cut.snapshot_id, cut.creation_time.seconds))

        for driver in (self.one, self.two):
            driver.end()
        for driver in (self.one, self.two):
            driver.start()
        self.assertEqual([str(one) for one in self.listed(snapshot_id=cut.snapshot_id)], [str(ready)])
        self.refused(Code.OUT_OF_RANGE, self.two.restore, "small", cut.snapshot_id, 4 * MIB)
        restored = self.two.restore("restored", cut.snapshot_id, 16 * MIB)
        self.assertEqual(restored.content_source.snapshot.snapshot_id, cut.snapshot_id)
        self.delete(cut.snapshot_id)
        self.delete(cut.snapshot_id)
        self.assertEqual(self.listed(snapshot_id=cut.snapshot_id), [])
        self.refused(Code.NOT_FOUND, self.two.restore, "late", cut.snapshot_id)
        self.assertEqual(str(self.one.restore("restored", cut.snapshot_id, 16 * MIB)), str(restored))
        target = self.one.publish(restored.volume_id, "restored")
        self.assertEqual(((target / "link").read_text(), (target / "file").stat().st_nlink), ("before", 2))
        self.assertEqual(self.one.statistics(restored.volume_id, target).usage[0].total, 16 * MIB)
        self.assertEqual(self.unfinished(), [])

    def test_a_request_waits_for_a_copy_that_ends_soon(self):
        claim, _ = self.claim_with_file("brief")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            with self.copies_held(self.one):
                cut = self.one.cut("brief", claim)
                deletion = pool.submit(self.two.controller.DeleteSnapshot, snapshot_id=cut.snapshot_id)
                self.assertFalse(concurrent.futures.wait([deletion], 0.2).done)
            deletion.result()
        self.assertEqual(self.listed(snapshot_id=cut.snapshot_id), [])

    def test_an_interrupted_snapshot_gets_no_later_instant(self):
        claim, _ = self.claim_with_file("interrupted")
        with self.copies_held(self.one):
            cut = self.one.cut("interrupted", claim)
            self.one.kill()
        self.one.wait_for_end_of_view()
        self.one.start()
        self.assertIn("was interrupted", self.refused(Code.INTERNAL, self.two.snapshot, "interrupted", claim))
        self.assertFalse(self.listed(snapshot_id=cut.snapshot_id)[0].ready_to_use)
        self.refused(Code.FAILED_PRECONDITION, self.two.restore, "nothing", cut.snapshot_id)
        self.delete(cut.snapshot_id)
        self.assertEqual(list(self.one.root.glob("kubernetes/*/interrupted.snapshot")), [])
        self.assertTrue(self.one.snapshot("interrupted", claim).ready_to_use)

    def test_a_lost_view_fails_the_snapshot(self):
        claim, _ = self.claim_with_file("unlucky")
        with self.copies_held(self.one):
            self.one.cut("unlucky", claim)
            run("pkill", "-KILL", "-f", f"corral snapshot --store {self.one.state} ")
        self.assertIn(f"copying {claim}", self.refused(Code.INTERNAL, self.two.snapshot, "unlucky", claim))
        self.delete("shared/unlucky.snapshot")
        self.assertTrue(self.one.snapshot("unlucky", claim).ready_to_use)

    def test_requests_that_wait_share_the_next_cut(self):
        def cuts():
            return run(tool("corral"), "events", str(self.one.root)).stdout.count("snapshot-taken")

        claims = [self.claim_with_file(f"disk-{number}")[0] for number in range(4)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            with self.copies_held(self.one):
                self.one.cut("first", claims[0])
                before = cuts()
                waiting = [pool.submit(self.one.snapshot, f"disk-{number}", claim)
                           for number, claim in enumerate(claims)]
                wait_until(lambda: sum(name.startswith("disk-") for name in self.unfinished()) == 4, "all wait", 60)
                self.assertIn("has a snapshot already", self.refused(
                    Code.UNAVAILABLE, self.two.controller.CreateSnapshot, name="rival", source_volume_id=claims[0]))
            taken = sorted(one.result().snapshot_id for one in waiting)
        self.assertEqual(cuts(), before + 1)
        self.assertEqual([one.snapshot_id for one in self.listed(source_volume_id=claims[1])], [taken[1]])
        pages = [self.two.controller.ListSnapshots(max_entries=2)]
        while pages[-1].next_token:
            pages.append(self.two.controller.ListSnapshots(max_entries=2, starting_token=pages[-1].next_token))
        self.assertEqual(max(len(page.entries) for page in pages), 2)
        self.assertEqual([entry.snapshot.snapshot_id for page in pages for entry in page.entries],
                         [one.snapshot_id for one in self.listed()])

    def test_running_copies_count_against_the_free_space(self):
        size = self.one.controller.GetCapacity().available_capacity * 2 // 5 // MIB * MIB
        claim = self.one.create("large", size + 4 * MIB).volume_id
        target = self.one.publish(claim, "large")
        run("fallocate", "--length", str(size), str(target / "file"))
        with self.copies_held(self.one):
            first = self.one.cut("fits", claim).snapshot_id
            self.assertIn("running copies need", self.refused(Code.RESOURCE_EXHAUSTED, self.one.cut, "second", claim))
        self.one.snapshot("fits", claim)
        self.delete(first)
        (target / "file").unlink()

    def test_a_damaged_record_costs_only_its_snapshot(self):
        claim = self.one.create("twice").volume_id
        good, bad = (self.one.snapshot(name, claim).snapshot_id for name in ("good", "damaged"))
        (self.one.root / "kubernetes/snapshots/damaged.snapshot/claim.json").write_text("{")
        self.assertEqual([one.snapshot_id for one in self.listed(source_volume_id=claim)], [good])
        self.assertIn("is damaged", self.refused(Code.INTERNAL, self.listed, snapshot_id=bad))
        self.delete(bad)

    def test_bad_requests(self):
        controller, claim = self.one.controller, self.one.create("plain").volume_id
        for fields in ({"name": "bad"}, {"source_volume_id": claim}, {"name": "bad", "source_volume_id": "shared:/www"},
                       {"name": "bad", "source_volume_id": claim, "parameters": {"volume": "shared"}}):
            self.refused(Code.INVALID_ARGUMENT, controller.CreateSnapshot, **fields)
        self.refused(Code.NOT_FOUND, self.one.cut, "bad", "shared/missing")
        self.refused(Code.INVALID_ARGUMENT, controller.DeleteSnapshot)
        self.refused(Code.ABORTED, controller.ListSnapshots, starting_token="nonsense")
        snapshot = self.one.snapshot("../plain", claim).snapshot_id
        self.refused(Code.NOT_FOUND, self.one.publish, snapshot, "snapshot")
        self.refused(Code.NOT_FOUND, self.one.create, "bad", source=snapshot)
        self.refused(Code.NOT_FOUND, self.one.restore, "bad", claim)
        controller.DeleteVolume(volume_id=snapshot)
        for other in (claim, "nonsense", "shared/...snapshot"):
            controller.DeleteSnapshot(snapshot_id=other)
            self.assertEqual(self.listed(snapshot_id=other), [])
        self.assertEqual(len(self.listed(source_volume_id=claim)), 1)
        self.one.publish(claim, "plain")


class Crash(TwoNodes):
    def test_a_reported_copy_survives_a_crash_of_its_node(self):
        claim = self.one.create("source").volume_id
        files = {f"file-{size}": os.urandom(size) for size in (10, 5000, 3 * MIB)}
        target = self.two.publish(claim, "source")
        for name, data in files.items():
            (target / name).write_bytes(data)
        clone = self.one.create("clone", source=claim).volume_id
        os.kill(self.one.mount_status()["pid"], signal.SIGKILL)
        target = self.two.publish(clone, "clone")
        self.assertEqual([name for name, data in files.items() if (target / name).read_bytes() != data], [])


class Overcommit(TwoNodes):
    def test_claims_and_snapshots_stay_within_the_limit(self):
        limited = {"volume": "shared", "overcommit": "0.5"}

        def left():
            return self.two.controller.GetCapacity(parameters=limited).available_capacity

        def create(number):
            try:
                return (self.one, self.two)[number % 2].create(f"claim-{number}", size, parameters=limited).volume_id
            except Exception as error:
                self.assertIn("overcommit of 0.5 leaves", str(error))
                return None

        def expand(bytes_):
            self.one.controller.ControllerExpandVolume(volume_id=claims[0], capacity_range={"required_bytes": bytes_})

        for text in ("", "0", "-1", "1,5", "150%", "inf"):
            self.refused(Code.INVALID_ARGUMENT, self.one.create, "bad", parameters={**limited, "overcommit": text})
        self.one.create("unlimited")
        size = left() * 10 // 35 // MIB * MIB
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            claims: list[str] = list(filter(None, pool.map(create, range(8))))
        self.assertEqual(len(claims), 3)
        self.refused(Code.RESOURCE_EXHAUSTED, expand, 2 * size)
        (self.one.publish(claims[0], "filled") / "file").write_bytes(bytes(size * 3 // 4))
        self.refused(Code.RESOURCE_EXHAUSTED, self.one.cut, "large", claims[0])
        self.one.controller.DeleteVolume(volume_id=claims[1])
        self.one.snapshot("large", claims[0])
        self.assertLess(left(), size)
        expand(size + MIB)
        self.one.create("beyond", 2 * size)
        self.assertEqual(left(), 0)
        expand(size + MIB)


class Settings(DriverTest):
    def test_chap_and_the_failure_timeout(self):
        target = Target(self.blank_disk("lun"))
        self.addCleanup(target.stop)
        target.administer("--op", "new", "--mode", "account", "--user", "corral", "--password", "a-long-secret")
        target.administer("--op", "bind", "--mode", "account", "--tid", "1", "--user", "corral")
        secret = self.directory / "secret"
        secret.mkdir()
        (secret / "username").write_text("corral")
        driver = Driver(self.directory, "one", {"shared": {
            "device": f"iscsi://127.0.0.1:{target.port}/{TARGET}/1", "formatOn": "one", "chap": str(secret),
            "failureTimeout": "17s"}})
        self.assertIn("needs the key password", run(*driver.command(), check=False).stderr)
        (secret / "password").write_text("a-long-secret\n")
        driver.start()
        self.addCleanup(driver.end)
        (secret / "password").unlink()
        driver.wait_for_log("formatted")
        driver.create("claim")
        wait_until(lambda: "17" in run(tool("corral"), "config", "get", str(driver.root), "failure-timeout").stdout,
                   "the leader stores the timeout", 60)
        self.assertEqual((driver.state / "chap/shared").stat().st_mode & 0o777, 0o600)
        self.assertNotIn("a-long-secret", driver.log.read_text() + pathlib.Path("/proc/self/mountinfo").read_text())


if __name__ == "__main__":
    support.main()
