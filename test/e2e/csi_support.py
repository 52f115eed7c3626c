"""Drivers for the tests of corral-csi: each is a node of its own, on a shared image file.

CORRAL_CSI_DESCRIPTOR names a protobuf descriptor set for the clients. By default it is made of the sources."""

import functools
import json
import os
import pathlib
import subprocess
import tempfile
import time
import unittest

import grpc  # type: ignore

from csi_client import Client
from iscsi import free_port
from support import run, tool, wait_until

SOURCES = pathlib.Path(__file__).resolve().parents[2] / "deploy/csi"
MIB = 1 << 20
Code = grpc.StatusCode


def capability(mode="MULTI_NODE_MULTI_WRITER", **mount):
    return {"mount": {"fs_type": "corral", **mount}, "access_mode": {"mode": mode}}


ONCE = capability("SINGLE_NODE_MULTI_WRITER")  # as kubelet sends ReadWriteOnce


@functools.cache
def own_descriptor():
    with tempfile.NamedTemporaryFile() as file:
        run("protoc", f"--descriptor_set_out={file.name}", "csi.proto", "registration.proto", cwd=SOURCES)
        return file.read()


def descriptor():
    given = os.environ.get("CORRAL_CSI_DESCRIPTOR")
    return pathlib.Path(given).read_bytes() if given else own_descriptor()


class Driver:
    def __init__(self, directory, name, volumes):
        self.name = name
        self.directory = directory / name
        self.state, self.kubelet, self.log = (self.directory / part for part in ("state", "kubelet", "log"))
        for part in ("plugins_registry", "pods"):
            (self.kubelet / part).mkdir(parents=True)
        self.root = self.state / "volumes/shared"
        self.volumes: dict = {name: {**fields, "options": f"nodev,addr=127.0.0.1,port={free_port()}"}
                              for name, fields in volumes.items()}
        self.programs = pathlib.Path(tool("corral-csi")).parent
        self.options: list[str] = []  # for each start

    def command(self, *options):
        (self.directory / "volumes.json").write_text(json.dumps(self.volumes))
        return [str(self.programs / "corral-csi"), f"--node={self.name}", f"--volumes={self.directory}/volumes.json",
                f"--kubelet-directory={self.kubelet}", f"--state-directory={self.state}", *self.options, *options]

    def start(self, *options, prefix=()):
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen([*prefix, *self.command(*options)], stderr=log)
        self.wait_for_log("is serving")
        self.controller = Client(descriptor(), self.state / "controller/csi.sock")
        self.node = Client(descriptor(), self.kubelet / "plugins/corral.csi/csi.sock")

    def kill(self):
        self.process.kill()
        self.process.wait()

    def wait_for_log(self, text):
        wait_until(lambda: text in self.log.read_text() or self.process.poll() is not None, f"{text} in the log", 60)
        assert text in self.log.read_text(), self.log.read_text()

    def mount_status(self):
        done = run(tool("corral"), "status", "--json", "--local", str(self.root), check=False)
        return json.loads(done.stdout or "{}").get("mount") or {}

    def mounts(self):
        with open("/proc/self/mountinfo") as table:
            places = [line.split()[4].replace("\\040", " ") for line in table]
        return [place for place in places if place.startswith(f"{self.directory}/")]

    def wait_for_end_of_view(self) -> None:
        wait_until(lambda: run("pgrep", "-f", f"snapshot --store {self.state} ", check=False).returncode == 1,
                   "corral snapshot exits", 60)

    def end(self):
        self.kill()
        self.wait_for_end_of_view()
        for place in reversed(self.mounts()):
            run("umount", place)

    def create(self, name, size=8 * MIB, source=None, **fields):
        if source:
            fields["volume_content_source"] = {"volume": {"volume_id": source}}
        fields = {"capacity_range": {"required_bytes": size}, "volume_capabilities": [capability()],
                  "parameters": {"volume": "shared"}, **fields}
        return after_other_snapshots(self.controller.CreateVolume, name=name, **fields).volume

    def restore(self, name, snapshot, size=8 * MIB):
        """The snapshot's copy has its lock until just after it is ready."""
        source = {"snapshot": {"snapshot_id": snapshot}}
        wait_until(lambda: unless_aborted(self.create, name, size, volume_content_source=source), "the lock is free")
        return self.create(name, size, volume_content_source=source)

    def cut(self, name, source):
        return after_other_snapshots(self.controller.CreateSnapshot, name=name, source_volume_id=source).snapshot

    def snapshot(self, name, source):
        """Repeats the call until the snapshot is ready, as the snapshotter does."""
        wait_until(lambda: self.cut(name, source).ready_to_use, "the snapshot is ready", 120)
        return self.cut(name, source)

    def publish(self, claim, pod, **fields):
        target = self.kubelet / "pods" / pod
        fields.setdefault("volume_capability", capability())
        self.node.NodePublishVolume(volume_id=claim, target_path=str(target), **fields)
        return target

    def unpublish(self, claim, target):
        self.node.NodeUnpublishVolume(volume_id=claim, target_path=str(target))

    def statistics(self, claim, target):
        return self.node.NodeGetVolumeStats(volume_id=claim, volume_path=str(target))


