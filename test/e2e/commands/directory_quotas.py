#!/usr/bin/env python3
"""Directory quotas on three real mounts, and beside software that does not know them.

CORRAL_OLDER_TOOLS names the directory of the binaries of a9f3277. Without it, the test that needs them is skipped."""

import contextlib
import errno
import json
import os
import subprocess
import threading
import time
import unittest
from typing import Any

import support
from cluster import ClusterTest, Node, together, write
from handover import crash, upgrade
from operator_commands import corral
from support import run, tool, wait_until

MIB = 1 << 20
BLOCK = 4096
NOBODY = 65534
OLDER = os.environ.get("CORRAL_OLDER_TOOLS", "")
UML = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../interop/uml")


def df(path: str) -> tuple[int, int]:
    """The used bytes and inodes."""
    figures = os.statvfs(path)
    return (figures.f_blocks - figures.f_bfree) * figures.f_frsize, figures.f_files - figures.f_ffree


def du(path: str) -> tuple[int, int]:
    sizes = {}
    for line in run("find", path, "-printf", "%i %b\n").stdout.splitlines():
        inode, sectors = line.split()
        sizes[inode] = int(sectors) * 512
    return sum(sizes.values()), len(sizes)


def fill(path: str) -> None:
    """Writes until the quota refuses."""
    with open(path, "wb", buffering=0) as file:
        try:
            for _ in range(400):
                file.write(bytes(MIB))
        except OSError as error:
            if error.errno == errno.EDQUOT:
                return
            raise
    raise AssertionError(f"{path}: the quota was not enforced")


class QuotaTest(ClusterTest):
    def project(self, node: Node, name: str, *limits: str) -> None:
        os.makedirs(node.path(name), exist_ok=True)
        corral("quota", "set", node.root, "directory", name, *limits)

    def directories(self, target: str) -> dict[str, Any]:
        return {entry["path"]: entry for entry in corral("quota", "report", "--json", target)["directories"]}

    def refuses(self, code: int, function: Any, *arguments: Any) -> None:
        with self.assertRaises(OSError) as caught:
            function(*arguments)
        self.assertEqual(caught.exception.errno, code)

    def agrees(self, path: str) -> None:
        wait_until(lambda: df(path) == du(path), f"df and du agree on {path}", 20)

    def check(self) -> Any:
        """Its exit status also depends on the usage of users, which most mounts here do not count."""
        done = run(tool("corral"), "quota", "check", "--json", self.image, check=False)
        self.assertIn(done.returncode, (0, 1), done.stderr)
        return json.loads(done.stdout)

    def finish(self) -> None:
        self.umount_all()
        run(tool("fsck.corral"), "-n", self.image)
        self.assertEqual(self.check()["directories"], [])


