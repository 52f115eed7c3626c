#!/usr/bin/python3
"""corral-csi through its sockets, without Kubernetes: two drivers on one image file."""

import concurrent.futures
import errno
import http.client
import json
import os
import pathlib
import random
import shutil
import signal
import socket
import stat
import subprocess
import threading
import time
from typing import Any

import support
from csi_client import Client
from csi_support import MIB, ONCE, Code, Driver, DriverTest, TwoNodes, capability, descriptor, unless_aborted
from iscsi import free_port
from support import run, tool, wait_until

DEPTH = 1100  # with names of four bytes, this exceeds PATH_MAX


def descend(top, make=False):
    """Returns a descriptor of the innermost directory of the deep tree."""
    directory = os.open(top, os.O_RDONLY)
    for _ in range(DEPTH):
        if make:
            os.mkdir("deep", dir_fd=directory)
        parent, directory = directory, os.open("deep", os.O_RDONLY, dir_fd=directory)
        os.close(parent)
    return directory


def listing(top):
    """All that a clone must preserve, except below the directory deep."""
    found = {}
    for path in [top, *top.iterdir(), *(top / "directory").iterdir()]:
        status = path.lstat()
        contents = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and os.readlink(path)
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        found[path.relative_to(top)] = (status.st_mode, status.st_uid, status.st_gid, status.st_nlink, status.st_rdev,
                                        status.st_mtime_ns, hash(contents), attributes)
    return found


