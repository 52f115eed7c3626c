#!/usr/bin/env python3
"""Runs late-effects on a volume of its own, with the stalls that suit it, and checks the volume after a remount.

    late_effects.py cluster|single|ext4 [--nodes N] [--stalls LIST] [--failure-timeout TIME] [OPTION OF THE TESTER...]

cluster and single are volumes on an iSCSI LUN of a private tgtd. ext4 is on a loop device, and tests the tester.
CORRAL_TOOLS is the directory of mount.corral. The tester is CORRAL_LATE_EFFECTS, or that of the build directory
CORRAL_BUILD. Exit status 77 where real mounts cannot be tried."""

import argparse
import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "e2e"))

import support  # noqa: E402
from cluster import Node  # noqa: E402
from iscsi import TARGET, Target, free_port  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

CLONE_NEWNET = 0x40000000
LOG_LINES_SHOWN = 10

Stall = tuple[str, str, str]  # its name, and the shell commands that begin and end it


def tester() -> str:
    return os.environ.get("CORRAL_LATE_EFFECTS") or os.path.join(os.environ["CORRAL_BUILD"], "test", "differential",
                                                                 "late-effects")


def make_image(path: str, size_mib: int) -> str:
    with open(path, "wb") as image:
        image.truncate(size_mib << 20)
    return path


def mount_ext4(cleanup: contextlib.ExitStack, root: str, size_mib: int = 1024) -> str:
    os.mkdir(root)
    run("mkfs.ext4", "-q", "-b", "4096", make_image(f"{root}.img", size_mib))
    run("mount", "-o", "loop", f"{root}.img", root)
    cleanup.callback(run, "umount", "-l", root, check=False)
    return root


def pause(name: str, pid: int) -> Stall:
    return name, f"kill -STOP {pid}", f"kill -CONT {pid}"


class Ext4Volume:
    """Its image is stored on another ext4, whose freeze stalls the disk."""

    options = ["--local"]

    def __init__(self, cleanup: contextlib.ExitStack, directory: str) -> None:
        self.below = mount_ext4(cleanup, os.path.join(directory, "below"), 2048)
        self.roots = [mount_ext4(cleanup, os.path.join(self.below, "mnt"))] * 2
        for root in (self.roots[0], self.below):
            cleanup.callback(run, "fsfreeze", "--unfreeze", root, check=False)

    def stalls(self) -> list[Stall]:
        return [(name, shlex.join(["fsfreeze", "--freeze", root]), shlex.join(["fsfreeze", "--unfreeze", root]))
                for name, root in (("disk", self.below), ("freeze", self.roots[0]))]

    def remount(self) -> None:
        run("umount", self.roots[0])
        run("mount", "-o", "loop", f"{self.roots[0]}.img", self.roots[0])

    def check(self) -> None:
        run("umount", self.roots[0])
        run("fsck.ext4", "-fn", f"{self.roots[0]}.img")

    def print_logs(self) -> None:
        pass