class Limits(QuotaTest):
    def test_limits_bind_root_on_all_nodes(self) -> None:
        one, two, three = self.mount_all()
        volume = os.statvfs(two.root).f_blocks
        self.project(one, "claim", "--limit", "20M", "--inodes", "50")
        figures = os.statvfs(two.path("claim"))
        self.assertEqual((figures.f_blocks * figures.f_frsize, figures.f_files), (20 * MIB, 50))
        self.assertEqual(os.statvfs(two.root).f_blocks, volume)
        together(lambda node: fill(node.path("claim", node.name)), self.nodes)
        self.assertTrue(19 * MIB < du(one.path("claim"))[0] <= 22 * MIB, du(one.path("claim")))
        self.assertLess(os.statvfs(three.path("claim", one.name)).f_bavail, 4)
        with open(two.path("claim", two.name), "r+b") as file:
            self.refuses(errno.EDQUOT, os.posix_fallocate, file.fileno(), 0, 100 * MIB)
        write(three.path("outside"), bytes(30 * MIB))

        corral("quota", "set", three.root, "directory", three.path("claim"), "--limit", str(40 * MIB))
        write(two.path("claim", "more"), bytes(10 * MIB))
        self.agrees(one.path("claim"))
        entry = self.directories(two.root)["/claim"]
        self.assertEqual((entry["limit_blocks"] * BLOCK, entry["limit_inodes"], entry["used_inodes"]),
                         (40 * MIB, 50, 5))
        for number in range(45):
            os.symlink("target", one.path("claim", str(number)))
        self.refuses(errno.EDQUOT, os.mkdir, one.path("claim", "too many"))
        self.assertRegex(corral("quota", "report", one.root), r"40\.0 MiB +50 +50 +/claim")

        self.refuses(errno.EXDEV, os.rename, two.path("claim", "more"), two.path("more"))
        self.refuses(errno.EXDEV, os.link, two.path("outside"), two.path("claim", "link"))
        os.mkdir(two.path("elsewhere"))
        os.rename(two.path("claim"), two.path("elsewhere", "renamed"))
        self.assertEqual(self.directories(three.root)["/elsewhere/renamed"]["id"], entry["id"])
        run("rm", "-r", three.path("elsewhere"))
        self.assertEqual(self.directories(one.root), {})
        self.finish()

    def test_contents_are_counted_while_other_nodes_write(self) -> None:
        one, two, three = self.mount_all()
        for number in range(300):
            os.makedirs(one.path("tree", str(number % 10)), exist_ok=True)
            write(one.path("tree", str(number % 10), f"old{number}"), bytes(number * 100))
        os.setxattr(one.path("tree", "0"), "user.large", bytes(20000))
        done = threading.Event()

        def work(node: Node) -> None:
            if node is one:
                try:
                    corral("quota", "set", one.root, "directory", "tree", "--limit", "300M")
                finally:
                    done.set()
            number = 0
            while node is not one and (not done.is_set() or number < 20):
                number += 1
                first, second, third = (node.path("tree", str(number * step % 10), f"{node.name}-{number}-{step}")
                                        for step in (1, 3, 7))
                write(first, bytes(10000))
                os.link(first, second)
                os.rename(first, third)

        together(work, self.nodes)
        self.agrees(two.path("tree"))
        self.project(three, "tree/0", "--limit", "0")
        self.assertEqual(sum(entry["used_inodes"] for entry in self.directories(two.root).values()),
                         du(two.path("tree"))[1])
        corral("quota", "remove", two.root, "directory", "tree/0")
        self.agrees(one.path("tree"))
        self.finish()

    def test_five_hundred_directories(self) -> None:
        one, two, _ = self.mount_all()
        began = time.monotonic()
        for number in range(500):
            self.project(one, f"claims/{number}", "--limit", "1G")
        print(f"500 quotas: {time.monotonic() - began:.1f} s")
        self.assertEqual(len(self.directories(two.root)), 500)
        self.finish()


