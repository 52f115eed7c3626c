#!/usr/bin/env python3
"""corral snapshot shows one instant or fails, never harms a writer, and leaves nothing behind.
CORRAL_OTHER_TOOLS names the programs of the last release, which knows no snapshots."""

import contextlib
import errno
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import urllib.request

import cluster
import support
from cluster import read, write
from iscsi import free_port
from manual_steps import commands_of, section_of
from support import run, tool, wait_until

OTHER_TOOLS = os.environ.get("CORRAL_OTHER_TOOLS", "")
MIB = 1 << 20
AS_NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]


def corral(*arguments, **how):
    return run(tool("corral"), *arguments, **how)


def overwrite(path, contents):
    """Returns how long that took."""
    began = time.monotonic()
    with open(path, "r+b") as file:
        file.write(contents)
        file.flush()
        os.fsync(file.fileno())
    return time.monotonic() - began


def snapshot_in_status(node):
    return json.loads(corral("status", "--local", "--json", node.root, check=False).stdout)["mount"].get("snapshot", {})


def stores_of(node):
    """The files without a name that the mount process has open."""
    found = []
    for descriptor in os.listdir(f"/proc/{node.pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            if re.fullmatch(r"/var/tmp/#\d+ \(deleted\)", os.readlink(f"/proc/{node.pid}/fd/{descriptor}")):
                found.append(os.stat(f"/proc/{node.pid}/fd/{descriptor}"))
    return found


class SnapshotTest(cluster.ClusterTest):
    def setUp(self):
        super().setUp()
        os.chmod(self.folder, 0o755)
        self.view = os.path.join(self.folder, "view")
        os.mkdir(self.view)
        self.addCleanup(run, "umount", "-l", self.view, check=False)

    @contextlib.contextmanager
    def command_in_view(self, node, *options):
        """Yields corral snapshot, whose command exits with 0 when its input is closed."""
        command = [tool("corral"), "snapshot", *options, node.root, self.view, "--", "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True) as job:
            assert job.stdout and job.stderr
            if job.stdout.readline() != "\n":
                self.fail(job.stderr.read())
            yield job

    def assert_failed(self, job, reason):
        errors = job.communicate(timeout=60)[1]
        self.assertEqual(job.returncode, 8, errors)
        self.assertRegex(errors, reason)
        self.assertFalse(os.path.ismount(self.view))

    def assert_unreadable(self, name):
        with self.assertRaises(OSError) as caught:
            read(f"{self.view}/{name}")
        self.assertEqual(caught.exception.errno, errno.EIO)

    def wait_for_cause(self, node, cause):
        wait_until(lambda: snapshot_in_status(node).get("cause") == cause, f"{node.name} shows the cause {cause!r}")


class Contents(SnapshotTest):
    def check_one_instant(self, can_trim):
        """Beside changes, a death and a join."""
        one, two, three = self.mount_all()
        old = {f"file{number}": os.urandom(number * 37_001) for number in range(30)}
        for number, (name, contents) in enumerate(old.items()):
            write(self.nodes[number % 3].path(name), contents)
        corral("snapshot", one.root, self.view)
        for number, (name, contents) in enumerate(old.items()):
            if number % 3 == 0:
                os.unlink(two.path(name))
            elif number % 3 == 1:
                overwrite(three.path(name), bytes(len(contents)))
        three.kill()
        self.wait_for_recovery(one, two)
        three.start()
        wait_until(three.ready, "it mounts again", 90)
        for name in list(old)[2::3]:
            overwrite(three.path(name), b"new" * len(old[name]))
        write(two.path("later"), os.urandom(8 * MIB), sync=True)
        if can_trim:
            corral("trim", two.root)
        self.assertEqual({name: read(f"{self.view}/{name}") for name in os.listdir(self.view)}, old)
        run("umount", self.view)
        self.wait_for_cause(three, "finished")
        self.umount_all()


class OnLun(Contents, cluster.LunTest):
    def test_one_instant(self):
        self.check_one_instant(can_trim=False)


class OnFile(Contents):
    def test_one_instant(self):
        self.check_one_instant(can_trim=True)

    def test_the_cut_is_one_instant_on_all_nodes(self):
        """Each number is written on one node after the other, so no instant has a later file ahead of an earlier."""
        nodes = self.mount_all()
        stop = threading.Event()

        def count():
            files = [os.open(node.path(node.name), os.O_WRONLY | os.O_CREAT) for node in nodes]
            for number in range(1, sys.maxsize):
                for file in files:
                    os.pwrite(file, b"%12d" % number, 8192)
                written.append(number)
                if stop.is_set():
                    break
            for file in files:
                os.close(file)

        written: list[int] = []
        counter = threading.Thread(target=count)
        counter.start()
        self.addCleanup(counter.join)
        self.addCleanup(stop.set)
        wait_until(lambda: written, "the counter starts")
        for node in nodes * 2:
            before = written[-1]
            names = [one.name for one in nodes]
            output = corral("snapshot", node.root, self.view, "--", "tail", "-qc12", *names).stdout
            first, second, third = map(int, output.split())
            self.assertTrue(before <= third <= second <= first <= third + 1, (before, output))
        stop.set()
        counter.join()
        self.umount_all()

    def test_permissions_and_attributes(self):
        one, two, _ = self.mount_all()
        for name in ("secret", "granted", "public"):
            write(two.path(name), name.encode())
            os.chmod(two.path(name), 0o644 if name == "public" else 0o600)
        run("setfacl", "-m", "u:nobody:r", two.path("granted"))
        os.setxattr(two.path("public"), "user.note", b"old")
        os.symlink("public", two.path("link"))
        with self.command_in_view(one) as job:
            os.chmod(two.path("secret"), 0o644)
            os.setxattr(two.path("public"), "user.note", b"new")
            self.assertIn("Permission denied", run(*AS_NOBODY, "cat", f"{self.view}/secret", check=False).stderr)
            self.assertEqual(run(*AS_NOBODY, "cat", f"{self.view}/granted", f"{self.view}/link").stdout,
                             "grantedpublic")
            self.assertEqual(os.getxattr(f"{self.view}/public", "user.note"), b"old")
            self.assertIn("Read-only", run("touch", f"{self.view}/public", check=False).stderr)
            self.assertEqual([store.st_mode & 0o777 for store in stores_of(one)], [0o600])
        self.assertEqual(job.returncode, 0)
        wait_until(lambda: not stores_of(one), "the store is gone")
        self.umount_all()


class Commands(SnapshotTest):
    nodes_count = 2

    def test_exit_status_arguments_and_refusals(self):
        one, two = self.mount_all()
        take = ("snapshot", one.root, self.view)
        done = corral(*take, "--", "sh", "-c", 'pwd; printf "<%s>" "$@"; exit 3', "sh", "[a,b]", "", "--check",
                      check=False)
        self.assertEqual((done.returncode, done.stdout), (3, f"{self.view}\n<[a,b]><><--check>"))
        self.assertEqual(corral(*take, "--", "no-such-program", check=False).returncode, 127)
        for arguments in (("snapshot", one.root), (*take, "--")):
            self.assertEqual(corral(*arguments, check=False).returncode, 2)
        os.mkdir(two.path("inside"))
        for arguments, words in [((*take, "--store", one.root), "on a Corral volume"),
                                 (("snapshot", one.root, two.path("inside")), "on a Corral volume"),
                                 ((*take, "--store-size", "5"), "with a unit"),
                                 (("snapshot", one.root, two.root), "mount point already"),
                                 (("snapshot", one.root, self.folder), "would hide"),
                                 (("snapshot", one.root, self.view + "x"), "No such file"),
                                 (("snapshot", self.folder, self.view), "not a Corral mount")]:
            done = corral(*arguments, check=False)
            self.assertEqual(done.returncode, 8, arguments)
            self.assertIn(words, done.stderr)
        with self.command_in_view(one):
            for node in (one, two):
                self.assertIn("has a snapshot already", corral("snapshot", "--check", node.root, check=False).stderr)
        corral("freeze", two.root)
        self.assertIn("frozen already", corral(*take, check=False).stderr)
        corral("thaw", two.root)
        self.assertFalse(os.path.ismount(self.view))
        self.umount_all()

    def test_the_manual(self):
        one, two = self.mount_all()
        write(two.path("document"), b"text")
        os.mkdir(backups := f"{self.folder}/backup")
        commands = commands_of(section_of("docs/guide/backup.md", "Backing up from a snapshot"))
        self.assertGreaterEqual(len(commands), 3)
        for command in commands:
            if command.startswith("tar "):
                os.unlink(one.path("document"))
            places = {"/mydata": one.root, "/mnt/view": self.view, "/backup": backups}
            typed = re.sub(r"(?<= )(/mydata|/mnt/view|/backup)\b", lambda found: places[found[1]], command)
            path = f"{os.path.dirname(tool('corral'))}:{os.environ['PATH']}"
            run("sh", "-c", typed, env={**os.environ, "PATH": path})
        self.assertEqual(run("tar", "-xOf", f"{backups}/mydata.tar", "./document").stdout, "text")
        self.assertEqual(run("cat", one.path("document")).stdout, "text")
        self.umount_all()

    def test_the_probe_of_another_mount_is_not_taken_for_the_command(self):
        def connect(path):
            link = self.enterContext(socket.socket(socket.AF_UNIX))
            link.connect(path)
            return link

        one, _ = self.mount_all()
        device = os.stat(one.root).st_dev
        control = connect(f"/run/corral/{os.major(device)}:{os.minor(device)}.sock")
        control.sendall(b'{"command": "snapshot", "version": 1}\n')
        door = json.loads(control.recv(4096))["socket"]
        connect(door).close()
        own, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with own, other, open(os.memfd_create("small"), "wb", buffering=0) as memory:
            memory.write(bytes(4096))
            socket.send_fds(connect(door), [b"x"], [other.fileno(), memory.fileno(), memory.fileno()])
            other.close()
            self.assertIn(b"the shared memory has a wrong size", own.recv(4096))
        self.umount_all()

    def test_check(self):
        one, two = self.mount_all()
        os.mkdir(two.path("directory"))
        write(two.path("directory", "victim"), os.urandom(MIB))
        with open(two.path("deleted"), "wb") as still_open:
            still_open.write(os.urandom(MIB))
            still_open.flush()
            os.unlink(two.path("deleted"))
            self.assertIn("no errors", corral("snapshot", "--check", one.root).stdout)
        inode = os.stat(two.path("directory", "victim")).st_ino
        self.umount_all()
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), (7).to_bytes(4), inode * 4096 + 52)  # di_nlink
        one.start()
        wait_until(one.ready, "it mounts again", 90)
        done = corral("snapshot", "--check", one.root, check=False)
        self.assertEqual(done.returncode, 4, done.stderr)
        self.assertIn(f"inode {inode}", done.stdout)
        one.umount()
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), bytes(4096), inode * 4096)
        one.start()
        wait_until(one.ready, "it mounts again", 90)
        done = corral("snapshot", one.root, self.view, "--", "sh", "-c", "cat directory/victim; true", check=False)
        self.assertEqual(done.returncode, 8, done.stderr)
        one.umount()

    def test_nohup_and_closed_streams(self):
        """Of the mount too, whose first files would otherwise get the numbers of those streams."""
        node = self.new_node()
        closed = ("sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh")
        run(*closed, *(word for word in node.command if word != "-f"), timeout=60)
        write(node.path("file"), b"text")
        done = run("nohup", tool("corral"), "snapshot", node.root, self.view, "--", "sh", "-c",
                   "kill -HUP $PPID $$; sleep 0.2; cat file")
        self.assertEqual(done.stdout, "text")
        run(*closed, tool("corral"), "snapshot", node.root, self.view, timeout=60)
        self.assertEqual(read(f"{self.view}/file"), b"text")
        run("umount", self.view)
        self.wait_for_cause(node, "finished")
        run("umount", node.root)
        self.umount_all()

    def test_read_only_and_single_node_mounts(self):
        writer, reader = self.new_node(), self.new_node("ro")
        alone = self.keep(cluster.Node(self.folder, 3, self.image, "lockproto=lock_nolock"))
        for server, other in ((reader, writer), (alone, alone)):
            for node in {other: None, server: None}:
                node.start()
                wait_until(node.ready, "it mounts", 90)
            write(other.path("file"), b"old" * MIB)
            with self.command_in_view(server) as job:
                overwrite(other.path("file"), b"new" * MIB)
                self.assertEqual(read(f"{self.view}/file"), b"old" * MIB)
            self.assertEqual(job.returncode, 0)
            self.umount_all()

    def test_status_history_and_metrics(self):
        one, two = self.new_node(), self.new_node(f"metrics=127.0.0.1:{(port := free_port())}")
        for node in self.nodes:
            node.start()
            wait_until(node.ready, "it mounts", 90)

        def metrics():
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as reply:
                return reply.read().decode()

        write(two.path("file"), os.urandom(16 * MIB))
        with self.command_in_view(one, "--store-size", "8M") as job:
            overwrite(two.path("file"), bytes(2 * MIB))
            wait_until(lambda: snapshot_in_status(two).get("stored_bytes", 0) >= 2 * MIB, "status shows the fill")
            self.assertRegex(corral("status", two.root).stdout, r"Snapshot: +on node-1, .* of 8")
            self.assertIn("corral_snapshot_running 1", metrics())
            self.assertLess(overwrite(two.path("file"), bytes(16 * MIB)), 3)
            self.assert_unreadable("file")
            self.assert_failed(job, "limit of 8 MiB; raise that with --store-size")
        self.wait_for_cause(two, "store-full")
        self.assertIn('corral_snapshot_info{node="node-1",cause="store-full"} 1', metrics())
        self.assertRegex(corral("status", two.root).stdout, "Last snapshot: .*failed: its store has reached")
        self.assertEqual([event for event, _ in cluster.events_of(one) if event.startswith("snapshot")],
                         ["snapshot-taken", "snapshot-failed"])
        self.umount_all()


