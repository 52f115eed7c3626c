#!/usr/bin/env python3
"""Metadata checksums as an administrator meets them. CORRAL_RELEASE_TOOLS adds the fsck and the nodes of the last
release."""

import errno
import json
import os
import unittest

import support
from cluster import ClusterTest, read, status, write
from handover import upgrade
from support import run, tool, wait_until

BLOCK = 4096
# Offsets in gfs2_dinode.
OWNER, LINK_COUNT, POINTERS = 44, 52, 232
DAMAGED = 9
CONTENTS = os.urandom(100_000)
RELEASE = os.environ.get("CORRAL_RELEASE_TOOLS", "")


def block_at(image, block):
    with open(image, "rb") as file:
        return os.pread(file.fileno(), BLOCK, block * BLOCK)


def put(image, offset, contents):
    with open(image, "r+b") as file:
        os.pwrite(file.fileno(), contents, offset)


def flip(image, block, offset):
    put(image, block * BLOCK + offset, bytes([block_at(image, block)[offset] ^ 1]))


def scrub(*arguments):
    done = run(tool("corral"), "scrub", "--json", *arguments, check=False)
    return json.loads(done.stdout)


def doctor_on_checksums(image):
    lines = run(tool("corral"), "doctor", image, check=False).stdout.splitlines()
    return next(line for line in lines if "checksums" in line)


def fill(root, prefix="file"):
    os.makedirs(f"{root}/directory", exist_ok=True)
    for number in range(100):
        write(f"{root}/directory/{prefix}{number}", b"small")
    write(f"{root}/{prefix}", CONTENTS)
    os.setxattr(f"{root}/{prefix}", "user.note", b"value")


