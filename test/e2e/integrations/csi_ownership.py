#!/usr/bin/python3
"""ReadWriteOnce claims through drains, restarts and fences, with the calls in kubelet's order."""

import contextlib
import fcntl
import os
import pathlib
import signal
import socket
import subprocess
import sys

import support
from cgroups import FORKER, entering, is_populated, make_cgroup
from csi_support import ONCE, Code, TwoNodes, capability, unless_refused
from iscsi import TARGET, Target
from support import run, tool, wait_until

ONE_POD = capability("SINGLE_NODE_SINGLE_WRITER")
# A container has its own mount of the target. This one keeps no file open, and ignores errors.
CONTAINER = """import os, sys, time
print(flush=True)
while True:
    try:
        with open(sys.argv[1] + "/log", "a") as log:
            log.write(f"{os.getpid()}\\n")
    except OSError:
        pass
    time.sleep(0.05)
"""
# A proxy for a mount's control socket. Like release 0.3.0, it has no release in its status.
OLDER_SOCKET = """import contextlib, os, socket, sys
path, real = sys.argv[1:]
listener = socket.create_server(path + ".proxy", family=socket.AF_UNIX)
os.rename(path + ".proxy", path)
print(flush=True)
while True:
    with contextlib.suppress(OSError), listener.accept()[0] as client, socket.socket(socket.AF_UNIX) as mount:
        mount.connect(real)
        if request := client.makefile("rb").readline():
            mount.sendall(request)
            client.sendall(mount.makefile("rb").readline().replace(b'"release"', b'"other"'))
"""