class DriverTest(unittest.TestCase):
    """The tests of a class share a directory. It is a tmpfs, because each driver copies the tools into it."""

    directory: pathlib.Path

    @classmethod
    def setUpClass(cls):
        cls.directory = pathlib.Path(tempfile.mkdtemp(prefix="corral-csi-"))
        cls.addClassCleanup(cls.directory.rmdir)
        run("mount", "-t", "tmpfs", "tmpfs", str(cls.directory))
        cls.addClassCleanup(run, "umount", "-l", str(cls.directory))

    @classmethod
    def blank_disk(cls, name, size=512 * MIB):
        with open(cls.directory / name, "wb") as disk:
            disk.truncate(size)
        return str(cls.directory / name)

    def refused(self, code, call, *arguments, **fields):
        """The call fails with this status. Returns the message."""
        with self.assertRaises(grpc.RpcError) as caught:
            call(*arguments, **fields)
        self.assertEqual(caught.exception.code(), code, caught.exception.details())
        self.assertTrue(caught.exception.details())
        return caught.exception.details()


class TwoNodes(DriverTest):
    disk: str
    one: Driver
    two: Driver

    @classmethod
    def devices(cls):
        return [cls.disk] * 2

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.disk = cls.blank_disk("disk")
        cls.addClassCleanup(run, "fsck.gfs2", "-n", cls.disk)
        cls.one, cls.two = (Driver(cls.directory, name, {"shared": {"device": device, "formatOn": "one"}})
                            for name, device in zip(("one", "two"), cls.devices()))
        for driver in (cls.two, cls.one):
            driver.start()
            cls.addClassCleanup(driver.end)
        cls.one.wait_for_log("formatted")

    def unfinished(self):
        return os.listdir(self.one.root / "kubernetes/unfinished")


def after_other_snapshots(call, **fields):
    """A volume has one snapshot at a time, and none while a node joins. The sidecars repeat such a call."""
    end = time.monotonic() + 60
    while True:
        try:
            return call(**fields)
        except grpc.RpcError as error:
            is_busy = "has a snapshot already" in error.details() or "(corral status); try again" in error.details()
            if error.code() != Code.UNAVAILABLE or not is_busy or time.monotonic() > end:
                raise


def unless_aborted(call, *arguments, **fields):
    return unless_refused(Code.ABORTED, call, *arguments, **fields)


def unless_refused(code, call, *arguments, **fields):
    """Returns False for that status, after which the caller is to repeat the call."""
    try:
        call(*arguments, **fields)
    except grpc.RpcError as error:
        if error.code() != code:
            raise
        return False
    return True