class SingleNode(unittest.TestCase):
    def setUp(self):
        self.volume = support.Volume(size_mib=256, block_size=BLOCK)
        self.addCleanup(self.volume.remove)
        self.root, self.image = self.volume.root, self.volume.image
        os.environ["XDG_STATE_HOME"] = self.volume.folder
        self.volume.mount()
        fill(self.root)
        self.file = os.path.join(self.root, "file")
        self.inode = os.stat(self.file).st_ino

    def assert_healthy_and_covered(self):
        report = scrub(self.root)
        self.assertEqual((report["found"], report["checksums"]["added"]), (0, 0))
        self.assertEqual(report["checksums"]["covered"], report["checksums"]["blocks"])
        self.volume.umount()
        run(tool("fsck.corral"), "-n", self.image)
        self.volume.fsck()

    def assert_unreadable(self):
        with self.assertRaises(OSError) as raised:
            read(self.file)
        self.assertEqual(raised.exception.errno, errno.EIO)
        wait_until(lambda: [entry["path"] for entry in status(self.root)[1]["damage"]["entries"]] == ["/file"],
                   "status names the file")
        self.assertEqual(status(self.root)[0], DAMAGED)

    def test_a_flipped_pointer_is_an_error_until_a_scrub_restores_it(self):
        self.volume.umount()
        healthy = block_at(self.image, self.inode)
        flip(self.image, self.inode, POINTERS + 7)
        self.volume.mount()
        self.assert_unreadable()
        self.assertEqual(read(f"{self.root}/directory/file7"), b"small")
        self.assertIn("restore it exactly", run(tool("corral"), "scrub", self.root, check=False).stdout)
        report = scrub("--repair", self.root)
        self.assertEqual((report["repaired"], report["findings"][0]["losses"]), (1, []))
        self.assertEqual(status(self.root)[0], 0)
        self.assert_healthy_and_covered()
        self.assertEqual(block_at(self.image, self.inode), healthy)

    def test_fsck_restores_a_flipped_owner_and_an_undo_brings_the_flip_back(self):
        self.volume.umount()
        healthy = block_at(self.image, self.inode)
        flip(self.image, self.inode, OWNER + 3)
        undo = os.path.join(self.volume.folder, "undo")
        self.assertEqual(run(tool("fsck.corral"), "-y", "--undo", undo, self.image, check=False).returncode, 1)
        self.assertEqual(block_at(self.image, self.inode), healthy)
        run(tool("fsck.corral"), "-y", "--rollback", undo, self.image)
        self.assertIn("1 error found", run(tool("fsck.corral"), "-n", self.image, check=False).stdout)
        flip(self.image, self.inode, OWNER + 3)
        self.volume.mount()
        self.assert_healthy_and_covered()

    def test_the_one_bit_repairs_of_an_older_fsck_stay(self):
        for fsck in ["fsck.gfs2"] + [os.path.join(RELEASE, "fsck.corral")] * bool(RELEASE):
            os.mkdir(f"{self.root}/lost")
            for name in ("a", "b"):
                os.link(self.file, f"{self.root}/lost/{name}")
            # One more used block, far from the header of its resource group.
            write(f"{self.root}/filler", bytes(80 << 20))
            write(f"{self.root}/far", bytes(BLOCK))
            lost, far = (os.stat(f"{self.root}/{name}").st_ino for name in ("lost", "far"))
            self.volume.umount()
            for block in (lost, far):
                put(self.image, block * BLOCK, bytes(BLOCK))
            self.assertEqual(run(fsck, "-y", self.image, check=False).returncode, 1)
            self.assertEqual(block_at(self.image, self.inode)[LINK_COUNT + 3], 1)
            refused = run(*self.volume.mount_command(), check=False)
            self.assertRegex(refused.stderr, "fsck.gfs2 or an older fsck.corral.*fsck.corral -y")
            cured = run(tool("fsck.corral"), "-y", self.image, check=False)
            self.assertEqual(cured.returncode, 1)
            self.assertIn("could not be verified", cured.stdout)
            self.assertNotIn("flip", cured.stdout)
            self.volume.mount()
            self.assertEqual((os.stat(self.file).st_nlink, read(self.file)), (1, CONTENTS))
            os.unlink(f"{self.root}/filler")
            self.assertEqual(scrub(self.root)["found"], 0)
        self.assert_healthy_and_covered()

    def test_a_restored_image_keeps_its_checksums_and_its_damage(self):
        self.volume.umount()
        for is_flipped in (False, True):
            saved = os.path.join(self.volume.folder, f"saved-{is_flipped}")
            if is_flipped:
                flip(self.image, self.inode, OWNER + 3)
            run(tool("corral"), "image", "save", "--blank", self.image, saved)
            os.unlink(self.image)
            run(tool("corral"), "image", "restore", saved, self.image)
            self.volume.mount()
            if is_flipped:
                self.assert_unreadable()
            else:
                self.assert_healthy_and_covered()

    def test_a_restored_cluster_volume_is_healthy(self):
        cluster, saved, restored = (os.path.join(self.volume.folder, name) for name in ("cluster", "saved", "restored"))
        write(cluster, b"")
        os.truncate(cluster, 200 << 20)
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:image", "-j", "3", "-J", "8", cluster)
        run(tool("corral"), "image", "save", cluster, saved)
        run(tool("corral"), "image", "restore", saved, restored)
        run(tool("fsck.corral"), "-n", restored)
        run("fsck.gfs2", "-n", restored)

    @unittest.skipUnless(RELEASE, "CORRAL_RELEASE_TOOLS is not set")
    def test_an_image_that_the_last_release_saved_is_healthy(self):
        os.symlink("target", f"{self.root}/link")
        self.volume.umount()
        saved = os.path.join(self.volume.folder, "saved")
        run(os.path.join(RELEASE, "corral"), "image", "save", "--blank", self.image, saved)
        os.unlink(self.image)
        run(tool("corral"), "image", "restore", saved, self.image)
        self.volume.mount()
        self.assert_healthy_and_covered()

    def test_a_block_with_a_new_checksum_leaves_nothing_for_fsck(self):
        inode = os.stat(f"{self.root}/directory/file7").st_ino
        self.volume.umount()
        flip(self.image, inode, POINTERS)
        flip(self.image, inode, POINTERS + 1)
        self.volume.mount()
        said = run(tool("corral"), "scrub", "--repair", self.root, check=False).stdout
        self.assertIn("could not be verified", said)
        self.assertNotIn("nothing refers to", said)
        self.assert_healthy_and_covered()

    def test_a_grown_volume_and_its_new_journal_are_covered(self):
        self.volume.umount()
        os.truncate(self.image, 1 << 30)
        self.volume.mount()
        run(tool("corral"), "grow", self.root)
        run(tool("corral"), "journals", "add", self.root)
        self.assert_healthy_and_covered()

    def test_a_scrub_covers_a_volume_of_mkfs_gfs2(self):
        self.volume.umount()
        run("mkfs.gfs2", "-q", "-O", "-p", "lock_nolock", "-j", "2", "-J", "8", self.image)
        self.assertIn("cover 0%", doctor_on_checksums(self.image))
        self.volume.mount()
        fill(self.root)
        said = run(tool("corral"), "scrub", self.root).stdout
        self.assertRegex(said, r"Checksums cover (\d+) of \1 metadata blocks \(100%\)")
        self.assertIn("could not be verified", said)
        self.assertIn("cover 100%", doctor_on_checksums(self.image))
        self.assert_healthy_and_covered()


