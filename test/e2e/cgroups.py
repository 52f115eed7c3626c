"""Cgroups (v2) for the stand-ins of containers, and a process that no scan of /proc can follow."""

import contextlib
import os
import pathlib
import signal
import sys
import tempfile

from support import run, wait_until

# Enters a cgroup, and a root directory if one is given. Its worker gets a new PID a thousand times a second. The first
# process stays to reap the workers.
FORKER = (sys.executable, "-S", "-c", """import ctypes, os, signal, sys, time
with open(sys.argv[1] + "/cgroup.procs", "w") as procs:
    procs.write("0")
for root in sys.argv[2:]:
    os.chroot(root)
os.chdir("/")
ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)  # PR_SET_CHILD_SUBREAPER
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
if os.fork():
    print(flush=True)
    signal.pause()
while True:
    time.sleep(0.001)
    if os.fork():
        os._exit(0)
""")


def is_populated(group):
    return "populated 1" in (group / "cgroup.events").read_text()


def make_cgroup(test, parent=None):
    """The test's cleanup kills the members."""
    if not parent:
        hierarchy = run("findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET", check=False).stdout.strip()
        parent = hierarchy + pathlib.Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
        if not hierarchy or not os.access(parent, os.W_OK):
            test.skipTest("this process cannot create a cgroup")
    group = pathlib.Path(tempfile.mkdtemp(prefix="corral-e2e-", dir=parent))

    def is_emptied():
        (group / "cgroup.freeze").write_text("1")
        # A process that is reaped during the listing shows as 0.
        for pid in filter(None, map(int, (group / "cgroup.procs").read_text().split())):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not is_populated(group)
    test.addCleanup(group.rmdir)
    test.addCleanup(wait_until, is_emptied, "the cgroup is empty")
    return group


def entering(group):
    """The prefix of a command that is to run in the cgroup."""
    return "sh", "-ec", f'echo 0 > {group}/cgroup.procs; exec "$@"', "sh"