def fill(path, until=errno.EDQUOT):
    """Writes until that error, and returns the file's size."""
    with open(path, "ab", buffering=0) as file:
        try:
            for _ in range(256):
                file.write(b"x" * (MIB // 4))
        except OSError as error:
            if error.errno != until:
                raise
            return path.stat().st_size
    raise AssertionError(f"{path} has no limit")


class Protocol(TwoNodes):
    def test_identity_and_registration(self):
        kubelet = Client(descriptor(), self.one.kubelet / "plugins_registry/corral.csi-reg.sock")
        info = kubelet.GetInfo()
        self.assertEqual((info.type, info.name, list(info.supported_versions)), ("CSIPlugin", "corral.csi", ["1.0.0"]))
        kubelet.NotifyRegistrationStatus(plugin_registered=True)
        node, controller = Client(descriptor(), info.endpoint), self.one.controller
        self.assertEqual(node.NodeGetInfo().node_id, "one")
        self.assertEqual(controller.GetPluginInfo().name, info.name)
        self.assertEqual([(one.service.type, one.volume_expansion.type)
                          for one in controller.GetPluginCapabilities().capabilities], [(1, 0), (0, 1)])
        self.assertEqual({one.rpc.Type.Name(one.rpc.type) for one in node.NodeGetCapabilities().capabilities},
                         {"GET_VOLUME_STATS", "VOLUME_CONDITION", "SINGLE_NODE_MULTI_WRITER", "VOLUME_MOUNT_GROUP"})
        offered = controller.ControllerGetCapabilities().capabilities
        self.assertEqual({one.rpc.Type.Name(one.rpc.type) for one in offered},
                         {"CREATE_DELETE_VOLUME", "GET_CAPACITY", "CLONE_VOLUME", "EXPAND_VOLUME",
                          "SINGLE_NODE_MULTI_WRITER", "CREATE_DELETE_SNAPSHOT", "LIST_SNAPSHOTS"})
        self.refused(Code.UNIMPLEMENTED, controller.NodePublishVolume)

    def test_garbage_on_the_socket(self):
        preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
        for garbage in (b"GET / HTTP/1.1\r\n\r\n", preface + random.Random(1).randbytes(1000)):
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(str(self.one.state / "controller/csi.sock"))
                connection.sendall(garbage)
        raw = self.one.controller.channel.unary_unary("/csi.v1.Controller/CreateVolume")
        self.refused(Code.INVALID_ARGUMENT, raw, b"\xff\xff\xff")
        self.refused(Code.RESOURCE_EXHAUSTED, raw, bytes(MIB))
        self.assertTrue(self.one.controller.is_ready())

    def test_create_and_delete(self):
        created = self.one.create("plain", 8 * MIB + 1)
        self.assertEqual((created.volume_id, created.capacity_bytes), ("shared/plain", 8 * MIB + 4096))
        self.assertEqual(str(self.two.create("plain", 8 * MIB)), str(created))
        self.refused(Code.ALREADY_EXISTS, self.two.create, "plain", 9 * MIB)
        self.refused(Code.ALREADY_EXISTS, self.two.create, "plain", capacity_range={"limit_bytes": 2 * MIB})
        self.refused(Code.ALREADY_EXISTS, self.two.create, "plain", source="shared/other")
        validate = self.one.controller.ValidateVolumeCapabilities
        self.assertTrue(validate(volume_id="shared/plain", volume_capabilities=[capability()]).HasField("confirmed"))
        self.assertFalse(validate(volume_id="shared/plain", volume_capabilities=[capability(fs_type="xfs")])
                         .HasField("confirmed"))
        for claim in ("shared/plain", "shared/plain", "never made"):
            self.two.controller.DeleteVolume(volume_id=claim)
        self.refused(Code.NOT_FOUND, validate, volume_id="shared/plain", volume_capabilities=[capability()])
        self.assertEqual(self.unfinished(), [])

    def test_bad_requests(self):
        create, controller = self.one.create, self.one.controller
        fields: Any
        for fields in ({"volume_capabilities": []}, {"volume_capabilities": [{"access_mode": {"mode": 1}}]},
                       {"volume_capabilities": [{"block": {}, "access_mode": {"mode": 1}}]},
                       {"volume_capabilities": [capability(mount_flags=["ro,quota=off"])]},
                       {"volume_capabilities": [capability("UNKNOWN")]}, {"volume_content_source": {"snapshot": {}}},
                       {"parameters": {}}, {"parameters": {"volume": "other"}}, {"size": -1},
                       {"capacity_range": {"required_bytes": 2 * MIB, "limit_bytes": MIB}}):
            self.refused(Code.INVALID_ARGUMENT, create, "bad", **fields)
        self.assertIn("100% grün\\x0a", self.refused(Code.INVALID_ARGUMENT, create, "bad",
                                                     parameters={"100% grün\n": ""}))
        for name in ("", "n" * 129):
            self.refused(Code.INVALID_ARGUMENT, create, name)
        for size in ({"required_bytes": (1 << 63) - 1}, {"limit_bytes": 4096},
                     {"required_bytes": MIB + 1, "limit_bytes": MIB + 2}):
            self.refused(Code.OUT_OF_RANGE, create, "bad", capacity_range=size)
        for source in ("shared/missing", "shared/bad", "nonsense"):
            self.refused(Code.NOT_FOUND, create, "bad", source=source)
        for call in (controller.DeleteVolume, controller.ControllerExpandVolume, controller.ValidateVolumeCapabilities,
                     self.one.node.NodePublishVolume, self.one.node.NodeUnpublishVolume,
                     self.one.node.NodeGetVolumeStats):
            self.refused(Code.INVALID_ARGUMENT, call)
        self.refused(Code.FAILED_PRECONDITION, controller.DeleteVolume, volume_id="other/claim")
        self.refused(Code.NOT_FOUND, controller.ControllerExpandVolume, volume_id="shared/bad",
                     capacity_range={"required_bytes": MIB})
        self.refused(Code.NOT_FOUND, self.one.publish, "shared/bad", "bad")

    def test_names_stay_inside(self):
        names = ("..", "../../x", "/etc", "a/b", "-rf", "Plain", "ü" * 64)
        claims = [self.one.create(name).volume_id for name in names]
        self.assertEqual(len(set(claims)), len(names))
        self.assertEqual(os.listdir(self.one.root), ["kubernetes"])
        for claim in ("shared/..", "shared/", "shared/../claims", f"{claims[0]}/data", "../shared", "shared/a\0b"):
            self.refused(Code.NOT_FOUND, self.one.publish, claim, "escape")
            self.one.controller.DeleteVolume(volume_id=claim)
        for claim in claims:
            self.assertLessEqual(len(claim), 128)
            self.assertIn(claim.removeprefix("shared/"), os.listdir(self.one.root / "kubernetes/claims"))
        (self.one.kubelet / "pods/link").symlink_to(self.directory)
        self.refused(Code.INVALID_ARGUMENT, self.one.publish, claims[0], "link")
        self.refused(Code.INVALID_ARGUMENT, self.one.publish, claims[0], "..")
        self.refused(Code.NOT_FOUND, self.one.unpublish, claims[0], self.one.root)

    def test_publish(self):
        claim, other = (self.one.create(name).volume_id for name in ("published", "unrelated"))
        writer = self.one.publish(claim, "a writer")
        reader = self.two.publish(claim, "reader", readonly=True, volume_capability=capability(mount_flags=["noexec"]))
        (writer / "file").write_text("shared")
        self.assertEqual((reader / "file").read_text(), "shared")
        flags = os.ST_RDONLY | os.ST_NOEXEC | os.ST_NODEV
        self.assertEqual([os.statvfs(target).f_flag & flags for target in (writer, reader)], [os.ST_NODEV, flags])
        mounts = self.one.mounts()
        self.one.publish(claim, "a writer")
        self.assertEqual(self.one.mounts(), mounts)
        self.refused(Code.ALREADY_EXISTS, self.one.publish, claim, "a writer", readonly=True)
        self.refused(Code.ALREADY_EXISTS, self.one.publish, other, "a writer")
        self.refused(Code.FAILED_PRECONDITION, self.one.publish, claim, "second",
                     volume_capability=capability("SINGLE_NODE_SINGLE_WRITER"))
        self.refused(Code.NOT_FOUND, self.one.statistics, other, writer)
        self.assertFalse(self.two.statistics(claim, reader).volume_condition.abnormal)
        self.refused(Code.FAILED_PRECONDITION, self.one.controller.DeleteVolume, volume_id=claim)
        shutil.rmtree(self.one.root / "kubernetes/claims/published")
        for driver, target in ((self.one, writer), (self.two, reader)):
            self.assertTrue(driver.statistics(claim, target).volume_condition.abnormal)
            driver.unpublish(claim, target)
            driver.unpublish(claim, target)
            self.assertFalse(target.exists())
            self.refused(Code.NOT_FOUND, driver.statistics, claim, target)

    def test_claims_are_listed(self):
        use = capability("SINGLE_NODE_MULTI_WRITER", mount_flags=["noatime,nodiratime", "defaults"])
        names = {"volume": "shared", "csi.storage.k8s.io/pvc/name": "db", "csi.storage.k8s.io/pvc/namespace": "shop"}
        claim = self.one.create("listed", parameters=names, volume_capabilities=[use]).volume_id
        target = self.one.publish(claim, "listed", volume_capability=use)
        (target / "file").write_bytes(bytes(MIB))
        self.one.unpublish(claim, target)
        self.two.controller.ControllerExpandVolume(volume_id=claim, capacity_range={"required_bytes": 9 * MIB})
        self.one.create("older")
        (self.one.root / "kubernetes/claims/older/claim.json").write_text('{"capacity_bytes":8388608,"source":""}')

        def listed(*options):
            return run(str(self.one.state / "bin/corral-csi"), "claims", *options, str(self.one.root)).stdout

        self.assertRegex(listed(), r"(?s)shared/listed +1 +9 +2  shop/db\n.*shared/older +0 +8 +1  -\n")
        self.assertEqual([one["id"] for one in json.loads(listed("--json")) if one["name"] == "db"], [claim])
        objects = {one["metadata"]["name"]: one["spec"] for one in json.loads(listed("--manifests"))["items"]}
        self.assertEqual((objects["db"]["volumeName"], objects["db"]["accessModes"]), ("listed", ["ReadWriteOnce"]))
        self.assertEqual(objects["older"]["csi"]["volumeHandle"], "shared/older")

    def test_fs_group_is_applied_once(self):
        def start_pod(pod, group, **fields):
            self.one.publish(claim, pod, volume_capability=capability(volume_mount_group=group), **fields)
            return [(path.stat().st_gid, stat.S_IMODE(path.stat().st_mode)) for path in (top, file.parent, file)]

        claim, outside = self.one.create("grouped").volume_id, self.outside("outside-group")
        top = self.one.publish(claim, "grouped")
        file = top / "directory/file"
        file.parent.mkdir(0o700)
        file.touch(0o400)
        (top / "link").symlink_to(outside)
        self.assertEqual(start_pod("group-1", "2000"), [(2000, 0o2777), (2000, 0o2770), (2000, 0o660)])
        self.assertEqual(outside.stat().st_gid, 0)
        file.chmod(0o600)
        self.assertEqual(start_pod("group-2", "2000")[2], (2000, 0o600))
        self.assertEqual(start_pod("group-3", "3000", readonly=True)[2], (2000, 0o600))
        self.assertEqual(start_pod("group-4", "3000")[2], (3000, 0o660))
        self.refused(Code.INVALID_ARGUMENT, start_pod, "group-5", "staff")

    def test_size_is_enforced_and_expanded(self):
        def free():
            return self.one.controller.GetCapacity(parameters={"volume": "shared"}).available_capacity

        def expand(size):
            return self.one.controller.ControllerExpandVolume(volume_id=claim, capacity_range={"required_bytes": size})

        claim = self.one.create("limited").volume_id
        target = self.two.publish(claim, "limited")
        self.assertAlmostEqual(fill(target / "file"), 8 * MIB, delta=MIB)
        space, inodes = self.two.statistics(claim, target).usage
        self.assertEqual((space.unit, space.total, inodes.unit, inodes.used), (space.BYTES, 8 * MIB, space.INODES, 2))
        self.assertAlmostEqual(space.used, 8 * MIB, delta=MIB)
        copy = self.one.create("full-clone", source=claim).volume_id
        self.assertEqual(self.one.statistics(copy, self.one.publish(copy, "full-clone")).usage[0].total, 8 * MIB)
        self.refused(Code.OUT_OF_RANGE, self.one.create, "small-clone", 4 * MIB, source=claim)
        self.refused(Code.OUT_OF_RANGE, expand, 1 << 40)
        for size in (16 * MIB, 16 * MIB, 4 * MIB):
            reply = expand(size)
            self.assertEqual((reply.capacity_bytes, reply.node_expansion_required), (16 * MIB, False))
        self.assertAlmostEqual(fill(target / "file"), 16 * MIB, delta=MIB)
        self.two.unpublish(claim, target)
        before = free()
        self.one.controller.DeleteVolume(volume_id=claim)
        wait_until(lambda: free() > before + 14 * MIB, "the space is free")

    def test_one_name_on_two_nodes_at_once(self):
        def create(driver):
            wait_until(lambda: unless_aborted(driver.create, "contended"), "the claim is created")

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(create, [self.one, self.two] * 4))
        self.assertEqual(sorted(os.listdir(self.one.root / "kubernetes/claims/contended")), ["claim.json", "data"])
        self.assertEqual(self.unfinished(), [])

    def outside(self, name):
        directory = self.directory / name
        directory.mkdir()
        (directory / "secret").write_text("of the host")
        return directory

    def test_clone_and_delete_of_odd_contents(self):
        outside = self.outside("outside-odd")
        claim = self.one.create("odd", 32 * MIB).volume_id
        source = self.one.publish(claim, "odd")
        (source / "directory").mkdir(0o2750)
        (source / "directory/up").symlink_to("../../..")
        (source / "absolute").symlink_to(outside)
        (source / os.fsdecode(b"\xff\n-")).write_bytes(random.Random(support.SEED).randbytes(MIB + 5))
        os.mkfifo(source / "fifo")
        os.mknod(source / "null", stat.S_IFCHR | 0o640, os.makedev(1, 3))
        with open(source / "sparse", "wb") as file:
            os.pwrite(file.fileno(), b"middle", 40 * MIB)
            file.truncate(80 * MIB)
        os.chown(source / "sparse", 1000, 2000)
        os.chmod(source / "sparse", 0o4711)
        os.setxattr(source / "sparse", "user.colour", b"green")
        run("setfacl", "-m", "d:u:1000:rwx,u:1001:r", str(source / "directory"))
        innermost = descend(source, make=True)
        os.link(source / "sparse", "link", dst_dir_fd=innermost)
        os.close(innermost)

        created = self.two.create("odd-clone", 32 * MIB, source=claim)
        self.assertEqual(created.content_source.volume.volume_id, claim)
        clone = self.two.publish(created.volume_id, "odd-clone")
        self.assertEqual(listing(clone), listing(source))
        innermost = descend(clone)
        self.assertEqual(os.stat("link", dir_fd=innermost).st_ino, (clone / "sparse").stat().st_ino)
        os.close(innermost)
        self.one.unpublish(claim, source)
        self.one.controller.DeleteVolume(volume_id=claim)
        self.assertEqual(self.two.create("odd-clone", 32 * MIB, source=claim), created)
        self.assertEqual(self.unfinished(), [])
        self.assertEqual(os.listdir(outside), ["secret"])

    def test_clone_and_delete_beside_a_tenant_who_renames(self):
        outside = self.outside("outside-renames")
        claim, neighbour = (self.one.create(name).volume_id for name in ("moving", "neighbour"))
        (self.one.publish(neighbour, "neighbour") / "secret").write_text("of the neighbour")
        source = self.one.root / "kubernetes/claims/moving/data"  # a published claim cannot be deleted
        (source / "a/b/c").mkdir(parents=True)
        (source / "link").symlink_to(outside)
        for number in range(30):
            (source / f"a/b/c/{number}").touch()
        stop = threading.Event()

        def rename():
            while not stop.is_set():
                for old, new in (("a/b/c", "c"), ("link", "a/b/c"), ("a/b/c", "link"), ("c", "a/b/c")):
                    try:
                        os.rename(source / old, source / new)
                    except OSError:
                        time.sleep(0.001)

        tenant = threading.Thread(target=rename)
        tenant.start()
        try:
            for number in range(20):
                (self.one, self.two)[number // 10].create(f"moving-{number}", source=claim)
            unless_aborted(self.two.controller.DeleteVolume, volume_id=claim)
        finally:
            stop.set()
            tenant.join()
        self.one.controller.DeleteVolume(volume_id=claim)
        self.assertEqual(self.unfinished(), [])
        claims = self.one.root / "kubernetes/claims"
        self.assertEqual(os.listdir(outside) + os.listdir(claims / "neighbour/data"), ["secret", "secret"])
        for clone in claims.glob("moving-*"):
            names = {name for _, directories, files in os.walk(clone / "data") for name in directories + files}
            self.assertLessEqual(names, {"a", "b", "c", "link", *map(str, range(30))})

    def test_clone_is_interrupted_and_repeated(self):
        claim = self.one.create("original").volume_id
        (self.one.publish(claim, "original") / "file").write_text("contents")
        # The driver's last command before it completes the clone waits until this test closes a FIFO.
        gate, program = self.directory / "gate", self.one.state / "bin/corral"
        os.mkfifo(gate)
        program.unlink()
        program.write_text(f'#!/bin/sh\ncase "$*" in *" {8 * MIB}") cat {gate};; esac\nexec {tool("corral")} "$@"\n')
        program.chmod(0o700)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            first = pool.submit(self.one.create, "interrupted", source=claim)
            with open(gate, "w"):
                self.refused(Code.ABORTED, self.two.controller.DeleteVolume, volume_id=claim)
                self.one.kill()
                self.refused(Code.UNAVAILABLE, first.result)
                self.refused(Code.NOT_FOUND, self.two.publish, "shared/interrupted", "interrupted")
                self.refused(Code.ABORTED, self.two.create, "interrupted", source=claim)
        wait_until(lambda: unless_aborted(self.two.create, "interrupted", source=claim), "the lock is free")
        self.one.start()
        self.assertEqual((self.one.publish("shared/interrupted", "interrupted") / "file").read_text(), "contents")
        self.assertEqual(self.unfinished(), [])

    def test_leftovers_are_removed(self):
        self.one.create("any")
        (self.one.root / "kubernetes/unfinished/abandoned/data").mkdir(parents=True)
        for driver in (self.one, self.two):
            driver.kill()
            driver.start()
        wait_until(lambda: not self.unfinished(), "the leader removes the claim")

    def test_journals_are_added(self):
        self.one.create("any")
        self.two.create("any")
        wait_until(lambda: len(json.loads(run(tool("corral"), "journals", "list", "--json", self.disk).stdout)) == 4,
                   "two journals are spare")


class Mounts(TwoNodes):
    """The tests replace the mount of node two. Node one keeps the cluster alive."""

    def setUp(self):
        self.claim = self.one.create("kept").volume_id
        self.target = self.two.publish(self.claim, "kept")

    def condition(self):
        return self.two.statistics(self.claim, self.target).volume_condition

    def test_the_mount_outlives_the_cgroup_of_the_driver(self):
        hierarchy = run("findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET", check=False).stdout.strip()
        own = pathlib.Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
        if not hierarchy or not os.access(hierarchy + own, os.W_OK):
            self.skipTest("this process cannot create a cgroup")
        pod = pathlib.Path(hierarchy + own, f"corral-csi-{os.getpid()}")
        pod.mkdir()
        self.addCleanup(pod.rmdir)
        self.two.end()
        self.two.start(f"--host-pid={os.getpid()}", prefix=["sh", "-c", f'echo 0 > {pod}/cgroup.procs; exec "$@"', "-"])
        self.addCleanup(self.two.start)
        self.addCleanup(self.two.kill)
        self.two.publish(self.claim, "kept")
        with open(self.target / "open", "wb", buffering=0) as file:
            self.two.kill()
            wait_until(lambda: not (pod / "cgroup.procs").read_text(), "the cgroup is empty")
            file.write(b"still works")
            os.fsync(file.fileno())

    def test_upgrade(self):
        self.two.process.terminate()
        self.assertEqual(self.two.process.wait(), 0)
        self.assertEqual(os.listdir(self.two.kubelet / "plugins_registry"), [])
        self.two.programs = self.directory / "newer"
        self.two.programs.mkdir()
        for name in ("corral-csi", "corral", "mount.corral", "mkfs.corral", "fsck.corral"):
            shutil.copy(tool(name), self.two.programs)
        with open(self.two.programs / "mount.corral", "ab") as program:
            program.write(b"newer")
        pid = self.two.mount_status()["pid"]
        with open(self.target / "open", "wb", buffering=0) as file:
            self.two.start("--upgrade-mounts")
            self.two.wait_for_log("upgraded the mount")
            file.write(b"still works")
            os.fsync(file.fileno())
        self.assertTrue(pathlib.Path(f"/proc/{pid}/exe").read_bytes().endswith(b"newer"))

    def test_stalled_and_crashed_mount(self):
        pid = self.two.mount_status()["pid"]
        os.kill(pid, signal.SIGSTOP)
        try:
            self.assertIn("does not reply", self.condition().message)
        finally:
            os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not self.condition().abnormal, "the mount has restarted", 60)
        (self.target / "after").write_text("the crash")

    def test_a_usage_poll_that_hangs_does_not_pin_the_claim(self):
        def waiting():
            return self.two.mount_status()["waiting"]

        # The poll's walk waits for a glock of the stopped node, while the mount of node two reports that it is healthy.
        run(tool("corral"), "config", "set", self.disk, "failure-timeout", "60s")
        self.addCleanup(run, tool("corral"), "config", "set", self.disk, "failure-timeout", "5s")
        pid = self.one.mount_status()["pid"]
        os.chmod(self.one.root / "kubernetes/claims/kept/data", 0o777)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            os.kill(pid, signal.SIGSTOP)
            try:
                poll = pool.submit(self.condition)
                wait_until(waiting, "the poll waits", 30)
                self.two.unpublish(self.claim, self.target)
                self.assertFalse(poll.done())
            finally:
                os.kill(pid, signal.SIGCONT)

    def test_pods_are_stopped_for_a_shutdown(self):
        inside = self.directory / "inside"
        inside.mkdir()
        script = (f"mount --bind {self.target} {inside}; trap 'echo saved > {inside}/last; exit' TERM; echo; "
                  "while :; do sleep 0.1; done")
        with subprocess.Popen(["unshare", "-m", "sh", "-c", script], stdout=subprocess.PIPE) as container:
            assert container.stdout and container.stdout.readline()
            run(tool("corral-csi"), "stop-pods", str(self.two.root.parent))
            container.kill()
        self.assertEqual((self.target / "last").read_text(), "saved\n")

    def test_dead_mount(self):
        second = self.two.publish(self.claim, "second")
        pid = self.two.mount_status()["pid"]
        supervisor = int(pathlib.Path(f"/proc/{pid}/stat").read_text().split()[3])
        os.kill(supervisor, signal.SIGKILL)
        wait_until(lambda: "not connected" in run("stat", "-f", str(second), check=False).stderr, "the mount is dead")
        wait_until(lambda: not self.two.mount_status().get("pid"), "its process has exited")
        failed = run(tool("mount.corral"), "-o", "addr=nonsense,lockholders=kill", self.disk, str(self.two.root),
                     check=False)
        self.assertRegex(failed.stderr, "(?s)replacing a dead mount.*nonsense")
        self.assertTrue(self.condition().abnormal)
        (self.two.publish(self.claim, "kept") / "after").write_text("a new mount")
        self.assertFalse(self.condition().abnormal)
        self.assertTrue(self.two.statistics(self.claim, second).volume_condition.abnormal)
        self.two.unpublish(self.claim, second)


class Refusals(DriverTest):
    def test_disks_that_are_not_formatted(self):
        disks = {name: self.blank_disk(name, 128 * MIB) for name in ("shared", "raw", "ext4", "volume")}
        with open(disks["raw"], "r+b") as disk:
            os.pwrite(disk.fileno(), b"x", 77 * MIB)
        run("mkfs.ext4", "-q", disks["ext4"])
        run(tool("mkfs.corral"), "-q", "-t", "other:volume", disks["volume"])
        before = {name: os.stat(disk).st_mtime_ns for name, disk in disks.items()}
        driver = Driver(self.directory, "one", {
            name: {"device": disk, "formatOn": "two" if name == "shared" else "one"} for name, disk in disks.items()})
        driver.start()
        self.addCleanup(driver.end)
        driver.wait_for_log(f"raw is not blank (byte {77 * MIB} ")
        driver.wait_for_log("ext4 is not blank")
        for name in ("shared", "raw", "ext4"):
            self.assertIn("not a GFS2 volume",
                          self.refused(Code.UNAVAILABLE, driver.create, "claim", parameters={"volume": name}))
            self.refused(Code.UNAVAILABLE, driver.controller.DeleteVolume, volume_id=f"{name}/claim")
            self.refused(Code.UNAVAILABLE, driver.publish, f"{name}/claim", "pod")
            self.assertEqual(os.listdir(driver.state / "volumes" / name), [])
        self.assertEqual({name: os.stat(disk).st_mtime_ns for name, disk in disks.items()}, before)
        run("mount", "-t", "tmpfs", "tmpfs", str(driver.root))
        self.refused(Code.FAILED_PRECONDITION, driver.create, "claim")
        self.assertIn("another corral-csi", run(*driver.command(), check=False).stderr)

    def test_full_volume(self):
        disk = self.blank_disk("small", 96 * MIB)
        run(tool("mkfs.corral"), "-q", "-t", "test:small", "-j", "3", "-J", "8", disk)
        driver = Driver(self.directory, "three", {"shared": {"device": disk}})
        driver.start()
        self.addCleanup(driver.end)
        claims = [driver.create(name, 48 * MIB).volume_id for name in ("first", "second")]
        first, second = (driver.publish(claim, claim.removeprefix("shared/")) for claim in claims)
        fill(first / "file")
        fill(second / "file", errno.ENOSPC)
        with self.assertRaisesRegex(OSError, "No space"):
            for number in range(10000):
                (second / str(number)).touch()
        self.refused(Code.RESOURCE_EXHAUSTED, driver.create, "third")
        self.assertEqual(driver.statistics(claims[1], second).usage[0].available, 0)
        self.assertIn("is full", driver.statistics(claims[1], second).volume_condition.message)
        driver.unpublish(claims[0], driver.publish(claims[0], "cleaner", volume_capability=ONCE))
        driver.unpublish(claims[0], first)
        driver.controller.DeleteVolume(volume_id=claims[0])
        wait_until(lambda: driver.controller.GetCapacity().available_capacity > 40 * MIB, "the space is free")
        fill(second / "file")
        self.refused(Code.RESOURCE_EXHAUSTED, driver.create, "third", 48 * MIB, source=claims[1])
        self.assertEqual(os.listdir(driver.root / "kubernetes/unfinished"), [])
        driver.create("third")

    def test_a_hardened_node_without_the_disk(self):
        def readiness():
            connection = http.client.HTTPConnection("127.0.0.1", port)
            connection.request("GET", "/")
            with connection.getresponse() as reply:
                return reply.status, reply.read().decode()

        disk, link, port = self.blank_disk("late", 96 * MIB), self.directory / "by-id", free_port()
        run(tool("mkfs.corral"), "-q", "-t", "test:late", "-j", "3", "-J", "8", disk)
        driver = Driver(self.directory, "four", {"shared": {"device": str(link)}})
        driver.state.mkdir()
        run("mount", "-t", "tmpfs", "-o", "noexec", "tmpfs", str(driver.state))
        driver.start(f"--health-port={port}")
        self.addCleanup(run, "umount", "-l", str(driver.state))
        self.addCleanup(driver.kill)
        with socket.socket(socket.AF_UNIX) as sidecar:
            sidecar.settimeout(60)
            sidecar.connect(str(driver.state / "controller/csi.sock"))
            while sidecar.recv(4096):
                pass
        self.assertFalse(driver.controller.Probe().ready.value)
        self.assertEqual(readiness()[0], 503)
        self.assertIn(str(link), readiness()[1])
        link.symlink_to(disk)
        wait_until(driver.controller.is_ready, "the node is ready")
        self.assertEqual(readiness()[0], 200)
        driver.create("claim")
        run("umount", str(driver.root))

    def test_bad_configuration(self):
        driver = Driver(self.directory, "two", {})
        volumes: Any
        for volumes, message in (
                ({"../up": {"device": "/disk"}}, "the name must be"), ({"a": {"device": "sdb"}}, "absolute path"),
                ({"a": {"device": "/disk", "format": True}}, "unknown field"), ({"a": "/disk"}, "expected an object"),
                ({"a": {"device": "/disk", "options": "noatime,localflocks"}}, "localflocks is not allowed"),
                ({"a": {"device": "/disk"}, "b": {"device": "/disk"}}, "two volumes")):
            driver.volumes = volumes
            done = run(*driver.command(), check=False)
            self.assertEqual(done.returncode, 1)
            self.assertIn(message, done.stderr)


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
