#!/usr/bin/env python3
"""The dentries that the kernel caches on a cluster mount (fs/fuse/cache/dentry_leases.h)."""

import collections
import contextlib
import fcntl
import json
import os
import random
import signal
import subprocess
import sys
import time

import cluster
import support
from cluster import read, together, write

NAMES = ("a/x", "a/y", "b/x", "b/z")
STAT, OPEN_PATH = "os.stat(sys.argv[1])", "os.open(sys.argv[1], os.O_PATH)"
COMPUTE, EXIT = "while True: pass", "os._exit(0)"


def requests(node):
    return collections.Counter(json.loads(os.getxattr(node.root, "corral.statistics"))["requests"])


def lookups(node):
    return requests(node)["LOOKUP"]


def lease(node, *names):
    """Uses the path until the kernel needs no LOOKUP for it."""
    for _ in range(12):
        os.stat(node.path(*names))
    before = lookups(node)
    os.stat(node.path(*names))
    assert lookups(node) == before, f"{names} has no lease"


@contextlib.contextmanager
def last_user(maker, node, name, use, then):
    """A process whose last request is the LOOKUP that gives a new file its lease."""
    write(maker.path(name), b"old")
    for _ in range(2):
        os.stat(node.path(name))
    program = f"import os, sys; {use}; print(flush=True)\n{then}"
    with subprocess.Popen([sys.executable, "-c", program, node.path(name)], stdout=subprocess.PIPE) as user:
        try:
            assert user.stdout and user.stdout.readline()
            yield
        finally:
            user.kill()


def as_user(uid, call, *arguments):
    os.seteuid(uid)
    try:
        call(*arguments)
    finally:
        os.seteuid(0)


def seen(node, directory):
    return {name: read(node.path(directory, name)) for name in NAMES if os.path.exists(node.path(directory, name))}


