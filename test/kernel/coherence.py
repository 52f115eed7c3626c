#!/usr/bin/env python3
"""Runs the differential tester in an emulated guest with a stock Debian kernel: three nodes on one image file.
It first checks what else depends on the kernel's version: cached listings, i_nlink, the eviction of inodes, a hung
exec(2), the name tester, zeroed appends and the mixes of e2e/caches/sharing.py.

    coherence.py SECONDS SERIES [-o MOUNT_OPTIONS] [--ext4] [OPTION OF THE TESTER...]
    coherence.py SECONDS SERIES --late-effects VOLUMES [OPTION OF late_effects.py...]

The second form runs only differential/late_effects.py, for SECONDS on each volume of a list such as cluster,single.

SERIES is a list such as 5.10,6.19, or "all" for each one that Debian's archives have. CORRAL_TOOLS is the directory of
mount.corral. The tester is CORRAL_DIFFERENTIAL or CORRAL_LATE_EFFECTS, or that of the build directory CORRAL_BUILD.
Exit status 77 where this cannot be tried."""

import argparse
import contextlib
import json
import os
import random
import shlex
import shutil
import sys
import tempfile

from machines import E2E, LONGEST_COMMAND_SECONDS, PYTHON, Archive, Kernel, Machine, make_root, python_files, run, skip

NODES = ("a", "b", "c")
# A run is cut into several commands, each with time left to report a hang.
SLICE_SECONDS = LONGEST_COMMAND_SECONDS // 2
# An emulated CPU needs longer for the steps of a round.
ROUND_MILLISECONDS = 3000
HANG_SECONDS = 30
EVICTION_FILES = 28000
# That check is slow, and only NOTIFY_PRUNE (6.18) has changed what it tests.
EVICTION_SERIES = ("5.10", "6.1", "6.12", "6.18")
SUITES = ("bullseye", "bookworm", "trixie", "trixie-backports")
LATE_EFFECTS = os.path.join(os.path.dirname(E2E), "differential", "late_effects.py")
LATE_EFFECTS_MODULES = ("configfs", "fuse", "loop", "crc32c_generic", "ext4", "sch_tbf")
LATE_EFFECTS_PROGRAMS = ("fsck.gfs2", "fsck.ext4", "fsfreeze", "mkfs.ext4", "tc", "tgtadm", "tgtd")
# Each slice also makes, remounts and checks its volume.
LATE_EFFECTS_SLICE_SECONDS = LONGEST_COMMAND_SECONDS * 2 // 5
# An emulated CPU needs longer for the calls that follow a signal, and those calls must still meet the stall.
LATE_EFFECTS_OPTIONS = ("--lanes", "8", "--longest-stall", "2000", "--failure-timeout", "30s")
# The images are stored in the guest's memory.
LATE_EFFECTS_MEMORY_MIB = 3072


def programs(name="differential"):
    tester = (os.environ.get(f"CORRAL_{name.upper().replace('-', '_')}")
              or os.path.join(os.environ["CORRAL_BUILD"], "test", "differential", name))
    names = ("mount.corral", "mkfs.corral", "fsck.corral", "corral")
    return [tester, *(os.path.join(os.environ["CORRAL_TOOLS"], name) for name in names)]


def renice_khugepaged(guest: Machine) -> None:
    """khugepaged runs at nice 19, and holds a process's mmap_lock while it copies a huge page (collapse_huge_page() in
    mm/khugepaged.c). An emulated copy needs many time slices, so a busy guest could stop any process for over 30 s."""
    guest.run("for thread in $(pidof khugepaged); do renice 0 -p $thread; done")


def run_tester(guest, seconds, seed, arguments):
    for number, begun in enumerate(range(0, seconds, SLICE_SECONDS)):
        print(guest.run(f"differential --seed {seed + number} --seconds {min(SLICE_SECONDS, seconds - begun)} "
                        f"--round-time {ROUND_MILLISECONDS} --hang {HANG_SECONDS} {shlex.join(arguments)}"), flush=True)


def mount_nodes(guest, options):
    guest.run("truncate -s 256M image && mkfs.corral -q -t test:coherence -j 3 -J 8 image")
    # The tester starves processes on purpose, and no node is meant to be fenced for that.
    guest.run("corral config set image failure-timeout 60s")
    for port, node in enumerate(NODES, 7001):
        own = ",".join([f"node={node}", "addr=127.0.0.1", f"port={port}", *options])
        guest.run(f"mkdir /{node} && mount.corral -o {own} /tmp/image /{node}")
    return [f"/{node}" for node in NODES]


