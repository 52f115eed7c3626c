#!/usr/bin/env python3
"""corral qualify names each defect of a target, passes sound ones, and leaves the disk empty. Mounts cope with the
defects that are only quirks."""

import json
import os
import re
import select
import shutil
import signal
import subprocess
import tempfile
import unittest

import support
from faulty_target import FaultyTarget
from iscsi import TARGET, Target
from support import run, tool, wait_until


class WithTarget(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-")
        self.addCleanup(shutil.rmtree, self.folder)

    def target(self, *defects, **size):
        target = FaultyTarget(*defects, **size)
        self.addCleanup(target.stop)
        return target

    def start(self, *command):
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=self.folder)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def qualify(self, device, *options, load="0s"):
        return self.start(tool("corral"), "qualify", "--json", "--nodes", "5", "--load", load, *options, device)

    def report(self, process, status):
        output, progress = process.communicate(timeout=240)
        self.assertEqual(process.returncode, status, progress)
        return json.loads(output)

    def found(self, report, *results):
        return {check["check"]: check["found"] for check in report["checks"] if check["result"] in results}

    def pair(self, target, status, *options, **load):
        """Returns the first host's report."""
        hosts = [self.qualify(target.url(head), *options, **load) for head in range(2)]
        reports = [self.report(host, status) for host in hosts]
        self.assertEqual(*(self.found(report, "failed").keys() for report in reports))
        self.assertTrue(target.is_empty())
        return reports[0]


