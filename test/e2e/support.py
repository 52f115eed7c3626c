"""Real mounts for tests: a volume in an image file, mounted with mount.corral, checked with fsck.gfs2 after each test.

The environment names the programs: CORRAL_TOOLS is the folder of mount.corral and mkfs.corral. CORRAL_E2E_BLOCK_SIZE
chooses the volumes' block size (default 4096).
"""

import contextlib
import ctypes
import errno
import fcntl
import hashlib
import json
import lzma
import mmap
import os
import platform
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Sequence

TOOLS = os.environ.get("CORRAL_TOOLS", "")
BLOCK_SIZE = int(os.environ.get("CORRAL_E2E_BLOCK_SIZE", "4096"))
SKIPPED = 77
PR_SET_CHILD_SUBREAPER = 36
# Only test/search draws seeds.
SEED = int(os.environ.get("CORRAL_SEED") or os.environ.get("CORRAL_RUN_SEED") or "1", 0)

LIBC = ctypes.CDLL(None, use_errno=True)


def system_call(name, *arguments):
    """A C library function that returns -1 and sets errno."""
    ctypes.set_errno(0)
    result = getattr(LIBC, name)(*arguments)
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result


def collect_events(io_getevents: int, context: ctypes.c_ulong, count: int, events: ctypes.Array) -> None:
    """Fills `events`. A signal for another thread can end io_getevents(2) early, and the kernel does not restart it."""
    done = 0
    while done < count:
        try:
            done += system_call("syscall", io_getevents, context, count - done, count - done,
                                ctypes.byref(events, 32 * done), None)
        except InterruptedError:
            continue


def run_aio(descriptor: int, writes: bool, transfers: Sequence[tuple[mmap.mmap | bytearray, int]],
            meanwhile: Callable[[], object] = lambda: None) -> list[int]:
    """Has all these buffers in flight at their offsets, as far as the kernel lets it. Returns the results."""
    numbers = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
    io_setup, io_destroy, io_getevents, io_submit = numbers[platform.machine()]
    count = len(transfers)
    iocbs = [ctypes.create_string_buffer(struct.pack("16xHhIQQq16x", writes, 0, descriptor,
                                                     ctypes.addressof(ctypes.c_char.from_buffer(buffer)), len(buffer),
                                                     offset)) for buffer, offset in transfers]
    context, events = ctypes.c_ulong(), ctypes.create_string_buffer(32 * count)
    system_call("syscall", io_setup, count, ctypes.byref(context))
    system_call("syscall", io_submit, context, count, (ctypes.c_void_p * count)(*map(ctypes.addressof, iocbs)))
    meanwhile()
    collect_events(io_getevents, context, count, events)
    system_call("syscall", io_destroy, context)
    return [result for result, in struct.iter_unpack("16xq8x", events.raw)]


def kernel_version():
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))


def tool(name):
    """The path of one of the programs."""
    return os.path.join(TOOLS, name)


def install_helpers(test: unittest.TestCase) -> None:
    """Lets mount(8) and umount(8) find the package's helpers, until the end of the test."""
    directory = test.enterContext(tempfile.TemporaryDirectory())
    package = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../tools/package")
    for name, program in {"mount.corral": tool("mount.corral"), "mount.fuseblk.corral": tool("mount.corral"),
                          "corral": tool("corral"), "umount.corral": f"{package}/umount.corral"}.items():
        os.symlink(program, os.path.join(directory, name))
    run("mount", "-t", "overlay", "-o", f"lowerdir={directory}:/sbin", "overlay", "/sbin")
    test.addCleanup(run, "umount", "-l", "/sbin")


def in_own_mounts(*command, keep=None):
    """The command, run in a mount namespace of its own with none of the tests' mounts but the one on `keep`."""
    program = os.path.join(os.path.dirname(os.path.abspath(__file__)), "own_mounts.py")
    return ["python3", program, *(["--keep", keep] if keep else []), *command]


def shut_down(descriptor: int, how: int) -> None:
    """Withdraws a mount with XFS_IOC_GOINGDOWN. `how` is 0 to write everything first, 1 the log, and 2 nothing."""
    fcntl.ioctl(descriptor, 0x8004587D, struct.pack("I", how))


def why_not_here():
    """The reason why real mounts cannot be tried on this machine, or None."""
    if os.geteuid() != 0:
        return "real mounts need root"
    if not os.path.exists("/dev/fuse"):
        return "there is no /dev/fuse"
    if not os.path.exists("/dev/loop-control"):
        return "there is no /dev/loop-control"
    if shutil.which("fsck.gfs2") is None:
        return "there is no fsck.gfs2 to check the volumes"
    if not os.access(tool("mount.corral"), os.X_OK):
        return "CORRAL_TOOLS does not name the folder of mount.corral"
    return None