def check_listing(guest: Machine) -> None:
    """The kernel's cached listing follows another node's change, even if the mtime stays the same."""
    guest.run("mkdir /a/listed && touch /a/listed/first")
    for names in (["first"], ["first", "second"]):
        guest.run(f"touch /b/listed/{names[-1]} && touch -d 2020-01-01 /b/listed")
        # A directory that has just changed is not cached.
        listed = guest.run("for round in 1 2 3; do ls /a/listed | cat; sleep 1; done").split()
        if listed != names * 3:
            raise RuntimeError(f"three listings show {listed}, and the directory has {names}")


def check_link_count(guest: Machine) -> None:
    """The kernel's own i_nlink counts a name that another node has made. BusyBox's stat cannot show that."""
    guest.run("mkdir /a/removed /a/kept")
    for number in range(5):
        # rm would fetch the new count with its lstat.
        count = guest.run(f"(exec 3>/a/removed/{number} && ln /b/removed/{number} /b/kept && "
                          f"unlink /a/removed/{number} && /usr/bin/stat --cached=always -L -c %h /proc/self/fd/3)")
        if count != "1":
            raise RuntimeError(f"i_nlink is {count}, and the file has one name")


def check_eviction(guest: Machine) -> None:
    """The kernel gives up inodes that exceed cache=, also if it lacks NOTIFY_PRUNE."""
    guest.run("truncate -s 192M small && mkfs.corral -q -b 1024 -t test:memory -j 1 -J 8 small && mkdir /small && "
              "corral config set small failure-timeout 60s && "
              "mount.corral -o node=small,addr=127.0.0.1,port=7010,cache=16M /tmp/small /small")
    for number in range(EVICTION_FILES // 4000):
        guest.run(f"mkdir /small/{number} && (cd /small/{number} && for name in $(seq 4000); do : >$name; done)")
    kept = int(guest.run("corral top -b /small | sed -n 's/.*; \\([0-9]*\\) inodes in memory.*/\\1/p'"))
    print(f"{kept} of {EVICTION_FILES} inodes are in memory", flush=True)
    if kept > EVICTION_FILES // 2:
        raise RuntimeError("the kernel has not evicted the inodes")
    guest.run("umount /small && rm small")


def check_hung_exec(guest: Machine) -> None:
    """A process whose exec(2) closes a file of a hung mount stops neither another mount nor a service's guard."""
    for port, name in enumerate(("hung", "served"), 7020):
        guest.run(f"truncate -s 64M {name} && mkfs.corral -q -t test:{name} -j 1 -J 8 {name} && mkdir /{name} && "
                  f"corral config set {name} failure-timeout 120s && "
                  f"mount.corral -o services,node={name},addr=127.0.0.1,port={port} /tmp/{name} /{name}")
    hung = json.loads(guest.run("corral status --local --json /hung | cat"))["mount"]["pid"]
    guest.run("corral service add -m /served app -c 'sleep 600' && mkdir -p /served/leased/inner")
    # The shell has its script open with O_CLOEXEC. It must not fork, because the child would close that file first.
    guest.run("mkfifo go && echo 'read x <go; test -d /served/leased; exec /bin/corral --version' >/hung/script")
    guest.run("sh /hung/script >version", background=True)
    guest.run(f"(kill -STOP {hung}; sleep 1) >go")
    guest.run("sleep 5; corral service stop -m /served app --timeout 30")
    if guest.run("cat version"):
        raise RuntimeError("exec(2) has not waited for the hung mount")
    guest.run(f"kill -CONT {hung} && wait && umount /hung /served && rm hung served go")


def run_e2e_scripts(guest: Machine) -> None:
    environment = "CORRAL_TOOLS=/bin CORRAL_E2E_FAILURE_TIMEOUT=60 CORRAL_SEEDS=1 CORRAL_SHARING_SECONDS=3"
    for tests in ("sharing.Sharing", "name_tester", "zeroed_appends"):
        # unittest prints failures at its end. A run that continues after one may be killed before it gets there.
        said = guest.run(f"{environment} PYTHONPATH={shlex.quote(f'{E2E}:{E2E}/caches')} {PYTHON} "
                         f"-X faulthandler -m unittest --failfast {tests} </dev/null")
        print(f"{tests}: {said.splitlines()[-3]}", flush=True)


def check_no_deadlock(guest: Machine, roots: list[str]) -> None:
    for root in roots:
        if "deadlock" in (events := guest.run(f"corral events {root}")):
            raise RuntimeError(events)


def describe_nodes(guest: Machine, roots: list[str]) -> str:
    questions = [f"corral {command} {root}" for root in roots for command in ("status", "events", "locks")]
    return str(guest.run("; ".join([*questions, "cat /proc/net/tcp /proc/net/tcp6", "dmesg | tail -n 20"])))


def kernels_by_series() -> dict[str, tuple[str, str]]:
    """The suite and the package of each."""
    found = {}
    for suite in SUITES:
        with tempfile.TemporaryDirectory() as directory:
            images = Archive(suite, directory).kernel_images()
        found.update({series: (suite, image) for series, image in images.items()})
    return found


def test_kernel(series: str, kernel: Kernel, known: argparse.Namespace, arguments: list[str]) -> None:
    modules = ("virtio_pci", "virtio_blk", "crc32c_generic", "ext4") if known.ext4 else ("fuse", "loop")
    initramfs = make_root(kernel, ("configfs", *modules) if kernel.has_modules else (),
                          [*programs(), shutil.which("fsck.gfs2"), shutil.which("findmnt")],
                          files=["/usr/bin/stat", *python_files()])
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, os.path.dirname(initramfs))
        disks = [os.path.join(os.path.dirname(initramfs), "ext4")] if known.ext4 else []
        for disk in disks:
            run("mkfs.ext4", "-q", "-b", "4096", disk, "256M")
        guest = Machine(kernel, initramfs, disks=disks)
        cleanup.callback(guest.stop)
        print(f"Linux {guest.run('uname -r')}", flush=True)
        renice_khugepaged(guest)
        if known.ext4:
            guest.run("mount -t ext4 /dev/vda /mnt")
            run_tester(guest, known.seconds, known.seed, [*arguments, "--local", *["/mnt"] * len(NODES)])
            return
        print(guest.run("truncate -s 1M empty; corral doctor empty | grep ^[a-z]*.*coherence"), flush=True)
        check_hung_exec(guest)
        run_e2e_scripts(guest)
        if series in EVICTION_SERIES:
            check_eviction(guest)
        roots = mount_nodes(guest, known.options)
        check_listing(guest)
        check_link_count(guest)
        try:
            run_tester(guest, known.seconds, known.seed, [*arguments, *roots])
        except RuntimeError as error:
            raise RuntimeError(f"{error}\n{describe_nodes(guest, roots)}") from error
        check_no_deadlock(guest, roots)
        guest.run(f"umount {' '.join(roots)} && while pidof mount.corral; do sleep 1; done && fsck.corral -n image")