class Commands(QuotaTest):
    nodes_count = 1

    def test_bad_input_and_other_users(self) -> None:
        one, = self.mount_all()
        self.project(one, "claim", "--limit", "1M")
        write(one.path("file"), b"")
        command = ("quota", "set", one.root, "directory")
        for path, words in (("missing", "No such file"), ("file", "Not a directory"), (".", "root directory"),
                            (self.folder, "not on the volume")):
            self.assertIn(words, corral(*command, path, "--limit", "1M", code=8))
        self.assertIn("nothing to set", corral(*command, "claim", code=2))
        self.assertIn("--warn", corral(*command, "claim", "--warn", "1M", code=2))
        corral(*command, "claim", "--inodes=-1", code=2)
        corral("quota", "set", one.root, "user", "0", "--inodes", "1", code=2)
        os.mkdir(one.path("claim", "plain"))
        self.assertIn("no quota of its own", corral("quota", "remove", one.root, "directory", "claim/plain", code=8))

        odd = os.fsdecode(b"odd \x1b[2J\xff")
        self.project(one, odd, "--inodes", "5k")
        self.assertIn("5120", corral("quota", "report", one.root))
        self.assertNotIn("\x1b", corral("quota", "report", one.root))

        # The owner of the directory cannot change its quota, not even as root of a user namespace.
        os.chmod(self.folder, 0o755)
        os.chown(one.path("claim"), NOBODY, NOBODY)
        program = os.path.join(self.folder, "corral")
        run("install", "-m", "755", tool("corral"), program)
        user = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
        prefixes = [user, (*user, "unshare", "-Ur")]
        for prefix in (each for each in prefixes if run(*each, "true", check=False).returncode == 0):
            self.assertEqual(run(*prefix, program, *command, "claim", "--limit", "0", check=False).returncode, 8)
        for change in (("-p", "0"), ("-p", "7"), ("-P",)):
            run("chattr", *change, one.path("claim"), check=False)
        fill(one.path("claim", "large"))
        self.assertEqual(self.directories(one.root)["/claim"]["limit_blocks"], MIB // BLOCK)

        self.umount_all()
        corral("quota", "set", self.image, "directory", "/claim/plain/..", "--limit", "2M")
        self.assertEqual(self.directories(self.image)["/claim"]["limit_blocks"], 2 * MIB // BLOCK)
        self.finish()


class Failures(QuotaTest):
    def test_usage_survives_failures_and_upgrades(self) -> None:
        one, two, three = self.new_node(), self.new_node("quota=on"), self.new_node()
        for node in self.nodes:
            node.start()
            wait_until(node.ready, "mounting", 90)
        self.project(two, "claim", "--limit", "200M")
        write(one.path("claim", "before upgrade"), bytes(MIB))
        upgrade(one.root)
        self.agrees(two.path("claim"))
        write(one.path("claim", "before crash"), bytes(MIB), sync=True)
        crash(one)
        self.agrees(two.path("claim"))
        orphan = os.open(three.path("claim"), os.O_TMPFILE | os.O_WRONLY)
        os.write(orphan, bytes(MIB))
        write(three.path("claim", "before death"), bytes(MIB // 2), sync=True)
        three.kill()
        with contextlib.suppress(OSError):
            os.close(orphan)
        self.agrees(two.path("claim"))
        self.assertEqual(df(one.path("claim"))[1], 4)
        fill(one.path("claim", "large"))
        self.finish()


class OtherSoftware(QuotaTest):
    nodes_count = 2
    options: Any = ("quota=on",)

    def die_with_unmerged_usage(self) -> None:
        """Leaves a dirty journal whose quota_change file has slots of a user, a group and a project."""
        corral("quota", "check", "-y", self.image)
        node = self.new_node()
        node.start()
        wait_until(node.ready, "mounting", 90)
        self.project(node, "claim", "--limit", "300M")
        self.project(node, "gone", "--limit", "1M")
        for name in ("grown", "moved", "removed"):
            write(node.path("claim", name), bytes(100000), sync=True)
        node.kill()

    CHANGES = ("mkdir claim/new && head -c 500000 /dev/zero | tee claim/new/file >> claim/grown && mv claim/moved . && "
               "rm claim/removed && rmdir gone && chown 1000:1000 claim/grown")

    def repair(self) -> None:
        run("fsck.gfs2", "-n", self.image)
        found = self.check()
        self.assertEqual(found["differences"], [], "the usage of users and groups is exact")
        self.assertEqual([(one["path"], one["removed"], one["misplaced_inodes"]) for one in found["directories"]],
                         [("/claim", False, 3), ("", True, 0)])
        self.assertIn("repaired", corral("quota", "check", "-y", self.image))
        corral("quota", "check", self.image)
        node = self.new_node()
        node.start()
        wait_until(node.ready, "mounting", 90)
        self.assertEqual(df(node.path("claim", "new")), du(node.path("claim")))
        self.finish()

    @unittest.skipUnless(OLDER, "it needs the programs of an earlier release (test/run upgrades)")
    def test_an_older_release_replays_and_writes(self) -> None:
        self.die_with_unmerged_usage()
        older: Node = self.new_node()
        older.command[0] = os.path.join(OLDER, "mount.corral")
        older.start()
        wait_until(older.ready, "the older release mounts", 90)
        subprocess.run(self.CHANGES, shell=True, cwd=older.root, check=True)
        self.umount_all()
        run(os.path.join(OLDER, "fsck.corral"), "-n", self.image)
        self.repair()

    def test_the_kernel_replays_and_writes(self) -> None:
        self.die_with_unmerged_usage()
        script = os.path.join(self.folder, "script")
        # Linux 6.1 does not count the allocations of a process with CAP_SYS_RESOURCE.
        write(script, ("set -e\nmount -t gfs2 -o lockproto=lock_nolock,quota=on /dev/ubda /mnt/gfs2\n"
                       f"setpriv --bounding-set=-sys_resource sh -c 'cd /mnt/gfs2 && {self.CHANGES}'\n"
                       "umount /mnt/gfs2\n").encode())
        done = run(UML, "-d", self.image, script, check=False, timeout=320)
        if done.returncode == support.SKIPPED:
            self.skipTest("User Mode Linux does not run here")
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.repair()


if __name__ == "__main__":
    support.main()