class Fences(TwoNodes):
    """Node two has the claim first, and suffers the faults."""

    target: Target

    @classmethod
    def devices(cls):
        """An image file cannot fence a stopped node. Each node has a portal of its own."""
        run("mount", "--make-shared", str(cls.directory))  # as under systemd
        target = cls.target = Target(cls.disk)
        cls.addClassCleanup(target.stop)
        target.administer("--op", "new", "--mode", "portal", "--param", f"portal=127.0.0.2:{target.port}")
        return [f"iscsi://127.0.0.{number}:{target.port}/{TARGET}/1?initiator=iqn.2026-11.corral.test:node-{number}"
                for number in (1, 2)]

    def setUp(self):
        # A driver closes its controller connections after a long outage. A sidecar then waits for Probe, too.
        for driver in (self.one, self.two):
            wait_until(driver.controller.is_ready, f"node {driver.name} is ready", 60)
        self.name = self.id().rpartition(".")[2].replace("_", "-")[:60]
        self.claim = self.one.create(self.name, volume_capabilities=[ONCE]).volume_id
        self.two.create("any")
        wait_until(lambda: not self.keeper(), "the keepers of the last test exit", 60)

    def publish(self, driver, pod="pod", use=ONCE):
        target = driver.publish(self.claim, pod, volume_capability=use)
        self.addCleanup(driver.unpublish, self.claim, target)
        return target

    def must_wait(self, driver, pod="pod", use=ONCE):
        message = self.refused(Code.FAILED_PRECONDITION, self.publish, driver, pod, use)
        self.assertFalse((driver.kubelet / "pods" / pod).exists())
        return message

    def take_over(self):
        wait_until(lambda: unless_refused(Code.FAILED_PRECONDITION, self.publish, self.one), "the claim is free", 60)
        return self.one.kubelet / "pods/pod"

    def start(self, *command, **how):
        process = subprocess.Popen(command, stdout=subprocess.PIPE, **how)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        assert process.stdout and process.stdout.readline()
        return process

    def container(self, source, program=CONTAINER):
        inside = self.directory / "inside"
        inside.mkdir(exist_ok=True)
        return self.start("unshare", "-m", "sh", "-c", 'mount --rbind "$1" "$2" && exec "$3" -c "$4" "$2"', "-",
                          source, inside, sys.executable, program)

    def condition(self, driver, target):
        return driver.statistics(self.claim, target).volume_condition

    def keeper(self):
        found = run("pgrep", "-nf", f"^{self.two.state}/bin/corral-keeper", check=False).stdout
        return int(found) if found else None

    def kill_keeper(self):
        keeper = self.keeper()
        os.kill(keeper, signal.SIGKILL)
        wait_until(lambda: not pathlib.Path(f"/proc/{keeper}/exe").exists(), "the keeper exits")
        return keeper

    @contextlib.contextmanager
    def without_driver(self):
        self.two.kill()
        try:
            yield
        finally:
            self.two.start()

    @contextlib.contextmanager
    def stopped(self, pid):
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    @contextlib.contextmanager
    def rejoining(self):
        """Gives the mount's process, and waits for the next incarnation at the end."""
        before = self.two.mount_status()
        old = before["cluster"]["incarnation"]
        yield before["pid"]
        wait_until(lambda: self.two.mount_status().get("cluster", {}).get("incarnation", old) != old,
                   "the node rejoins", 90)

    def wait_for_hold(self):
        wait_until(lambda: "corral-keeper must stop the pods" in
                   run(tool("corral"), "status", "--json", str(self.two.root), check=False).stdout, "the hold", 60)

    def fence_and_move(self):
        with self.rejoining() as mount, self.stopped(mount):
            return self.take_over()

    def sub_path(self, target):
        """kubelet unmounts it once."""
        place = self.two.kubelet / "pods/volume-subpaths" / self.name
        for directory in (place, target / "sub"):
            directory.mkdir(parents=True)
        run("sync", str(target))
        run("mount", "--bind", str(target / "sub"), str(place))
        self.addCleanup(place.rmdir)
        self.addCleanup(run, "umount", str(place))
        return place

    def file_sub_path(self, target):
        place = self.two.kubelet / "pods/volume-subpaths" / f"{self.name}.file"
        place.parent.mkdir(exist_ok=True)
        place.touch()
        (target / "single").write_text("before")
        run("sync", str(target / "single"), str(target))
        run("mount", "--bind", str(target / "single"), str(place))
        self.addCleanup(place.unlink)
        self.addCleanup(run, "umount", str(place))
        return place

    def assert_unwritable(self, *places):
        for place in places:
            self.assertIn(str(place), self.two.mounts())
            self.assertRaises(OSError, (place / "late").touch)

    def delete(self):
        self.one.controller.DeleteVolume(volume_id=self.claim)

    def publish_as_old_release(self, driver, letter):
        """Release 0.2.0 leaves only a bind mount. Release 0.4.0 records such a claim under one of three letters."""
        driver.kill()
        if letter:
            (driver.state / f"published/shared/{self.name}.use").write_text(letter + self.name)
        target = driver.kubelet / "pods/pod"
        target.mkdir(exist_ok=True)
        run("mount", "--bind", f"{driver.root}/kubernetes/claims/{self.name}/data", str(target))
        self.addCleanup(driver.unpublish, self.claim, target)
        driver.start()
        driver.unpublish(self.claim, driver.kubelet / "pods/none")  # returns when the driver has seen the mount
        return target