def test_late_effects(kernel: Kernel, known: argparse.Namespace, arguments: list[str]) -> None:
    if missing := [name for name in LATE_EFFECTS_PROGRAMS if shutil.which(name) is None]:
        skip(f"there is no {', '.join(missing)}")
    tester, *tools = programs("late-effects")
    initramfs = make_root(kernel, LATE_EFFECTS_MODULES, [tester, *tools, *map(shutil.which, LATE_EFFECTS_PROGRAMS)],
                          files=[LATE_EFFECTS, "/etc/mke2fs.conf", *python_files()])
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, os.path.dirname(initramfs))
        guest = Machine(kernel, initramfs, memory_mib=LATE_EFFECTS_MEMORY_MIB)
        cleanup.callback(guest.stop)
        print(f"Linux {guest.run('uname -r')}", flush=True)
        renice_khugepaged(guest)
        guest.run(f"chmod 755 / /tmp && export CORRAL_TOOLS=/bin CORRAL_LATE_EFFECTS=/bin/{os.path.basename(tester)}")
        for number, begun in enumerate(range(0, known.seconds, LATE_EFFECTS_SLICE_SECONDS)):
            seconds = min(LATE_EFFECTS_SLICE_SECONDS, known.seconds - begun)
            for volume in known.late_effects.split(","):
                command = shlex.join([PYTHON, LATE_EFFECTS, volume, "--seed", str(known.seed + number),
                                      "--seconds", str(seconds), *LATE_EFFECTS_OPTIONS, *arguments])
                print(f"{volume}: {guest.run(f'{command} </dev/null')}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("seconds", type=int)
    parser.add_argument("series")
    parser.add_argument("-o", dest="options", action="append", default=[], help="more options for each mount")
    parser.add_argument("--ext4", action="store_true", help="test the tester: use this kernel's ext4, not Corral")
    parser.add_argument("--late-effects", metavar="VOLUMES", help="some of cluster,single,ext4")
    parser.add_argument("--seed", type=lambda text: int(text, 0),
                        default=os.environ.get("CORRAL_RUN_SEED", str(random.getrandbits(32))))
    known, arguments = parser.parse_known_args()
    available = kernels_by_series()
    every = sorted(available, key=lambda series: [int(number) for number in series.split(".")])
    wanted = every if known.series == "all" else known.series.split(",")
    if missing := set(wanted) - set(every):
        parser.error(f"Debian's archives have no Linux {', '.join(missing)}; they have {', '.join(every)}")
    failed = []
    for series in wanted:
        try:
            kernel = Kernel(*available[series])
            if known.late_effects:
                test_late_effects(kernel, known, arguments)
            else:
                test_kernel(series, kernel, known, arguments)
        except RuntimeError as error:
            print(f"FAILED on Linux {series}: {error}", flush=True)
            failed.append(series)
    sys.exit(f"failed on Linux {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