def run(*command, check=True, timeout=120, **how):
    """Runs a program; its output is kept, and shown if it fails."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, timeout=timeout, **how)
    if check and done.returncode != 0:
        raise AssertionError(f"{' '.join(command)}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done


def wait_until(condition, what, seconds=30):
    """For what other processes do: looks again and again, for there is no event to wait for."""
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            raise AssertionError(f"waited {seconds} s in vain: {what}")
        time.sleep(0.02)


def children_of(process: int) -> dict[int, str]:
    """The names of the main thread's children, oldest first."""
    names = {}
    with contextlib.suppress(OSError), open(f"/proc/{process}/task/{process}/children") as children:
        for child in children.read().split():
            with contextlib.suppress(OSError), open(f"/proc/{child}/comm") as name:
                names[int(child)] = name.read().strip()
    return names


def mount_process_of(started: int) -> int:
    """The mount process of `mount.corral -f`: the supervisor's latest child, or without a supervisor that process."""
    with contextlib.suppress(OSError), open(f"/proc/{started}/comm") as name:
        if name.read() == "corral-restart\n":
            servers = [child for child, called in children_of(started).items() if called == "mount.corral"]
            return servers[-1] if servers else started
    return started


def kill_node(server: int) -> None:
    """Kills a mount process and its supervisor, which is stopped first so that it starts no successor."""
    with open(f"/proc/{server}/stat") as stat:
        supervisor = int(stat.read().rpartition(")")[2].split()[1])
    with open(f"/proc/{supervisor}/comm") as name:
        assert name.read() == "corral-restart\n"
    for process, number in ((supervisor, signal.SIGSTOP), (server, signal.SIGKILL), (supervisor, signal.SIGKILL)):
        os.kill(process, number)


def kill_mount(started: subprocess.Popen) -> None:
    """Ends a `mount.corral -f` for good. This waits for the mount process and its supervisor."""
    if started.poll() is not None:
        return
    with contextlib.ExitStack() as stack:
        handles = []
        with contextlib.suppress(ProcessLookupError):
            handles.append(os.pidfd_open(mount_process_of(started.pid)))
            stack.callback(os.close, handles[0])
            # The mount process must not see its connection aborted, and leave the cluster cleanly.
            started.send_signal(signal.SIGSTOP)
            signal.pidfd_send_signal(handles[0], signal.SIGKILL)
        started.kill()
        started.wait()
        if handles and not select.select(handles, [], [], 120)[0]:
            raise AssertionError("the killed mount process does not exit")


def adopt_mounts() -> None:
    """A mount never kills its ancestors. This makes the test one for mounts that run as daemons, so that it can use
    their files through a fence. Its orphans are reaped as init would do. It must start processes through
    `subprocess`."""
    own: set[int] = set()
    starting = threading.Lock()
    start = subprocess.Popen.__init__

    def start_own(process, *arguments, **how) -> None:
        with starting:
            start(process, *arguments, **how)
            own.add(process.pid)

    def reap() -> None:
        while True:
            time.sleep(0.05)
            with starting:
                for child in children_of(os.getpid()).keys() - own:
                    with contextlib.suppress(OSError):
                        os.waitpid(child, os.WNOHANG)

    setattr(subprocess.Popen, "__init__", start_own)
    system_call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    threading.Thread(target=reap, daemon=True).start()


def fuse_mounts():
    """Returns the mount points of all FUSE mounts, from mountinfo."""
    with open("/proc/self/mountinfo", "rb") as mounts:
        for line in mounts:
            place, filesystem = line.split(b" - ", 1)
            if filesystem.startswith(b"fuse"):
                yield re.sub(rb"\\(\d{3})", lambda code: bytes([int(code[1], 8)]), place.split(b" ")[4])