class Names(cluster.ClusterTest):
    nodes_count = 2

    def test_names(self):
        self.mount_all()
        for story in (self.remembered, self.never_old, self.changed_beside_a_creator, self.directories_never_old,
                      self.unleased, self.sleeper, self.mount_stays, self.racing_creators, self.new_owner,
                      self.new_acl, self.true_dentries_stay, self.beside_the_lock, self.many_at_once,
                      self.paused_changer):
            with self.subTest(story.__name__):
                story(*self.nodes)
        self.umount_all()

    def remembered(self, one, two):
        """Changes of other names cost no LOOKUP, and a stat mostly sends no request at all."""
        os.makedirs(one.path("deep", "below"))
        write(one.path("deep", "below", "file"), b"")
        os.symlink("file", one.path("deep", "below", "link"))
        lease(two, "deep", "below", "link")
        write(one.path("beside"), b"")
        before, begun = requests(two), time.monotonic()
        for _ in range(2000):
            os.stat(two.path("deep", "below", "link"))
        sent = requests(two) - before
        self.assertEqual(sent["LOOKUP"], 0)
        # Each of the three directories is asked for again after a heartbeat, or at each use while that is late.
        self.assertLess(sent.total(), 3000, f"{sent} in {time.monotonic() - begun} s")

    def never_old(self, one, two):
        for number in range(60):
            chance, directory, files = random.Random(number), f"round-{number}", {}
            for below in "ab":
                os.makedirs(two.path(directory, below))
            for step, node in enumerate((two, two, two, two, one, one)):
                name, other = chance.sample(NAMES, 2)
                if name not in files:
                    files[name] = str(step).encode()
                    write(node.path(directory, name), files[name])
                elif chance.random() < 0.7:
                    files[other] = files.pop(name)
                    os.rename(node.path(directory, name), node.path(directory, other))
                else:
                    del files[name]
                    os.unlink(node.path(directory, name))
                for _ in range(chance.choice((1, 6))):
                    self.assertEqual(seen(two, directory), files, f"round {number}, step {step}")

    def changed_beside_a_creator(self, one, two):
        """The process that creates files holds the directory's lock nearly all the time."""
        os.mkdir(two.path("busy"))
        done: list[bool] = []

        def work(node):
            while node is two and not done:
                write(two.path("busy", "own"), b"")
                os.unlink(two.path("busy", "own"))
            if node is one:
                with contextlib.ExitStack() as stack:
                    stack.callback(done.append, True)
                    for name in map(str, range(5)):
                        self.assertFalse(os.path.exists(two.path("busy", name)))
                        write(one.path("busy", name), b"")
                        self.assertTrue(os.path.exists(two.path("busy", name)))

        together(work, (two, one))

    def directories_never_old(self, one, two):
        for number in range(20):
            old, new = f"moved-{number}/old", f"moved-{number}/new"
            os.makedirs(two.path(old))
            lease(two, old)
            moved = os.stat(two.path(old)).st_ino
            os.rename(one.path(old), one.path(new))
            if number % 2:
                os.mkdir(one.path(old))
                self.assertNotEqual(os.stat(two.path(old)).st_ino, moved)
            else:
                self.assertFalse(os.path.exists(two.path(old)))
            self.assertEqual(os.stat(two.path(new)).st_ino, moved)

    def unleased(self, _, two):
        """No glock protects an absent name, so the kernel asks each time."""
        before = lookups(two)
        for _ in range(20):
            self.assertFalse(os.path.exists(two.path("absent")))
        self.assertEqual(lookups(two) - before, 20)

    def sleeper(self, one, two):
        """A process that sends no further request must not keep its lease from ending."""
        os.makedirs(two.path("slept", "flag"))
        program = "import os, sys; os.stat(sys.argv[1]); print(flush=True); sys.stdin.read()"
        with subprocess.Popen([sys.executable, "-c", program, two.path("slept", "flag")], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as sleeper:
            assert sleeper.stdout and sleeper.stdout.readline()
            end = time.monotonic() + 1

            def work(role):
                if role == "remover":
                    time.sleep(0.3)
                    os.rename(one.path("slept", "flag"), one.path("slept", "gone"))
                while role != "remover" and time.monotonic() < end:
                    write(two.path("slept", role), b"")
                    os.unlink(two.path("slept", role))
                    os.listdir(two.path("slept"))

            together(work, ("first", "second", "third", "remover"))
        self.assertEqual(os.listdir(two.path("slept")), ["gone"])

    def mount_stays(self, one, two):
        """The name was absent a moment ago, and the other node changes its directory twice."""
        os.mkdir(one.path("mounts"))
        point = one.path("mounts", "point")
        self.assertFalse(os.path.exists(point))
        write(two.path("mounts", "first"), b"")
        os.mkdir(point)
        support.run("mount", "-t", "tmpfs", "tmpfs", point)
        write(os.path.join(point, "file"), b"kept")
        write(two.path("mounts", "second"), b"")
        self.assertEqual(read(os.path.join(point, "file")), b"kept")
        support.run("umount", point)

    def racing_creators(self, one, two):
        """open(O_CREAT | O_TRUNC) may meet a file that the other node has just made, filled or removed."""
        os.mkdir(one.path("race"))

        def work(node):
            for _ in range(400):
                with open(node.path("race", "lock"), "wb", buffering=0) as file:
                    fcntl.flock(file, fcntl.LOCK_EX)
                    if os.fstat(file.fileno()).st_nlink:
                        self.assertEqual(os.fstat(file.fileno()).st_size, 0)
                        file.write(b"holder")
                        os.unlink(node.path("race", "lock"))

        together(work, (one, two))

    def new_owner(self, one, two):
        """For these calls the kernel compares the owner without asking for it."""
        os.mkdir(one.path("sticky"))
        os.chmod(one.path("sticky"), 0o1777)
        write(one.path("sticky", "file"), b"")
        os.chown(one.path("sticky", "file"), 2001, 0)
        lease(two, "sticky", "file")
        os.chown(one.path("sticky", "file"), 2002, 0)
        with contextlib.chdir(two.path("sticky")):
            self.assertRaises(PermissionError, as_user, 2001, os.chmod, "file", 0o666)
            lease(two, "sticky", "file")
            os.chown(one.path("sticky", "file"), 2001, 0)
            as_user(2001, os.unlink, "file")

    def new_acl(self, one, two):
        """The kernel caches an ACL even while the file's attributes are invalid."""
        write(one.path("shared"), b"")
        lease(two, "shared")
        with open(two.path("shared")) as file:
            for uid in (2001, 2002, 2003):
                support.run("setfacl", "-m", f"u:{uid}:r", one.path("shared"))
                self.assertIn(uid.to_bytes(4, "little"), os.getxattr(file.fileno(), "system.posix_acl_access"))

    def true_dentries_stay(self, one, two):
        """A lease ends with the file's glock, also if the thread that got it has been computing since."""
        with contextlib.ExitStack() as stack:
            write(one.path("bound"), b"old")
            stack.enter_context(last_user(one, two, "computing", OPEN_PATH, COMPUTE))
            for name in ("bound", "computing"):
                lease(two, name)
                file = stack.enter_context(open(two.path(name), "rb", buffering=0))
                os.chown(one.path(name), 2001, 0)
                self.assertEqual(os.stat(two.path(name)).st_uid, 2001)
                self.assertEqual(os.readlink(f"/proc/self/fd/{file.fileno()}"), two.path(name))
                os.unlink(one.path(name))
                self.assertFalse(os.path.exists(two.path(name)))

    def beside_the_lock(self, one, two):
        """The creators hold the directory's lock at the gate, and the replaced file stays open, so no FORGET helps."""
        os.mkdir(one.path("held"))
        names = [str(number) for number in range(10)]
        with contextlib.ExitStack() as stack:
            for name in names:
                write(one.path("held", name), b"old")
                lease(two, "held", name)
                stack.enter_context(open(two.path("held", name)))
            done: list[bool] = []

            def work(role):
                while role != "replacer" and not done:
                    write(two.path("held", role), b"")
                    os.unlink(two.path("held", role))
                with contextlib.ExitStack() as ending:
                    ending.callback(done.append, True)
                    for name in names if role == "replacer" else ():
                        write(one.path("held", "new"), b"newer")
                        os.rename(one.path("held", "new"), one.path("held", name))
                        self.assertEqual(os.stat(two.path("held", name)).st_size, 5)

            together(work, ("first", "second", "replacer"))

    def many_at_once(self, one, two):
        """The first call after the other node's `chmod *` does not walk each name."""
        os.mkdir(one.path("many"))
        names = [str(number) for number in range(1000)]
        for name in names:
            write(two.path("many", name), b"")
        for name in names * 4:
            os.stat(two.path("many", name))
        for name in names:
            os.chown(one.path("many", name), 2001, 0)
        before = requests(two)
        self.assertEqual(os.stat(two.path("many", "0")).st_uid, 2001)
        can_expire = tuple(map(int, os.uname().release.split(".")[:2])) >= (6, 5)
        self.assertLess((requests(two) - before)["LOOKUP"], 300 if can_expire else 600)
        for name in names:
            with contextlib.chdir(two.path("many")):
                as_user(2001, os.chmod, name, 0o600)

    def paused_changer(self, one, two):
        """A lease ends without the node that has taken the glock, so other names do not wait for that node."""
        os.mkdir(one.path("paused"))
        write(two.path("paused", "other"), b"")
        for number, (use, then) in enumerate(((STAT, COMPUTE), (OPEN_PATH, EXIT))):
            with last_user(one, two, f"paused/{number}", use, then):
                lease(two, "paused", "other")
                os.chmod(one.path("paused", str(number)), 0o600)
                one.send_signal(signal.SIGSTOP)
                try:
                    one.wait_until_stopped()
                    os.stat(two.path("paused", "other"))
                finally:
                    one.send_signal(signal.SIGCONT)
                self.assertEqual(os.stat(one.path("paused", str(number))).st_mode & 0o777, 0o600)
        self.assertNotIn("fenced", two.said())

    def replace_beside(self, event):
        """The second node has leases when the event happens to it. The first one changes the names meanwhile."""
        one, two = self.mount_all()
        os.mkdir(one.path("d"))
        for name in ("replaced", "removed", "kept"):
            write(one.path("d", name), b"old", sync=True)
            lease(two, "d", name)
        with event(two):
            write(one.path("d", "new"), b"newer")
            os.rename(one.path("d", "new"), one.path("d", "replaced"))
            os.unlink(one.path("d", "removed"))
        support.wait_until(lambda: os.path.exists(two.path("d", "kept")), "the node serves", 90)
        self.assertEqual(os.stat(two.path("d", "replaced")).st_size, 5)
        self.assertFalse(os.path.exists(two.path("d", "removed")))
        self.umount_all()

    def test_upgrade(self):
        @contextlib.contextmanager
        def upgrade(node):
            support.run(support.tool("corral"), "upgrade", node.root)
            yield
        self.replace_beside(upgrade)

    def test_crash(self):
        @contextlib.contextmanager
        def crash(node):
            node.send_signal(signal.SIGKILL)
            yield
        self.replace_beside(crash)

    def test_stopped_process(self):
        """By the time of the fence, the kernel answers no stat by itself."""
        @contextlib.contextmanager
        def stop(node):
            directory = os.open(node.path("d"), os.O_PATH)
            os.stat("removed", dir_fd=directory)
            node.send_signal(signal.SIGSTOP)
            try:
                yield
                program = f"import os; print(flush=True); os.stat('removed', dir_fd={directory})"
                with subprocess.Popen([sys.executable, "-c", program], pass_fds=[directory], stdout=subprocess.PIPE,
                                      stderr=subprocess.DEVNULL) as asker:
                    assert asker.stdout and asker.stdout.readline()
                    time.sleep(0.5)
                    node.send_signal(signal.SIGCONT)
                self.assertNotEqual(asker.returncode, 0)
            finally:
                node.send_signal(signal.SIGCONT)
                os.close(directory)
        self.replace_beside(stop)


if __name__ == "__main__":
    support.main()
