#!/usr/bin/env python3
"""Crosses every changing call with every way to ask for durability. Each pair gets a crash of its own when the request
returns, because one commit would cover the changes of all earlier calls."""

import array
import contextlib
import ctypes
import errno
import fcntl
import hashlib
import mmap
import os
import shutil
import signal
import stat
import tempfile
import unittest
from collections.abc import Callable
from typing import NamedTuple

import cluster
import support
from cluster import Node, read, write
from handover import upgrade
from support import run, system_call, tool, wait_until

SIZE = 16384
FS_IOC_GETFLAGS, FS_IOC_SETFLAGS = 0x80086601, 0x40086602
FS_SYNC_FL, FS_NOATIME_FL = 0x8, 0x80
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
CHOSEN_TIME = 1234567890
AREA_BYTES = 68 * 4096


@contextlib.contextmanager
def opened(path, flags=os.O_RDONLY):
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def flags_of(descriptor):
    value = array.array("i", [0])
    fcntl.ioctl(descriptor, FS_IOC_GETFLAGS, value)
    return value[0]


def add_flag(path, flag):
    with opened(path) as descriptor:
        fcntl.ioctl(descriptor, FS_IOC_SETFLAGS, array.array("i", [flags_of(descriptor) | flag]))


def fsync(path, call=os.fsync):
    with opened(path) as descriptor:
        call(descriptor)


class Place:
    """A directory in which one call is tried."""

    def __init__(self, root, name):
        self.name = name
        self.directory = os.path.join(root, name)
        self.kept = contextlib.ExitStack()  # until after the crash, because closing may write data back
        self.flags = 0

    def __truediv__(self, name):
        return os.path.join(self.directory, name)

    def fill(self):
        for directory in (self.directory, self / "empty", self / "other"):
            os.mkdir(directory)
        for name, byte in (("file", b"o"), ("source", b"s"), ("other/outside", b"x")):
            write(self / name, byte * SIZE)
        os.setxattr(self / "file", "user.old", b"old")
        os.truncate(self / "source", 2 * SIZE)

    def open(self, flags=os.O_WRONLY, name="file"):
        descriptor = os.open(self / name, flags | self.flags, 0o644)
        self.kept.callback(self.close, descriptor)
        return descriptor

    @staticmethod
    def close(descriptor):
        with contextlib.suppress(OSError):
            os.close(descriptor)

    def state(self):
        found = {}
        for directory, directories, files in os.walk(self.directory):
            for path in (os.path.join(directory, name) for name in directories + files):
                status = os.lstat(path)
                facts = [oct(status.st_mode), status.st_uid, status.st_nlink, status.st_mtime == CHOSEN_TIME]
                if stat.S_ISREG(status.st_mode):
                    with opened(path) as descriptor:
                        facts += [status.st_size, status.st_blocks, hashlib.sha1(read(path)).hexdigest()[:8],
                                  flags_of(descriptor) & ~FS_SYNC_FL, sorted(os.listxattr(descriptor))]
                found[os.path.relpath(path, self.directory)] = facts
        return found