class Volume:
    """An image file and its mount point in a folder of their own."""

    def __init__(self, size_mib=512, journals=1, protocol="lock_nolock", table=None, block_size=BLOCK_SIZE):
        self.make_folder()
        with open(self.image, "wb") as image:
            image.truncate(size_mib << 20)
        mkfs = [tool("mkfs.corral"), "-q", "-O", "-p", protocol, "-j", str(journals), "-J", "8"]
        mkfs += ["-b", str(block_size)] + (["-t", table] if table else [])
        run(*mkfs, self.image)

    def make_folder(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-")
        os.chmod(self.folder, 0o755)
        self.image = os.path.join(self.folder, "volume.img")
        self.root = os.path.join(self.folder, "mnt")
        os.mkdir(self.root)

    def mount_command(self, *arguments, device=None):
        return [tool("mount.corral"), *arguments, device or self.image, self.root]

    def mount(self, *arguments, device=None):
        return run(*self.mount_command(*arguments, device=device))

    def mounted(self):
        return os.path.ismount(self.root)

    def in_mount_table(self):
        """For waiting beside a umount, which fails with EBUSY while the lstat(2) of mounted() refers to the mount."""
        root = os.path.join(os.path.realpath(self.folder), os.path.basename(self.root))
        return os.fsencode(root) in fuse_mounts()

    def umount(self):
        run("umount", self.root)

    def server(self):
        """The PID of the process that serves the mount. The kernel names it, so the process need not reply."""
        device = run("findmnt", "-no", "MAJ:MIN", "--mountpoint", self.root).stdout.split()[-1]
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(f"/run/corral/{device}.sock")
            # The PID is the first member of struct ucred.
            return control.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)

    def processes(self):
        """The PIDs of the server, of its companions, and of earlier servers, which exit only after umount has returned."""
        found = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            try:
                with open(f"/proc/{pid}/cmdline", "rb") as file:
                    words = file.read().split(b"\0")
            except OSError:
                continue
            if words[0].endswith(b"mount.corral") and self.root.encode() in words:
                found.append(int(pid))
        return found

    def loop_devices(self):
        return run("losetup", "--noheadings", "--output", "NAME", "-j", self.image).stdout.split()

    def statistics(self):
        return json.loads(os.getxattr(self.root, "corral.statistics"))

    def fsck(self):
        """Fails unless fsck.gfs2 finds the volume clean."""
        done = run("fsck.gfs2", "-n", self.image, check=False)
        if done.returncode != 0:
            raise AssertionError(f"fsck.gfs2 -n: exit {done.returncode}\n{done.stdout}{done.stderr}")

    def remove(self):
        # A dead mount can fail the lstat(2) of mounted().
        if self.mounted() or self.in_mount_table():
            run("umount", "-l", self.root, check=False)
        # The supervisor goes first, so that it kills no jobs. The guard must survive to abort the connection.
        for is_due in (lambda name: name == "corral-restart\n", lambda name: name != "corral-guard\n"):
            for pid in self.processes():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/comm") as name:
                    if is_due(name.read()):
                        os.kill(pid, signal.SIGKILL)
        shutil.rmtree(self.folder)


class GoldenVolume(Volume):
    """A volume that was made elsewhere: unpacked from a compressed image, mounted and checked like one of ours."""

    def __init__(self, packed):
        self.make_folder()
        with lzma.open(packed) as source, open(self.image, "wb") as image:
            while part := source.read(1 << 20):
                if part != bytes(len(part)):
                    image.write(part)
                else:
                    image.seek(len(part), os.SEEK_CUR)
            image.truncate(image.tell())

    def digest(self):
        """Of all bytes of the image."""
        with open(self.image, "rb") as image:
            return hashlib.file_digest(image, "sha256").hexdigest()


class MountedTest(unittest.TestCase):
    """Each test gets a fresh volume; it must be clean for fsck.gfs2 afterwards."""

    MOUNT_OPTIONS = ()
    VOLUME = {}

    def setUp(self):
        self.volume = Volume(**self.VOLUME)
        self.addCleanup(self.volume.remove)
        self.root = self.volume.root
        self.volume.mount(*self.MOUNT_OPTIONS)

    def tearDown(self):
        if self.volume.mounted():
            self.volume.umount()
        self.volume.fsck()

    def path(self, *names):
        return os.path.join(self.root, *names)

    def remount(self, *arguments):
        """Unmounts and mounts again: what is seen then comes from the volume."""
        self.volume.umount()
        self.volume.fsck()
        self.volume.mount(*(arguments or self.MOUNT_OPTIONS))

    def write(self, name, contents=b""):
        with open(self.path(name), "wb") as file:
            file.write(contents)
        return self.path(name)

    def read(self, name):
        with open(self.path(name), "rb") as file:
            return file.read()

    def refuses(self, code, function, *arguments, **keywords):
        """The call fails with that errno."""
        with self.assertRaises(OSError) as caught:
            function(*arguments, **keywords)
        self.assertEqual(errno.errorcode[caught.exception.errno], errno.errorcode[code])


class PartLoader(unittest.TestLoader):
    """With CORRAL_E2E_PART=2/3 it loads every third test of a script, beginning with the second."""

    def loadTestsFromModule(self, module, **how):
        part, parts = map(int, os.environ.get("CORRAL_E2E_PART", "1/1").split("/"))
        tests = [test for of_class in super().loadTestsFromModule(module, **how) for test in of_class]
        return self.suiteClass(tests[part - 1::parts])


def main():
    reason = why_not_here()
    if reason is not None:
        print(f"SKIPPED: {reason}")
        sys.exit(SKIPPED)
    result = unittest.main(testLoader=PartLoader(), verbosity=2, buffer=False, exit=False).result
    for test, reason in result.skipped:
        print(f"SKIPPED: {test.id().removeprefix('__main__.')}: {reason}")
    if not result.wasSuccessful():
        sys.exit(1)
    sys.exit(SKIPPED if len(result.skipped) >= result.testsRun else 0)