class Ownership(Fences):
    def test_drain(self):
        for mode in ("SINGLE_NODE_MULTI_WRITER", "SINGLE_NODE_SINGLE_WRITER", "SINGLE_NODE_WRITER"):
            old = self.publish(self.two, use=capability(mode))
            self.assertIn("node two", self.must_wait(self.one, use=capability(mode)))
            self.two.unpublish(self.claim, old)
            new = self.publish(self.one, use=capability(mode))
            self.assertIn("node one", self.must_wait(self.two))
            self.one.unpublish(self.claim, new)

    def test_the_last_user_releases(self):
        first, second = (self.publish(self.two, pod) for pod in ("first", "second"))
        container = self.container(second)
        for target in (first, second):
            self.two.unpublish(self.claim, target)
            self.must_wait(self.one)
        container.kill()
        self.take_over()

    def test_restart_and_upgrade(self):
        target = self.publish(self.two)
        container = self.container(target)
        self.two.kill()
        self.must_wait(self.one)
        run(tool("corral"), "upgrade", str(self.two.root))
        self.must_wait(self.one)
        self.two.start()
        self.publish(self.two)
        self.must_wait(self.one)
        self.assertIsNone(container.poll())
        container.kill()
        container.wait()
        self.two.unpublish(self.claim, target)
        self.publish(self.one)

    def test_killed_keeper(self):
        target = self.publish(self.two)
        with self.without_driver():
            keeper = self.kill_keeper()
            self.must_wait(self.one)
        self.two.wait_for_log("corral-keeper was killed")
        self.publish(self.two)
        self.assertNotEqual(self.keeper(), keeper)
        (target / "file").touch()

    def test_fence_without_the_driver(self):
        target = self.publish(self.two)
        shared = self.two.publish("shared/any", "bystander")
        self.addCleanup(self.two.unpublish, "shared/any", shared)
        sub_path = self.sub_path(target)
        users = [self.container(target), self.container(sub_path),
                 self.start(sys.executable, "-c", CONTAINER, ".", cwd=target / "sub")]
        # The mount would kill a writer.
        bystander = self.container(shared, "import signal; print(flush=True); signal.pause()")
        self.two.kill()
        try:
            new = self.fence_and_move()
            self.assertEqual([user.wait(10) for user in users], [-signal.SIGKILL] * 3)
            self.assertIsNone(bystander.poll())
            self.assert_unwritable(target)
            wait_until(lambda: run("findmnt", "-no", "SOURCE", str(sub_path), check=False).stdout == "corral-moved\n",
                       "one cover replaces the subPath", 60)
            self.assert_unwritable(target, sub_path)
            (shared / "late").touch()
        finally:
            self.two.start()
        self.two.wait_for_log("has moved to node one")
        self.assertIn("has moved", self.condition(self.two, target).message)
        self.refused(Code.FAILED_PRECONDITION, self.publish, self.two)
        # The old pod stays out even when a new pod brings the claim back.
        self.one.unpublish(self.claim, new)
        (self.publish(self.two, "new", capability("SINGLE_NODE_SINGLE_WRITER")) / "file").touch()
        self.assertRaises(OSError, (target / "late").touch)

    def test_container_that_forks_rapidly(self):
        """The forks are in a sandbox without the claim. Another container shares its cgroup with the runtime."""
        target = self.publish(self.two)
        plain = self.container(target)
        own, shared = make_cgroup(self), make_cgroup(self)
        runtime = self.start(*entering(shared), "sh", "-c", "echo; exec sleep infinity")
        (shared / "cgroup.procs").write_text(str(plain.pid))
        script = """mount --rbind "$0" "$1"; unshare -m sh -ec 'umount -nl "$0"; exec "$@"' "$@" & wait"""
        pod = subprocess.Popen([*entering(own), "unshare", "-m", "sh", "-ec", script, target, self.directory / "inside",
                                *FORKER, own], stdout=subprocess.PIPE)
        assert pod.stdout and self.enterContext(pod.stdout).readline()
        with self.rejoining() as mount:
            os.kill(mount, signal.SIGKILL)
        self.assertEqual([user.wait(10) for user in (pod, plain)], [-signal.SIGKILL] * 2)
        wait_until(lambda: not is_populated(own), "the cgroup is unpopulated")
        self.assertIsNone(runtime.poll())

    def test_crash_without_a_move(self):
        target = self.publish(self.two)
        sub_path = self.sub_path(target)
        with self.without_driver():
            for _ in range(2):
                container = self.container(target)
                sender, queue = socket.socketpair()
                with self.rejoining() as mount, sender, queue:
                    # A lock that no process has open delays the rejoin.
                    with open(self.two.root / "delay", "w") as file:
                        fcntl.flock(file, fcntl.LOCK_EX)
                        socket.send_fds(sender, [b"x"], [file.fileno()])
                    os.kill(mount, signal.SIGKILL)
                    self.assertEqual(container.wait(60), -signal.SIGKILL)
                    wait_until(lambda: not list(self.two.state.glob("published/shared/keeper-*")), "the covers", 60)
                    self.assert_unwritable(target, sub_path)
                    too_early = self.container(target)
                self.assertEqual(too_early.wait(60), -signal.SIGKILL)
                run("flock", str(self.two.state / "published/shared"), "true")  # the keeper has finished
                for place in (target, sub_path):
                    (place / "file").touch()
                (target / "sub/through-the-target").touch()
                self.must_wait(self.one)
        self.assertFalse(self.condition(self.two, target).abnormal)

    @contextlib.contextmanager
    def crashed(self):
        """The body runs between the keeper's covers and the rejoin, which a lock that no process has open delays."""
        sender, queue = socket.socketpair()
        with self.rejoining() as mount, sender, queue:
            with open(self.two.root / "delay", "w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                socket.send_fds(sender, [b"x"], [file.fileno()])
            os.kill(mount, signal.SIGKILL)
            wait_until(lambda: not list(self.two.state.glob("published/shared/keeper-*")), "the covers", 60)
            yield

    def test_sub_path_of_a_file(self):
        target = self.publish(self.two)
        place = self.file_sub_path(target)
        with self.crashed():
            self.assertRaisesRegex(OSError, "Read-only", place.write_text, "early")
        wait_until(lambda: not self.condition(self.two, target).abnormal, "the claim is back", 60)
        run("flock", str(self.two.state / "published/shared"), "true")  # all covers are gone
        place.write_text("after")
        run("sync", str(place))
        self.assertEqual((target / "single").read_text(), "after")
        new = self.fence_and_move()
        wait_until(lambda: not (self.two.state / f"published/shared/{self.name}.use").exists(), "the release", 60)
        self.assertRaisesRegex(OSError, "Read-only", place.write_text, "late")
        self.assertEqual((new / "single").read_text(), "after")

    def test_deleted_sub_path(self):
        """Without the cover, the host's directory would show."""
        target = self.publish(self.two)
        place = self.sub_path(target)
        (target / "sub").rmdir()
        with self.crashed():
            self.assert_unwritable(place)
        wait_until(lambda: not self.condition(self.two, target).abnormal, "the claim is back", 60)
        self.assert_unwritable(place)

    def test_crash_during_a_release(self):
        """If the driver waited in the mount, the rejoin would come only after all waiting requests had failed."""
        target = self.publish(self.two)
        other = self.two.publish("shared/any", "needs-the-keeper", volume_capability=ONCE)
        self.addCleanup(self.two.unpublish, "shared/any", other)
        run(tool("corral"), "freeze", str(self.one.root))
        with self.rejoining() as mount:
            try:
                # The release blocks, and the upkeep queues up behind it.
                self.two.unpublish(self.claim, target)
                os.kill(mount, signal.SIGKILL)
                wait_until(lambda: not pathlib.Path(f"/proc/{mount}/exe").exists(), "the mount process exits", 45)
            finally:
                run(tool("corral"), "thaw", str(self.one.root))
            (self.two.root / "bystander").mkdir()
        self.take_over()

    def test_fence_after_the_keeper_was_killed(self):
        target = self.publish(self.two)
        container = self.container(target)
        with self.rejoining() as mount, self.without_driver():
            self.kill_keeper()
            with self.stopped(mount):
                log = self.take_over() / "log"
                log.write_text("moved")
            self.wait_for_hold()
            self.assert_unwritable(target)
        self.assertEqual(container.wait(10), -signal.SIGKILL)
        self.two.wait_for_log(f"{self.name} has moved")
        self.assert_unwritable(target)
        self.assertEqual(log.read_text(), "moved")

    def test_mount_of_a_retired_release(self):
        self.publish(self.two)
        self.assertIn("release", self.two.mount_status())
        for driver in (self.one, self.two):
            self.assertNotIn("upgrade the mount", driver.log.read_text())
        device = self.two.root.stat().st_dev
        path = f"/run/corral/{os.major(device)}:{os.minor(device)}.sock"
        os.link(path, f"{path}.real")
        try:
            self.start(sys.executable, "-c", OLDER_SOCKET, path, f"{path}.real")
            self.two.wait_for_log("upgrade the mount")
        finally:
            os.rename(f"{path}.real", path)

    def test_stopped_keeper(self):
        target = self.publish(self.two)
        with self.rejoining() as mount, self.without_driver(), self.stopped(self.keeper()):
            os.kill(mount, signal.SIGKILL)
            self.wait_for_hold()
        wait_until(lambda: not self.condition(self.two, target).abnormal, "the claim is back", 60)

    def test_delete_in_use(self):
        for driver, use in ((self.two, ONCE), (self.two, capability()), (self.one, capability())):
            target = self.publish(driver, use=use)
            self.assertIn(f"node {driver.name}; delete its pods", self.refused(Code.FAILED_PRECONDITION, self.delete))
            (target / "file").touch()
            driver.unpublish(self.claim, target)
        self.delete()

    def test_delete_after_a_reinstallation(self):
        target = self.publish(self.two, use=capability())
        with self.without_driver():
            run("umount", str(target))
            (self.two.state / f"published/shared/{self.name}.use").unlink()
            self.refused(Code.FAILED_PRECONDITION, self.delete)
        wait_until(lambda: unless_refused(Code.FAILED_PRECONDITION, self.delete), "the claim is deleted", 90)

    def test_delete_during_a_fence(self):
        target = self.publish(self.two)
        sub_path = self.sub_path(target)
        with self.rejoining() as mount, self.stopped(mount):
            wait_until(lambda: unless_refused(Code.FAILED_PRECONDITION, self.delete), "the claim is deleted", 60)
        wait_until(lambda: not (self.two.state / f"published/shared/{self.name}.use").exists(), "the release", 60)
        self.refused(Code.NOT_FOUND, self.publish, self.two)
        self.assert_unwritable(target, sub_path)
        self.assertIn("deleted", self.condition(self.two, target).message)

    def check_end_of_mount(self, end):
        target = self.publish(self.two)
        shared = self.two.publish("shared/any", "bystander")
        self.addCleanup(self.two.unpublish, "shared/any", shared)
        mount = self.two.mount_status()["pid"]
        end(mount)
        wait_until(lambda: not pathlib.Path(f"/proc/{mount}/exe").exists(), "the mount process exits", 45)
        self.assert_unwritable(target, shared)
        new = self.take_over()
        self.refused(Code.FAILED_PRECONDITION, self.publish, self.two)
        self.assert_unwritable(target)
        self.assertTrue(self.condition(self.two, target).abnormal)
        self.one.unpublish(self.claim, new)
        (self.publish(self.two) / "file").touch()

    def test_terminated_mount(self):
        self.check_end_of_mount(lambda mount: os.kill(mount, signal.SIGTERM))

    def test_aborted_mount(self):
        self.check_end_of_mount(lambda _: run("umount", "-f", str(self.two.root), check=False))

    def test_unknown_use(self):
        for letter in ("", "i", "g", "c"):
            target = self.publish_as_old_release(self.two, letter)
            self.two.wait_for_log(f"{self.name} was mounted by release 0.2.0")
            self.assertIn("delete its pods on this node", self.must_wait(self.two, "new"))
            self.refused(Code.FAILED_PRECONDITION, self.delete)
            (target / "file").touch()
            self.two.unpublish(self.claim, target)
            new = self.publish(self.two, "new")
            self.must_wait(self.one)
            self.two.unpublish(self.claim, new)

    def test_a_second_access_mode(self):
        self.claim = self.one.create("both", volume_capabilities=[ONCE, capability()]).volume_id
        self.publish(self.one)
        self.publish(self.two)

    def test_one_directory_in_two_modes(self):
        (self.one.root / "twice").mkdir()
        self.claim = "shared:/twice"
        for first, second in ((ONE_POD, capability()), (ONE_POD, ONCE), (capability(), ONE_POD)):
            target = self.publish(self.two, use=first)
            for driver in (self.one, self.two):
                self.must_wait(driver, "second", second)
            self.publish(self.two, use=first)
            self.two.unpublish(self.claim, target)

    def test_static_volume(self):
        directory = self.one.root / "Old data/db"
        directory.mkdir(parents=True)
        (directory / "file").write_text("in place")
        (self.one.root / "link").symlink_to("Old data")
        for path in ("/", "/missing", "/link/db", "/Old data/db/", "/Old data/./db", "/Old data/db/file", "/..",
                     "/kubernetes", "/kubernetes/claims/any/data"):
            self.refused(Code.NOT_FOUND, self.one.publish, f"shared:{path}", "pod")
        self.claim = "shared:/Old data/db"
        target = self.publish(self.two)
        self.must_wait(self.one)
        self.assertFalse(self.condition(self.two, target).abnormal)
        self.refused(Code.INVALID_ARGUMENT, self.one.controller.DeleteVolume, volume_id=self.claim)
        self.assertEqual((self.fence_and_move() / "file").read_text(), "in place")
        self.assertRaises(OSError, (target / "late").touch)


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
