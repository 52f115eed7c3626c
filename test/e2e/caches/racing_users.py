#!/usr/bin/env python3
"""open(O_CREAT) by an ordinary user meets a file that another user has just created on another node. The result must be
the one that the kernel gives for a file that has existed all along."""

import collections
import contextlib
import dataclasses
import errno
import fcntl
import functools
import json
import os
import signal
import struct
import time
import traceback

import cluster
import support
from support import run, tool

OWNER, OPENER, OWNERS_GROUP, OPENERS_GROUP, THIRD_GROUP = 2001, 2002, 3001, 3002, 3003
CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, CAP_FOWNER = 1, 2, 3
ACL_USER, ACL_GROUP = 2, 8
CLONE_NEWUSER, PR_SET_PDEATHSIG, PR_SET_KEEPCAPS, CAPABILITY_VERSION = 0x10000000, 1, 8, 0x20080522
# So many CREATE requests of each case must have met the other node's file.
RACES = 4
RACE_SECONDS = 120


@dataclasses.dataclass
class Case:
    expected: str | None  # None: it depends on the host's sysctls
    mode: int
    flags: int = os.O_RDWR
    uid: int = OPENER
    groups: tuple[int, ...] = ()
    capability: int | None = None
    own_namespace: bool = False
    acl: tuple[int, int, int] | None = None  # tag, permissions, ID
    directory_mode: int = 0o777


CASES = {
    "others": Case("opened", 0o666, os.O_RDWR | os.O_TRUNC),
    "others may only read": Case("EACCES", 0o644, os.O_RDONLY | os.O_TRUNC),
    "supplementary group": Case("opened", 0o660, groups=(OWNERS_GROUP,)),
    "excluded group": Case("EACCES", 0o606, groups=(OWNERS_GROUP,)),
    "named user": Case("opened", 0o660, acl=(ACL_USER, 6, OPENER)),
    "masked user": Case("EACCES", 0o646, acl=(ACL_USER, 6, OPENER)),
    "named group": Case("opened", 0o660, groups=(OWNERS_GROUP, THIRD_GROUP), acl=(ACL_GROUP, 6, THIRD_GROUP)),
    "capability": Case("opened", 0o600, capability=CAP_DAC_OVERRIDE),
    "capability to read": Case("EACCES", 0o600, capability=CAP_DAC_READ_SEARCH),
    "root without the capability": Case("EACCES", 0o600, uid=0, capability=CAP_FOWNER),
    "capabilities in a user namespace": Case("EACCES", 0o600, own_namespace=True),
    "no atime": Case("EPERM", 0o666, os.O_RDONLY | os.O_NOATIME),
    "sticky": Case(None, 0o666, directory_mode=0o1777),
}


def become(uid, gid, groups=(), capability=None):
    support.system_call("prctl", PR_SET_KEEPCAPS, 1, 0, 0, 0)
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)
    bits = 0 if capability is None else 1 << capability
    support.system_call("capset", struct.pack("Ii", CAPABILITY_VERSION, 0), struct.pack("6I", bits, bits, 0, 0, 0, 0))
    support.system_call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    os.umask(0)


def in_child(work):
    child = os.fork()
    if child != 0:
        return child
    try:
        work()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        os._exit(1)


def try_to_open(path, case):
    """The opener's own files have the mode 0o700."""
    try:
        file = os.open(path, os.O_CREAT | case.flags, 0o700)
    except OSError as error:
        return errno.errorcode[error.errno]
    is_own = os.fstat(file).st_mode & 0o100
    os.close(file)
    if is_own:
        os.unlink(path)
    return "created" if is_own else "opened"


class RacingUsers(cluster.ClusterTest):
    nodes_count = 2
    spare_journals = 1

    def test_cases(self):
        one, two = self.mount_all()
        os.chmod(self.folder, 0o755)
        trial = run("setpriv", "--reuid", str(OPENER), "unshare", "--user", "true", check=False)
        for name, case in CASES.items():
            if trial.returncode == 0 or not case.own_namespace:
                with self.subTest(name):
                    self.race(one, two, name, case)
        self.umount_all()

    def test_shared_lock_file(self):
        """The kernel retries an ESTALE once, so only a second race within one call shows it."""
        self.nodes_count = 3
        self.mount_all()
        os.chmod(self.folder, 0o755)
        os.mkdir(self.nodes[0].path("locks"))
        os.chmod(self.nodes[0].path("locks"), 0o777)

        def take_turns(uid, path):
            become(uid, uid)
            for _ in range(300):
                file = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
                fcntl.flock(file, fcntl.LOCK_EX)
                if os.fstat(file).st_nlink:
                    os.unlink(path)
                os.close(file)
                time.sleep(0.002)

        users = [in_child(functools.partial(take_turns, OWNER + number, node.path("locks", "job")))
                 for number, node in enumerate(self.nodes * 2)]
        self.assertEqual([os.waitpid(user, 0)[1] for user in users], [0] * len(users))
        self.umount_all()

    def race(self, one, two, name, case):
        os.mkdir(one.path(name))
        os.chmod(one.path(name), case.directory_mode)
        if case.acl:
            entries = sorted([(1, 7, 0), case.acl, (4, 0, 0), (16, 7, 0), (32, 7, 0)])
            os.setxattr(one.path(name), "system.posix_acl_default",
                        struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries))

        def create(file_name):
            os.close(os.open(two.path(name, file_name), os.O_CREAT | os.O_EXCL, case.mode))

        def keep_creating():
            become(OWNER, OWNERS_GROUP)
            create("old")
            while not os.path.exists(os.path.join(self.folder, name)):
                with contextlib.suppress(FileExistsError):
                    create("raced")
                    os.unlink(two.path(name, "raced"))

        creator = in_child(keep_creating)
        try:
            support.wait_until(lambda: os.path.exists(one.path(name, "old")), "the other user has begun")
            (by_kernel,) = self.outcomes(one.path(name, "old"), case, 1)
            self.assertEqual(by_kernel, case.expected or by_kernel)
            end = time.monotonic() + RACE_SECONDS
            races = 0
            while races < RACES:
                self.assertLess(time.monotonic(), end, f"only {races} races")
                before = self.creates(one)
                outcomes = self.outcomes(one.path(name, "raced"), case, 20)
                self.assertEqual(set(outcomes) - {"created", by_kernel}, set())
                races += self.creates(one) - before - outcomes["created"]
        finally:
            cluster.write(os.path.join(self.folder, name), b"")
            status = os.waitpid(creator, 0)[1]
        self.assertEqual(status, 0)

    @staticmethod
    def creates(node):
        requests = json.loads(run(tool("corral"), "top", "--once", "--json", node.root).stdout)[0]["requests"]
        return requests.get("CREATE", {}).get("count", 0)

    def outcomes(self, path, case, times):
        reading, writing = os.pipe()

        def report():
            become(case.uid, OPENERS_GROUP, case.groups, case.capability)
            if case.own_namespace:
                support.system_call("unshare", CLONE_NEWUSER)
            for _ in range(times):
                os.write(writing, f"{try_to_open(path, case)} ".encode())
                time.sleep(0.002)  # the other node takes the directory

        opener = in_child(report)
        os.close(writing)
        with open(reading) as results:
            counted = collections.Counter(results.read().split())
        self.assertEqual(os.waitpid(opener, 0)[1], 0)
        return counted


if __name__ == "__main__":
    support.main()