class Endings(SnapshotTest):
    nodes_count = 2

    def start(self):
        one, two = self.mount_all()
        write(two.path("file"), b"old" * MIB)
        return one, two

    def assert_next_one_works(self, node):
        wait_until(lambda: not stores_of(node), "the store is gone")
        self.assertEqual(corral("snapshot", node.root, self.view, "--", "head", "-c3", "file").stdout, "new")
        self.umount_all()

    def test_hung_host(self):
        corral("config", "set", self.image, "failure-timeout", "15s")
        one, two = self.start()
        with self.command_in_view(one) as job, open(two.path("file"), "r+b", buffering=0) as file:
            # From here on the writer has all the locks that it needs.
            file.write(b"o")
            os.fdatasync(file.fileno())
            one.send_signal(signal.SIGSTOP)
            try:
                one.wait_until_stopped()
                began = time.monotonic()
                os.pwrite(file.fileno(), b"new" * MIB, 0)
                os.fdatasync(file.fileno())
                waited = time.monotonic() - began
            finally:
                one.send_signal(signal.SIGCONT)
            self.assertLess(waited, 3)
            self.assert_unreadable("file")
            self.assert_failed(job, "has kept the writers of node-2 waiting")
        self.assertNotIn("fenced", one.said() + two.said())
        self.assertIn("snapshot-failed", [event for event, _ in cluster.events_of(two)])
        self.assert_next_one_works(one)

    def test_dead_host(self):
        one, two = self.start()
        with self.command_in_view(one) as job:
            one.kill()
            overwrite(two.path("file"), b"new" * MIB)
            self.assert_unreadable("file")
            self.assert_failed(job, "the mount process has exited")
        self.wait_for_recovery(two)
        self.assert_next_one_works(two)

    def test_killed_command(self):
        one, two = self.start()
        with self.command_in_view(one) as job:
            job.kill()
        self.wait_for_cause(two, "view-lost")
        overwrite(two.path("file"), b"new" * MIB)
        os.symlink("view", link := f"{self.folder}/link")
        corral("snapshot", one.root, link, "--", "true")
        self.assert_next_one_works(one)

    def test_view_unmounted_under_the_command(self):
        one, two = self.start()
        for how in ("--lazy", "--force"):
            with self.command_in_view(one) as job:
                run("umount", how, self.view, check=False)
                self.assert_failed(job, "unmounted before the command had exited")
            self.wait_for_cause(two, "view-lost")
        self.umount_all()

    def test_unmount(self):
        one, two = self.start()
        with self.command_in_view(one) as job:
            one.umount()
            self.assert_failed(job, "has unmounted the volume")
        overwrite(two.path("file"), b"new" * MIB)
        self.assert_next_one_works(two)

    def test_upgrades(self):
        one, two = self.start()
        with self.command_in_view(one) as job:
            done = corral("upgrade", "--program", tool("mount.corral"), one.root, check=False)
            self.assertIn("this host has a snapshot", done.stdout + done.stderr)
            corral("upgrade", "--program", tool("mount.corral"), two.root)
            cluster.assert_logged('"upgraded"', two)
            overwrite(two.path("file"), b"new" * MIB)
            self.assertEqual(read(f"{self.view}/file"), b"old" * MIB)
        self.assertEqual(job.returncode, 0)
        self.assert_next_one_works(one)

    @unittest.skipUnless(OTHER_TOOLS, "CORRAL_OTHER_TOOLS is not set")
    def test_beside_the_last_release(self):
        one, two = self.start()
        older = self.new_node()
        older.command[0] = os.path.join(OTHER_TOOLS, "mount.corral")
        with self.command_in_view(one) as job:
            done = corral("upgrade", "--program", older.command[0], two.root, check=False)
            self.assertIn("knows no snapshots", done.stdout + done.stderr)
            two.umount()
            older.start()
            wait_until(older.ready, "the older release mounts", 90)
            overwrite(older.path("file"), b"new" * MIB)
            self.assert_unreadable("file")
            self.assert_failed(job, "node-3 is joining with an older release")
        for node in (one, older):
            self.assertIn("knows no snapshots", corral("snapshot", node.root, self.view, check=False).stderr)
        older.umount()
        self.assert_next_one_works(one)


if __name__ == "__main__":
    support.main()