@unittest.skipUnless(RELEASE, "CORRAL_RELEASE_TOOLS is not set")
class BesideTheLastRelease(ClusterTest):
    nodes_count = 2
    old, new = os.path.join(RELEASE, "mount.corral"), tool("mount.corral")

    def mount(self, node, program):
        node.command[0] = program
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def change_and_check(self, writer, reader):
        """The writer changes blocks that have checksums, some by one bit."""
        for number in range(100):
            path = f"directory/file{number}"
            mode = os.stat(reader.path(path)).st_mode & 0o777 ^ 0o001
            os.chmod(writer.path(path), mode)
            self.assertEqual(os.stat(reader.path(path)).st_mode & 0o777, mode)
        fill(writer.root, os.urandom(4).hex())
        os.sync()
        self.assertEqual(scrub(reader.root)["found"], 0)

    def assert_protected(self, one, two):
        """Both nodes seal again by themselves, and verify."""
        def is_sealed_by_both():
            for node in (one, two):
                write(node.path(node.name), os.urandom(8), sync=True)
                os.stat((two if node is one else one).path(node.name))
            epochs = {block_at(self.image, os.stat(node.path(node.name)).st_ino)[8:12] for node in (one, two)}
            return len(epochs) == 1 and epochs != {bytes(4)}

        wait_until(is_sealed_by_both, "both nodes seal with one epoch", 60)
        inode = os.stat(one.path(one.name)).st_ino
        self.umount_all()
        run(tool("fsck.corral"), "-n", self.image)
        run(os.path.join(RELEASE, "fsck.corral"), "-n", self.image)
        flip(self.image, inode, OWNER + 3)
        self.assertIn("has flipped", run(tool("fsck.corral"), "-y", self.image, check=False).stdout)

    def start(self):
        os.environ["XDG_STATE_HOME"] = self.folder
        one, two = self.mount_all()
        fill(one.root)
        return one, two

    def test_a_downgrade_in_place_and_back(self):
        one, two = self.start()
        upgrade(two.root, "--program", self.old)
        self.change_and_check(two, one)
        checksums = scrub(one.root)["checksums"]
        self.assertIn("older release", checksums["obstacle"])
        self.assertEqual(checksums["covered"], 0)
        self.assertIn("older release", doctor_on_checksums(self.image))
        upgrade(two.root, "--program", self.new)
        self.change_and_check(one, two)
        self.assert_protected(one, two)

    def test_each_side_replays_the_journal_of_the_other(self):
        one, two = self.start()
        two.umount()
        self.mount(two, self.old)
        self.change_and_check(two, one)
        write(one.path("file"), b"before the first death", sync=True)
        one.kill()
        self.assertEqual(read(two.path("file")), b"before the first death")
        self.mount(one, self.new)
        self.change_and_check(two, one)
        write(two.path("file"), b"before the second death", sync=True)
        two.kill()
        self.assertEqual(read(one.path("file")), b"before the second death")
        self.assertEqual(scrub(one.root)["found"], 0)
        self.assert_protected(one, self.mount(two, self.new))

    def test_the_last_release_alone_for_a_while(self):
        one, two = self.start()
        self.umount_all()
        fill(self.mount(two, self.old).root)
        two.kill()
        self.assertNotIn("checksum", run(tool("fsck.corral"), "-n", self.image, check=False).stdout)
        self.assertEqual(scrub(self.mount(one, self.new).root)["found"], 0)
        self.assert_protected(one, self.mount(two, self.new))


if __name__ == "__main__":
    support.main()