def allocate(mode, offset):
    return lambda at: system_call("fallocate", at.open(), mode, ctypes.c_long(offset), ctypes.c_long(SIZE // 2))


def copy(source_offset, offset):
    return lambda at: os.copy_file_range(at.open(os.O_RDONLY, "source"), at.open(), SIZE, source_offset, offset)


def write_directly(at):
    with mmap.mmap(-1, SIZE) as aligned:
        aligned.write(b"n" * SIZE)
        os.pwrite(at.open(os.O_WRONLY | os.O_DIRECT), aligned, SIZE)


def store(at):
    at.kept.enter_context(mmap.mmap(at.open(os.O_RDWR), SIZE))[:3] = b"new"


def exchange(at):
    at_fdcwd, rename_exchange = -100, 2
    system_call("renameat2", at_fdcwd, (at / "file").encode(), at_fdcwd, (at / "source").encode(), rename_exchange)


DATA: dict[str, Callable] = {
    "overwrite": lambda at: os.pwrite(at.open(), b"new", 0),
    "extend": lambda at: os.pwrite(at.open(), b"new", SIZE),
    "append": lambda at: os.write(at.open(os.O_WRONLY | os.O_APPEND), b"new"),
    "direct write": write_directly,
    "sendfile": lambda at: os.sendfile(at.open(), at.open(os.O_RDONLY, "source"), 0, SIZE),
    "copy": copy(0, 0),
    "copy a hole": copy(SIZE, SIZE),
    "fallocate": allocate(0, SIZE),
    "punch a hole": allocate(PUNCH_HOLE | KEEP_SIZE, 100),
    "zero a range": allocate(ZERO_RANGE, 100),
    "ftruncate": lambda at: os.ftruncate(at.open(), 5000),
}
STORES: dict[str, Callable] = {"store to a mapping": store}
ATTRIBUTES: dict[str, Callable] = {
    "truncate": lambda at: os.truncate(at / "file", 0),
    "chmod": lambda at: os.chmod(at / "file", 0o600),
    "chown": lambda at: os.chown(at / "file", 1, 1),
    "utimes": lambda at: os.utime(at / "file", (CHOSEN_TIME, CHOSEN_TIME)),
    "setxattr": lambda at: os.setxattr(at / "file", "user.new", b"new"),
    "removexattr": lambda at: os.removexattr(at / "file", "user.old"),
    "chattr": lambda at: add_flag(at / "file", FS_NOATIME_FL),
}
NAMES: dict[str, Callable] = {
    "create": lambda at: at.open(os.O_WRONLY | os.O_CREAT, "new"),
    "mknod": lambda at: os.mkfifo(at / "new"),
    "mkdir": lambda at: os.mkdir(at / "new"),
    "symlink": lambda at: os.symlink("file", at / "new"),
    "link": lambda at: os.link(at / "source", at / "new"),
    "unlink": lambda at: os.unlink(at / "source"),
    "rmdir": lambda at: os.rmdir(at / "empty"),
    "rename out": lambda at: os.rename(at / "source", at / "other/new"),
    "rename in": lambda at: os.rename(at / "other/outside", at / "new"),
    "exchange": exchange,
}
CALLS = DATA | ATTRIBUTES | NAMES


def changed_by(name):
    """What an application would sync after this call."""
    return "." if name in NAMES else "file"


class Way(NamedTuple):
    calls: dict[str, Callable]
    options: tuple[str, ...] = ()  # of the mount
    flags: int = 0  # of open(2)
    before: Callable = lambda path: None  # gets the path of changed_by()
    after: Callable = lambda path: None


class Ways(unittest.TestCase):
    """A subclass mounts `node`, and says how it crashes."""

    node: Node
    format: tuple[str, ...] = ()

    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="corral-e2e-durability-")
        self.addCleanup(shutil.rmtree, self.folder)
        self.image = os.path.join(self.folder, "volume.img")
        run("truncate", "-s", "128M", self.image)
        run(tool("mkfs.corral"), "-q", "-O", "-J", "8", *self.format, self.image)

    def new_node(self, number, *options, image=None):
        node = Node(self.folder, number, image or self.image, ",".join(("commit=600", *options)))
        self.addCleanup(node.remove)
        return node

    def mount(self, options):
        raise NotImplementedError

    def crashed(self, place):
        """A context manager for the root of a mount that shows what the crash has left."""
        raise NotImplementedError

    def cross(self, way):
        self.mount(way.options)
        self.cross_mounted(way)

    def cross_mounted(self, way):
        root = self.node.root
        expected = {}
        for name, call in way.calls.items():
            place, twin = Place(root, name), Place(root, f"twin of {name}")
            place.fill()
            twin.fill()
            initial = twin.state()
            with twin.kept:
                call(twin)
            expected[name] = twin.state()
            self.assertNotEqual(expected[name], initial, name)
            way.before(place / changed_by(name))
        # This also writes the data, whatever the ways under test do.
        run(tool("corral"), "freeze", root)
        run(tool("corral"), "thaw", root)
        lost = {}
        for name, call in way.calls.items():
            place = Place(root, name)
            place.flags = way.flags
            with place.kept:
                call(place)
                way.after(place / changed_by(name))
                with self.crashed(place) as survivor:
                    if (found := Place(survivor, name).state()) != expected[name]:
                        lost[name] = {path: found.get(path) for path in found | expected[name]
                                      if found.get(path) != expected[name].get(path)}
        self.assertFalse(lost, f"not durable: {', '.join(lost)}")

    def test_the_crash_loses_what_nobody_asked_for(self):
        with self.assertRaisesRegex(AssertionError, "not durable: chmod, mkdir"):
            self.cross(Way({name: CALLS[name] for name in ("chmod", "mkdir")}))

    def test_fsync(self):
        self.cross(Way(CALLS | STORES, after=fsync))

    def test_fdatasync(self):
        self.cross(Way(DATA | STORES, after=lambda path: fsync(path, os.fdatasync)))

    def test_fsync_of_the_root(self):
        self.cross(Way(CALLS, after=lambda _: fsync(self.node.root)))

    def test_syncfs(self):
        if support.kernel_version() < (6, 18):
            self.skipTest("before Linux 6.18, syncfs(2) does not reach a FUSE server")
        self.cross(Way(CALLS | STORES, after=lambda path: fsync(path, lambda file: system_call("syncfs", file))))

    def test_o_sync(self):
        self.cross(Way(DATA, flags=os.O_SYNC))

    def test_o_dsync(self):
        self.cross(Way(DATA, flags=os.O_DSYNC))

    def test_mount_option_sync(self):
        self.cross(Way(CALLS, options=("sync",)))

    def test_mount_option_dirsync(self):
        self.cross(Way(ATTRIBUTES | NAMES, options=("dirsync",)))

    def test_sync_flag(self):
        self.cross(Way(CALLS, before=lambda path: add_flag(path, FS_SYNC_FL)))

    def test_freeze(self):
        self.cross(Way(CALLS, after=lambda _: run(tool("corral"), "freeze", self.node.root)))


def start(node):
    node.start()
    wait_until(node.ready, f"{node.name} mounts", 90)
    return node


def copy_image(source, target):
    """Not by cp(1): a child process closes the open files of the paused mount, and would wait for that."""
    with opened(source) as image, open(target, "wb", buffering=0) as written:
        size, end = os.path.getsize(source), 0
        written.truncate(size)
        while end < size:
            try:
                begin = os.lseek(image, end, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    break
                raise
            end = os.lseek(image, begin, os.SEEK_HOLE)
            os.pwrite(written.fileno(), os.pread(image, end - begin, begin), begin)


class SingleNode(Ways):
    format = ("-p", "lock_nolock", "-j", "1")

    def mount(self, options):
        self.node = start(self.new_node(1, *options))

    @contextlib.contextmanager
    def crashed(self, place):
        self.node.end()
        place.kept.close()
        run("umount", self.node.root)
        yield start(self.node).root


class Cluster(Ways):
    """A recovery for each pair would take minutes. So the nodes are paused while the disk is copied, and the copy has
    what killing all of them would have left."""

    format = ("-t", "test:durability", "-j", "2")

    def mount(self, options, count=1):
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "15s")
        self.area_offset = cluster.AreaHeader(self.image).offset
        with opened(self.image) as image:
            self.idle_area = os.pread(image, AREA_BYTES, self.area_offset)
        self.nodes = [start(self.new_node(number, "addr=127.0.0.1", f"port={cluster.free_port()}", *options))
                      for number in range(1, count + 1)]
        self.node = self.nodes[0]
        self.copy = os.path.join(self.folder, "copy.img")
        self.reader = self.new_node(9, "lockproto=lock_nolock", "ro", image=self.copy)

    @contextlib.contextmanager
    def crashed(self, place):
        for node in self.nodes:
            node.send_signal(signal.SIGSTOP)
        try:
            for node in self.nodes:
                node.wait_until_stopped()
            copy_image(self.image, self.copy)
        finally:
            for node in self.nodes:
                node.send_signal(signal.SIGCONT)
        run(tool("corral"), "thaw", self.node.root, check=False)
        # Otherwise the reader would watch the members' heartbeats for a failure timeout.
        with opened(self.copy, os.O_WRONLY) as image:
            os.pwrite(image, self.idle_area, self.area_offset)
        yield start(self.reader).root
        self.reader.umount()

    def test_fsync_on_another_node(self):
        """The descriptors are open beforehand, because open(2) would take the glock."""
        self.mount((), count=2)
        with contextlib.ExitStack() as files:
            descriptors = {}

            def open_elsewhere(path):
                descriptors[path] = files.enter_context(opened(path.replace(self.node.root, self.nodes[1].root)))

            self.cross_mounted(Way(CALLS | STORES, before=open_elsewhere,
                                   after=lambda path: os.fsync(descriptors[path])))

    def test_remount_with_sync(self):
        self.mount(())
        run(tool("mount.corral"), "-o", "remount,sync", self.image, self.node.root)
        self.cross_mounted(Way(DATA))
        upgrade(self.node.root)
        self.cross_mounted(Way({"mkdir": NAMES["mkdir"]}))


del Ways  # not a test of its own

if __name__ == "__main__":
    support.main()
