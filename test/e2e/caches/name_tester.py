#!/usr/bin/env python3
"""A differential tester for names. Seeded random calls go through any of three nodes, one after the other, and each
must give the result that it gives on the local filesystem. Some directories carry mounts, and sleeping processes have
looked at others. In rounds with an even seed, several users make the calls. CORRAL_SEED and CORRAL_SEEDS choose
the rounds."""

import contextlib
import errno
import os
import random
import subprocess
import sys
from collections.abc import Callable, Iterator

import cluster
import support
from cluster import read, write
from support import run

FIRST_SEED = int(os.environ.get("CORRAL_SEED", "1"), 0)
SEEDS = int(os.environ.get("CORRAL_SEEDS", "6"))
CALLS = 250
# UID, GID and supplementary groups.
USERS: list[tuple[int, int, list[int]]] = [
    (0, 0, []), (2001, 3001, []), (2002, 3002, [3001]), (2003, 3001, [3002])]
UMASKS = (0, 0, 0, 0o002, 0o007, 0o022)
SLEEPER = "import os, sys; os.path.exists(sys.argv[1]); print(flush=True); sys.stdin.read()"


def describe(path: str) -> object:
    """The two filesystems count sizes, and the links of a directory, differently."""
    found = os.stat(path)
    contents = sorted(os.listdir(path)) if os.path.isdir(path) else (found.st_nlink, read(path))
    return found.st_uid, found.st_gid, found.st_mode, contents


def rename(old: str, new: str) -> None:
    """docs/reference/races.md: within rename(2) the kernel cannot follow a directory that another node has moved."""
    try:
        os.rename(old, new)
    except OSError as error:
        if error.errno != errno.ESTALE or not any([os.path.isdir(old), os.path.isdir(new)]):
            raise
        os.rename(old, new)


@contextlib.contextmanager
def as_user(uid: int, gid: int, groups: list[int], umask: int) -> Iterator[None]:
    own_gid, own_groups, own_umask = os.getegid(), os.getgroups(), os.umask(umask)
    os.setgroups(groups)
    os.setegid(gid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(own_gid)
        os.setgroups(own_groups)
        os.umask(own_umask)


def outcome(call: Callable[..., object], root: str, *names: str) -> object:
    try:
        return call(*(os.path.join(root, name) for name in names))
    except OSError as error:
        return errno.errorcode[error.errno]


def whole_tree(root: str) -> dict[str, object]:
    return {os.path.relpath(os.path.join(directory, name), root): describe(os.path.join(directory, name))
            for directory, directories, files in os.walk(root) for name in directories + files}


class Names(cluster.ClusterTest):
    def test_rounds(self) -> None:
        self.mount_all()
        os.chmod(self.folder, 0o755)
        for seed in range(FIRST_SEED, FIRST_SEED + SEEDS):
            with contextlib.ExitStack() as self.held:
                self.play(seed)
        self.umount_all()

    def cover(self, root: str, name: str) -> str:
        """Returns a file in a new mount. It lies beside the names that the calls change."""
        point = os.path.join(root, name)
        os.mkdir(point)
        run("mount", "-t", "tmpfs", "tmpfs", point)
        self.held.callback(run, "umount", point, check=False)
        write(os.path.join(point, "file"), b"mounted")
        return os.path.join(point, "file")

    def play(self, seed: int) -> None:
        chance = random.Random(seed)
        reference = os.path.join(self.folder, f"reference-{seed}")
        roots = [node.path(str(seed)) for node in self.nodes]
        os.mkdir(reference)
        os.mkdir(roots[0])
        users = random.Random(f"users {seed}")
        top_mode = users.choice((0o777, 0o1777, 0o2777))
        for top in (reference, roots[0]):
            os.chmod(top, top_mode)
        mounted: list[str] = []

        def any_name() -> str:
            return "/".join(chance.choices("abc", k=chance.choice((1, 1, 2, 2, 3))))

        def create(path: str) -> None:
            write(path, str(step).encode())

        calls: list[tuple[Callable[..., object], int]] = [
            (create, 1), (os.unlink, 1), (os.rmdir, 1), (os.link, 2),
            (os.mkdir, 1), (rename, 2), (describe, 1)]
        root = roots[0]
        for step in range(CALLS):
            # A node gets leases only while the others leave its directories alone.
            root = chance.choice(roots) if chance.random() < 0.3 else root
            call, count = chance.choices(calls, weights=(1, 1, 1, 1, 2, 2, 6))[0]
            names = [any_name() for _ in range(count)]
            user = users.choice(USERS) if seed % 2 == 0 else USERS[0]
            where = f"seed {seed}, step {step}: {call.__name__} {names} in {root} by {user}"
            with as_user(*user, users.choice(UMASKS)):
                self.assertEqual(outcome(call, root, *names), outcome(call, reference, *names), where)
            if step % 80 == 20:
                mounted.append(self.cover(root, f"mount-{step}"))
                sleeper = self.held.enter_context(subprocess.Popen(
                    [sys.executable, "-c", SLEEPER, os.path.join(root, any_name())], stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE))
                assert sleeper.stdout and sleeper.stdout.readline()
            self.assertEqual([path for path in mounted if not os.path.exists(path)], [], where)
        for root in roots:
            found = {name: what for name, what in whole_tree(root).items() if not name.startswith("mount-")}
            self.assertEqual(found, whole_tree(reference), f"seed {seed}, {root}")


if __name__ == "__main__":
    support.main()