class Verdicts(WithTarget):
    def test_sound(self):
        report = self.pair(self.target(), 0, "--outage", "1s", load="1s")
        self.assertEqual(report["verdict"], "safe")
        self.assertEqual(set(self.found(report, "passed")),
                         {"flush", "FUA", "zeroing", "read cache", "register", "shared keys", "reserve", "room",
                          "preempt", "abort", "enforcement", "late writes", "saturation", "outage"})
        self.assertGreaterEqual(report["recommended_failure_timeout_s"], 5)
        for host in report["hosts"]:
            [path] = host["storage"]["paths"]
            self.assertEqual((path["vendor"], path["model"], path["firmware"]), ("CORRAL", "FAULTY TARGET", "0001"))
            self.assertIn(b"FAULTY", bytes.fromhex(path["pages"]["inquiry"]))
        self.assertEqual(len(os.listdir(self.folder)), 2)

    def test_tgt(self):
        if shutil.which("tgtd") is None:
            self.skipTest("there is no tgtd")
        image = os.path.join(self.folder, "lun")
        run("truncate", "-s", "32M", image)
        target = Target(image)
        self.addCleanup(target.stop)
        url = f"iscsi://127.0.0.1:{target.port}/{TARGET}/1"
        for host in [self.qualify(url), self.qualify(url)]:
            self.assertIn("claims PREEMPT AND ABORT, and rejects it", self.found(self.report(host, 0), "note")["abort"])
        self.assertIn("PREEMPT AND ABORT: not reported", run(tool("corral"), "doctor", url, check=False).stdout)
        target.administer("--op", "update", "--mode", "logicalunit", "--tid", "1", "--lun", "1", "--params",
                          "thin_provisioning=1")
        warnings = self.found(self.report(self.qualify(url, "--wait", "0s"), 1), "warning")
        self.assertIn("executes a discard", warnings["enforcement"])

    def test_without_load(self):
        report = self.pair(self.target(), 0)
        self.assertIn("saturation", self.found(report, "untested"))
        self.assertNotIn("saturation", self.found(report, "passed"))

    def test_defects(self):
        for defect, check, words in (("separate_tables", "shared keys", "not shared"),
                                     ("shared_nexus", "initiators", "one initiator"),
                                     ("no_enforcement", "enforcement", "not enforced"),
                                     ("no_reservations", "register", "no persistent reservations"),
                                     ("late_write", "late writes", "after the fence"),
                                     ("bad_zeroing", "zeroing", "does not read as zeros")):
            with self.subTest(defect):
                self.assertIn(words, self.found(self.pair(self.target(defect), 3), "failed")[check])

    def test_stale_cache(self):
        for heads in ((0, 1), (1, 0)):
            target = self.target("stale_cache")
            first = self.qualify(target.url(heads[0]))
            wait_until(lambda: target.writes, "the first host's greeting", 120)
            for host in (first, self.qualify(target.url(heads[1]))):
                self.assertIn("stale", self.found(self.report(host, 3), "failed")["read cache"])
            self.assertTrue(target.is_empty())

    def test_quirks(self):
        report = self.pair(self.target("few_registrations", "false_abort_claim", "cache_comes_later",
                                       "recovered_errors", "pool_warning", "short_commands"), 1)
        self.assertEqual(report["verdict"], "safe with warnings")
        self.assertEqual(set(self.found(report, "warning")), {"room", "write cache", "thin pool"})
        self.assertIn("room for 3 only", self.found(report, "warning")["room"])
        self.assertLessEqual({"abort", "recovered errors", "zeroing", "commands"}, set(self.found(report, "note")))
        self.assertIn("06/38/07", [reply["sense"] for reply in report["hosts"][0]["sense"]])

    def test_alone(self):
        secret = os.path.join(self.folder, "secret-file")
        with open(secret, "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write("twelve-letters")
        target = self.target()
        report = self.report(self.qualify(target.url(0, f"chap-user%{secret}@"), "--wait", "0s"), 1)
        self.assertEqual(report["verdict"], "incomplete")
        self.assertIn("preempt and abort", self.found(report, "untested")["second host"])
        self.assertNotRegex(json.dumps(report), "chap-user|secret-file|twelve")
        self.assertTrue(target.is_empty())
        report = self.report(self.qualify(self.target("no_enforcement").url(0), "--wait", "0s"), 3)
        self.assertIn("enforcement", self.found(report, "failed"))


class Care(WithTarget):
    def refuses(self, target, words, *options):
        before = target.disk[:], dict(target.tables[0].keys)
        done = run(tool("corral"), "qualify", "--wait", "0s", *options, target.url(0), check=False, cwd=self.folder)
        self.assertEqual(done.returncode, 8, done.stdout)
        self.assertIn(words, done.stderr)
        self.assertTrue(before == (target.disk[:], target.tables[0].keys))

    def test_refusals(self):
        for offset in (0, 6 << 20, (32 << 20) - 1):
            target = self.target()
            target.disk[offset] = 1
            self.refuses(target, "holds data")
        target = self.target()
        target.tables[0].keys["another"] = b"12345678"
        self.refuses(target, "in use")
        self.refuses(target, "in use", "--clean")
        self.refuses(target, "in use", "--yes")
        target = self.target(mebibytes=64)
        run(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "1", "-J", "8", target.url(0))
        self.refuses(target, "holds gfs2")
        self.refuses(target, "holds gfs2", "--yes")
        self.assertEqual(os.listdir(self.folder), [])

    def test_recycled_disk(self):
        target = self.target()
        target.disk[:] = old = b"old data" * (4 << 20)
        self.refuses(target, "--yes")
        for host in [self.qualify(target.url(head), "--yes") for head in range(2)]:
            self.assertEqual(self.report(host, 0)["verdict"], "safe")
        self.assertTrue(target.disk[:4 << 20] == old[:4 << 20] and target.disk[22 << 20:] == old[22 << 20:])
        self.assertEqual(target.tables[0].keys, {})
        self.assertEqual(target.disk.find(b"corral qualify", 0), -1)

        host = self.qualify(target.url(0), "--yes", "--wait", "3s")
        wait_until(lambda: target.disk[(4 << 20) + 127 * 4096] != 0, "the greeting", 120)
        target.disk[1024:1032] = b"new data"
        self.assertIn("another program has written", host.communicate(timeout=240)[1])

    def test_disk_is_taken_during_the_wait(self):
        def fill(target):
            target.disk[8 << 20:9 << 20] = b"x" * (1 << 20)

        def make_volume(target):
            run(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "1", "-J", "8", target.url(1))

        for take in (fill, make_volume):
            target = self.target(mebibytes=64)
            host = self.qualify(target.url(0), "--wait", "3s")
            wait_until(lambda: target.disk[(4 << 20) + 127 * 4096] != 0, "the greeting", 120)
            host.send_signal(signal.SIGSTOP)
            take(target)
            before = target.disk[5 << 20:]
            host.send_signal(signal.SIGCONT)
            host.communicate(timeout=240)
            self.assertEqual(host.returncode, 8)
            run(tool("corral"), "qualify", "--clean", target.url(1), check=False)
            self.assertTrue(target.disk[5 << 20:] == before)

    def test_report_spares_data_and_secrets(self):
        image, report = (os.path.join(self.folder, name) for name in ("image", "report"))
        run("truncate", "-s", "1M", image)
        done = run(tool("corral"), "doctor", "--report", image, image, check=False)
        self.assertIn("other than a report", done.stderr)
        self.assertEqual(os.path.getsize(image), 1 << 20)
        url = self.target().url(0, "user%twelve-letters@")
        for typed in (url, url.replace("//", "/"), re.sub("//.*@", "//", url) + "?password=twelve-letters"):
            run(tool("corral"), "doctor", "--report", report, typed, check=False)
            with open(report, encoding="ascii") as file:
                self.assertNotIn("twelve", json.dumps(json.load(file)))

    def test_interrupted(self):
        target = self.target()
        hosts = [self.qualify(target.url(head), load="10min") for head in range(2)]
        next(line for line in hosts[0].stderr if "saturating" in line)
        for host in hosts:
            host.send_signal(signal.SIGINT)
        for host in hosts:
            self.assertEqual(self.report(host, 1)["verdict"], "incomplete")
        self.assertTrue(target.is_empty())

    def test_killed(self):
        target = self.target()
        host = self.qualify(target.url(0), "--wait", "0s", load="10min")
        next(line for line in host.stderr if "saturating" in line)
        host.kill()
        host.wait()
        wait_until(lambda: all(session.connection.fileno() < 0 for session in target.attentions), "the sessions' end")
        done = run(tool("corral"), "qualify", target.url(1), check=False, cwd=self.folder)
        self.assertEqual(done.returncode, 8)
        self.assertIn("--clean", done.stderr)
        run(tool("corral"), "qualify", "--clean", target.url(1))
        self.assertTrue(target.is_empty())


class Cleanup(WithTarget):
    """No host sends a CLEAR while the other one may be registering."""

    def saturate(self, load):
        target = self.target()
        hosts = [self.qualify(target.url(head), load=load) for head in range(2)]
        for host in hosts:
            next(line for line in host.stderr if "saturating" in line)
        target.defects.add("slow_register")
        return target, hosts

    def test_finished(self):
        target, hosts = self.saturate("2s")
        for host in hosts:
            self.report(host, 0)
        self.assertEqual(target.lockups, 0)
        self.assertTrue(target.is_empty())

    def test_other_host_stalls(self):
        target, (hasty, stalled) = self.saturate("10min")
        stalled.send_signal(signal.SIGSTOP)
        hasty.send_signal(signal.SIGINT)
        report = self.report(hasty, 1)
        self.assertEqual(len(target.tables[0].keys), 2)
        self.assertIn("has not seen the other host finish", self.found(report, "untested")["cleanup"])
        stalled.send_signal(signal.SIGINT)
        stalled.send_signal(signal.SIGCONT)
        self.report(stalled, 1)
        self.assertTrue(target.is_empty())

    def test_fenced_while_it_waits(self):
        target, (hasty, stalled) = self.saturate("10min")
        stalled.send_signal(signal.SIGSTOP)
        hasty.send_signal(signal.SIGINT)
        wait_until(lambda: target.disk.find(b"farewell") >= 0, "the farewell", 120)
        with target.lock:
            table = target.tables[0]
            victim, table.holder = sorted(table.keys)
            del table.keys[victim]
        self.assertIn("has not seen the other host finish", self.found(self.report(hasty, 1), "untested")["cleanup"])
        self.assertEqual(target.disk.find(b"farewell"), -1)

    def test_disk_is_taken(self):
        target, hosts = self.saturate("10min")
        target.disk[0] = 1
        for host in hosts:
            host.send_signal(signal.SIGINT)
        for host in hosts:
            self.assertIn("another program", host.communicate(timeout=240)[1])
        self.assertEqual((target.lockups, target.tables[0].keys), (0, {}))


class Mounts(WithTarget):
    def mount(self, target, head):
        root = os.path.join(self.folder, f"mnt{head}")
        os.mkdir(root)
        node = self.start(tool("mount.corral"), "-f", "-o", f"node=n{head},addr=127.0.0.1", target.url(head), root)
        self.addCleanup(run, "umount", "-l", root, check=False)
        wait_until(lambda: os.path.ismount(root) or node.poll() is not None, "the mount", 120)
        return node, root

    def test_refusals_without_sense_data(self):
        target = self.target("no_sense", mebibytes=64)
        done = run(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "1", "-J", "8", target.url(0), timeout=100)
        self.assertEqual(done.stderr, "")
        node, root = self.mount(target, 0)
        run("fallocate", "-l", "1M", os.path.join(root, "file"), timeout=100)
        run("umount", root)
        self.assertNotIn("retrying", node.communicate(timeout=120)[1])
        run(tool("fsck.corral"), "-n", target.url(0))

    def test_long_retry_is_reported(self):
        target = self.target(mebibytes=64)
        target.refuses = lambda cdb: cdb[0] == 0x35
        mkfs = self.start(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "1", "-J", "8", target.url(0))
        self.assertTrue(select.select([mkfs.stderr], [], [], 100)[0])
        self.assertRegex(mkfs.stderr.readline(), "still retrying SYNCHRONIZE CACHE.* sense 00/00/00")
        target.refuses = lambda cdb: False
        self.assertEqual(mkfs.wait(timeout=100), 0)

    def test_no_enforcement(self):
        target = self.target("no_enforcement", mebibytes=64)
        run(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "2", "-J", "8", target.url(0))
        self.mount(target, 0)
        second, _ = self.mount(target, 1)
        self.assertIn("it has executed a write of this host", second.communicate(timeout=120)[1])

    def test_quirks(self):
        target = self.target("cache_comes_later", "recovered_errors", "pool_warning", "short_commands", mebibytes=64)
        run(tool("mkfs.corral"), "-q", "-t", "a:b", "-j", "1", "-J", "8", target.url(0))
        run(tool("corral"), "config", "set", target.url(0), "failure-timeout", "20s")
        root = os.path.join(self.folder, "mnt")
        os.mkdir(root)
        node = self.start(tool("mount.corral"), "-f", "-o", "node=a,addr=127.0.0.1", target.url(0), root)
        self.addCleanup(run, "umount", "-l", root, check=False)
        wait_until(lambda: os.path.ismount(root), "the mount", 120)
        self.assertTrue(target.write_cache)
        with open(os.path.join(root, "file"), "wb", buffering=0) as file:
            for _ in range(10):
                before = target.flushes
                file.write(bytes(65536))
                os.fsync(file.fileno())
                self.assertGreater(target.flushes, before)

        path = os.path.join(self.folder, "report.json")
        run(tool("corral"), "doctor", "--report", path, root, check=False)
        with open(path, encoding="ascii") as file:
            report = json.load(file)
        self.assertEqual(report["storage"]["paths"][0]["model"], "FAULTY TARGET")
        self.assertEqual([slot["name"] for slot in report["cluster"]["slots"]], ["a"])
        self.assertEqual(report["mounts"][0]["events"]["events"][0]["event"], "join")
        claims = [finding["check"] for finding in report["findings"] if finding["basis"] == "claimed"]
        self.assertEqual(claims, ["reservations"])
        run("umount", root)
        self.assertIn("thin pool is nearly full", node.communicate(timeout=120)[1])


if __name__ == "__main__":
    support.main()
