#!/usr/bin/env python3
"""What an administrator sees of damage on a mounted volume, and `corral scrub`."""

import errno
import glob
import json
import os
import subprocess

import cluster
import support
from cluster import read, status, write
from support import run, tool, wait_until

BLOCK = 4096
DINODE_BYTES = 232
DAMAGED = 9
CONTENTS = os.urandom(5 << 20)
ODD_NAME = os.fsdecode(b"odd \x1b[2J\xff")


def scrub(*arguments):
    done = run(tool("corral"), "scrub", "--json", *arguments, check=False)
    return done.returncode, json.loads(done.stdout or "null")


def damaged_paths(node):
    code, report = status(node.root)
    return code, [entry["path"] for entry in report["damage"]["entries"] if entry["kind"] != "leftover"]


class Scrub(cluster.ClusterTest):
    nodes_count = 2

    def damage(self, name, pointer=None):
        """Zeroes the dinode, or the block behind one of its pointers, and mounts the nodes again."""
        os.environ["XDG_STATE_HOME"] = self.folder
        node = self.mount_all()[0]
        os.makedirs(node.path("top/many"))
        write(node.path("top/file"), CONTENTS)
        write(node.path("top", ODD_NAME), b"x")
        for number in range(600):
            write(node.path("top/many", str(number)), b"x")
        block = os.stat(node.path(name)).st_ino
        self.umount_all()
        with open(self.image, "r+b", buffering=0) as image:
            if pointer is not None:
                block = int.from_bytes(os.pread(image.fileno(), 8, block * BLOCK + DINODE_BYTES + 8 * pointer), "big")
            os.pwrite(image.fileno(), bytes(BLOCK), block * BLOCK)
        for node in self.nodes:
            node.start()
            wait_until(node.ready, "the node mounts", 60)
        return self.nodes

    def expect_on_all_nodes(self, code, paths):
        wait_until(lambda: all(damaged_paths(node) == (code, paths) for node in self.nodes), f"status is {code}", 30)

    def expect_eio(self, call, path):
        with self.assertRaises(OSError) as raised:
            call(path)
        self.assertEqual(raised.exception.errno, errno.EIO)

    def finish(self):
        for node in self.nodes:
            node.umount()
        self.assertEqual(run(tool("fsck.corral"), "-p", self.image, check=False).returncode, 1)
        self.assertEqual(status(self.image)[1]["damage"]["entries"], [])
        run("fsck.gfs2", "-n", self.image)

    def test_a_failed_read_is_shown_until_the_file_is_replaced(self):
        one, two = self.damage("top/file", 1)
        self.expect_eio(read, one.path("top/file"))
        self.expect_on_all_nodes(DAMAGED, ["/top/file"])
        self.assertIn("/top/file", run(tool("corral"), "events", two.root).stdout)
        self.assertIn("/top/file", run(tool("corral"), "doctor", self.image, check=False).stdout)
        write(two.path("top/file"), b"restored")
        self.assertEqual(read(one.path("top/file")), b"restored")
        self.expect_on_all_nodes(0, [])
        self.assertEqual(scrub(one.root)[0], 0)
        self.finish()

    def test_a_repair_says_which_bytes_are_lost(self):
        one, two = self.damage("top/file", 1)
        self.assertEqual(scrub(one.root, "top/many")[0], 0)
        self.assertEqual([scrub(one.root, path)[0] for path in ("absent", "../elsewhere")], [8, 8])
        code, report = scrub("--repair", one.root, one.path("top"))
        first, end = 509 * BLOCK, 2 * 509 * BLOCK
        self.assertEqual((code, report["findings"][0]["losses"]), (1, [f"bytes {first} to {end - 1}"]))
        self.assertTrue(read(two.path("top/file")) == CONTENTS[:first] + bytes(end - first) + CONTENTS[end:])
        self.finish()

    def test_paths_name_the_tree_that_the_user_means(self):
        one, _ = self.damage("top/file", 1)
        bound, link = os.path.join(self.folder, "bound"), os.path.join(self.folder, "link")
        os.mkdir(bound)
        os.symlink(one.root, link)
        for name in ("top/many/top", "top/many/many", "many"):
            os.mkdir(one.path(name))
        run("mount", "--bind", one.path("top"), bound)
        self.addCleanup(run, "umount", bound, check=False)
        many, clean, damaged, refused = one.path("top/many"), 0, 4, 8
        for cwd, arguments, code in (
                (many, ("--repair", one.root, "."), clean), (many, (one.root, "./top"), clean),
                (many, (one.root, "../file"), damaged), (many, (one.root, "7"), clean),
                (many, (one.root, "top/file"), damaged), (many, (one.root, "/top"), damaged),
                (many, ("--repair", one.root, "top"), refused), (many, ("--repair", one.root, "../../.."), refused),
                (self.folder, ("--repair", one.root, "."), refused), (self.folder, ("link", "link/top/"), damaged),
                (self.folder, (one.root, "bound/file"), damaged), (self.folder, (bound, "file"), damaged),
                (bound, (bound, "."), damaged), (self.folder, ("--rate", "100MB/s", link, link + "/many"), clean)):
            with self.subTest(cwd=cwd, arguments=arguments):
                done = run(tool("corral"), "scrub", *arguments, cwd=cwd, check=False)
                self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        self.assertEqual(scrub(bound, bound + "/many")[1]["inodes"], scrub(one.root, many)[1]["inodes"])
        self.assertEqual(scrub(bound)[1]["inodes"], scrub(one.root, "top")[1]["inodes"])
        for command, words in (("scrub", " 1 error found"), ("status", "Damage")):
            said = run(tool("corral"), command, bound, check=False).stdout
            self.assertIn(f"{bound}/file: ", said)
            self.assertIn(words, said)
        self.expect_eio(read, one.path("top/file"))
        run("umount", bound)
        self.finish()

    def test_the_entry_of_a_destroyed_dinode_is_removed(self):
        one, two = self.damage(f"top/{ODD_NAME}")
        self.expect_eio(os.stat, two.path("top", ODD_NAME))
        self.expect_on_all_nodes(DAMAGED, [r"/top/odd \x1b[2J\xff"])
        self.assertIn(ODD_NAME, os.listdir(one.path("top")))
        self.assertEqual(scrub("--repair", one.root, one.path("top", ODD_NAME))[0], 1)
        for node in self.nodes:
            self.assertEqual(sorted(os.listdir(node.path("top"))), ["file", "many"])
        self.expect_on_all_nodes(0, [])
        self.finish()

    def test_an_interrupted_scrub_continues(self):
        one, two = self.damage("top/many", 0)
        self.expect_eio(os.listdir, two.path("top/many"))
        with subprocess.Popen([tool("corral"), "scrub", "--rate", "1M", one.root], stdout=subprocess.DEVNULL) as slow:
            wait_until(lambda: glob.glob(f"{self.folder}/corral/scrub/*-????????"), "the position is saved", 60)
            slow.kill()
        done = run(tool("corral"), "scrub", one.root, check=False)
        self.assertEqual(done.returncode, 4)
        self.assertIn("continuing", done.stderr)
        self.assertEqual(done.stdout.count(one.path("top/many")), 1)
        code, report = scrub("--repair", two.root)
        self.assertEqual(code, 1)
        self.assertIn(f"up to {600 - len(os.listdir(one.path('top/many')))} names", report["findings"][0]["losses"][0])
        self.finish()


if __name__ == "__main__":
    support.main()