class CorralVolume:
    """With no `nodes`, it is a single-node volume."""

    options: list[str] = []

    def __init__(self, cleanup: contextlib.ExitStack, directory: str, nodes: int, failure_timeout: str) -> None:
        # The slow link must slow nobody else's packets.
        support.system_call("unshare", CLONE_NEWNET)
        run("ip", "link", "set", "lo", "up")
        self.image = make_image(os.path.join(directory, "volume.img"), 1024)
        layout = ["-t", "test:late", "-j", str(nodes)] if nodes else ["-p", "lock_nolock"]
        # With few rgrps, a paused node would block nearly every create and unlink of the others.
        run(tool("mkfs.corral"), "-q", "-O", "-r", "32", *layout, self.image)
        if nodes:
            run(tool("corral"), "config", "set", self.image, "failure-timeout", failure_timeout)
        self.target = Target(self.image, "0.0.0.0")
        cleanup.callback(self.target.stop)
        self.nodes = []
        for number in range(nodes or 1):
            # A host opens a LUN only once, so each node has a portal of its own.
            url = (f"iscsi://127.0.0.{number + 1}:{self.target.port}/{TARGET}/1?"
                   f"initiator=iqn.2026-11.corral.test:node-{number}")
            self.nodes.append(Node(directory, number, url, f"addr=127.0.0.1,port={free_port()}" if nodes else "rw"))
            cleanup.callback(self.nodes[-1].remove)
        self.roots = [node.root for node in self.nodes]
        self.mount()

    def mount(self) -> None:
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_until(node.ready, f"{node.name} mounts", 180)

    def umount(self) -> None:
        for node in self.nodes:
            node.umount()

    def stalls(self) -> list[Stall]:
        freeze, thaw = (f"{shlex.join([tool('corral'), verb, self.roots[0]])} >/dev/null"
                        for verb in ("freeze", "thaw"))
        # BusyBox's shell would prefer its own tc, which has no tbf.
        qdisc = f"{shutil.which('tc')} qdisc"
        peers = self.nodes if len(self.nodes) > 1 else []
        # A stall that is named several times is drawn more often.
        return [*[pause("disk", self.target.process.pid)] * 3, ("freeze", freeze, thaw),
                ("link", f"{qdisc} add dev lo root tbf rate 100mbit burst 256k latency 2s",
                 f"{qdisc} del dev lo root"),
                *(pause(node.name, node.pid) for node in peers * 2 if node.process)]

    def remount(self) -> None:
        self.umount()
        self.mount()

    def check(self) -> None:
        self.umount()
        run("fsck.gfs2", "-n", self.image)
        run(tool("fsck.corral"), "-n", self.image)

    def print_logs(self) -> None:
        for node in self.nodes:
            if node.process and (status := node.process.poll()) is not None:
                print(f"{node.name} has exited with status {status}.")
            print(f"The log of {node.name} ends:", *node.said().splitlines()[-LOG_LINES_SHOWN:], sep="\n  ")


def passes(known: argparse.Namespace, arguments: list[str], cleanup: contextlib.ExitStack) -> bool:
    directory = tempfile.mkdtemp(prefix="corral-late-effects-")
    cleanup.callback(shutil.rmtree, directory)
    os.chmod(directory, 0o755)
    mirror = os.path.join(mount_ext4(cleanup, os.path.join(directory, "mirror")), "rounds")
    os.mkdir(mirror)
    volume: Ext4Volume | CorralVolume = (
        Ext4Volume(cleanup, directory) if known.volume == "ext4" else
        CorralVolume(cleanup, directory, known.nodes if known.volume == "cluster" else 0, known.failure_timeout))
    command = [tester(), "--mirror", mirror, *volume.options, *arguments, *volume.roots]
    for stall in volume.stalls():
        if stall[0].startswith(tuple(known.stalls.split(","))):
            command += ["--stall", *stall]
    if subprocess.run(command, check=False).returncode == 0:
        volume.remount()
        if subprocess.run([*command, "--verify"], check=False).returncode == 0:
            volume.check()
            return True
    volume.print_logs()
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("volume", choices=("cluster", "single", "ext4"))
    parser.add_argument("--nodes", type=int, choices=(1, 2, 3), default=2, help="of the cluster (2)")
    parser.add_argument("--stalls", default="disk,freeze,link,node", help="only these of disk,freeze,link,node")
    parser.add_argument("--failure-timeout", default="15s", help="must be much longer than a stall (15s)")
    known, arguments = parser.parse_known_args()
    missing = [f"there is no {name}" for name in ("tgtd", "tc", "mkfs.ext4") if shutil.which(name) is None]
    if reason := support.why_not_here() or ", ".join(missing):
        print(f"SKIPPED: {reason}")
        return support.SKIPPED
    with contextlib.ExitStack() as cleanup:
        passed = passes(known, arguments, cleanup)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
