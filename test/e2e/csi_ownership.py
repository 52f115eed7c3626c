#!/usr/bin/python3
"""ReadWriteOnce claims through drains, restarts and fences, with the calls in kubelet's order."""

import os
import pathlib
import signal
import subprocess
import sys

import support
from csi_support import ONCE, Code, TwoNodes, capability, unless_refused
from iscsi import TARGET, Target
from support import run, tool, wait_until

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


class Ownership(TwoNodes):
    """Node two has the claim first, and suffers the faults."""

    @classmethod
    def devices(cls):
        """An image file cannot fence a stopped node. Each node has a portal of its own."""
        target = Target(cls.disk)
        cls.addClassCleanup(target.stop)
        target.administer("--op", "new", "--mode", "portal", "--param", f"portal=127.0.0.2:{target.port}")
        return [f"iscsi://127.0.0.{number}:{target.port}/{TARGET}/1?initiator=iqn.2026-11.corral.test:node-{number}"
                for number in (1, 2)]

    def setUp(self):
        self.name = self.id().rpartition(".")[2].replace("_", "-")[:60]
        self.claim = self.one.create(self.name, volume_capabilities=[ONCE]).volume_id
        self.two.create("any")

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

    def container(self, source):
        inside = self.directory / "inside"
        inside.mkdir(exist_ok=True)
        return self.start("unshare", "-m", "sh", "-c", 'mount --rbind "$1" "$2" && exec "$3" -c "$4" "$2"', "-",
                          source, inside, sys.executable, CONTAINER)

    def condition(self, driver, target):
        return driver.statistics(self.claim, target).volume_condition

    def keeper(self):
        [pid] = run("pgrep", "-nf", f"^{self.two.state}/bin/corral-keeper").stdout.split()
        return int(pid)

    def fence_and_move(self):
        before = self.two.mount_status()
        os.kill(before["pid"], signal.SIGSTOP)
        try:
            return self.take_over()
        finally:
            os.kill(before["pid"], signal.SIGCONT)
            old = before["cluster"]["incarnation"]
            wait_until(lambda: self.two.mount_status().get("cluster", {}).get("incarnation", old) != old,
                       "the node rejoins", 90)

    def publish_as_old_release(self, driver):
        """Release 0.2.0 leaves only a bind mount."""
        driver.kill()
        target = driver.kubelet / "pods/pod"
        target.mkdir()
        run("mount", "--bind", f"{driver.root}/kubernetes/claims/{self.name}/data", str(target))
        self.addCleanup(driver.unpublish, self.claim, target)
        driver.start()
        driver.unpublish(self.claim, driver.kubelet / "pods/none")  # returns when the driver has seen the mount
        return target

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
        self.two.kill()
        keeper = self.keeper()
        os.kill(keeper, signal.SIGKILL)
        wait_until(lambda: not pathlib.Path(f"/proc/{keeper}/exe").exists(), "the keeper exits")
        self.must_wait(self.one)
        self.two.start()
        self.publish(self.two)
        self.assertNotEqual(self.keeper(), keeper)
        (target / "file").touch()

    def test_fence_without_the_driver(self):
        target = self.publish(self.two)
        shared = self.two.publish("shared/any", "bystander")
        self.addCleanup(self.two.unpublish, "shared/any", shared)
        sub_path = self.two.kubelet / "pods/sub-path"
        for directory in (sub_path, target / "sub"):
            directory.mkdir()
        run("sync", str(target))
        run("mount", "--bind", str(target / "sub"), str(sub_path))
        self.addCleanup(run, "sh", "-c", f"while umount {sub_path}; do :; done")
        users = [self.container(target), self.container(sub_path),
                 self.start(sys.executable, "-c", CONTAINER, ".", cwd=target / "sub")]
        bystander = self.container(shared)
        self.two.kill()
        try:
            new = self.fence_and_move()
            self.assertEqual([user.wait(10) for user in users], [-signal.SIGKILL] * 3)
            self.assertIsNone(bystander.poll())
            for place in (target, sub_path):
                self.assertRaises(OSError, (place / "late").touch)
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

    def test_crash_without_a_move(self):
        target = self.publish(self.two)
        container = self.container(target)
        self.two.kill()
        try:
            os.kill(self.two.mount_status()["pid"], signal.SIGKILL)
            self.assertEqual(container.wait(20), -signal.SIGKILL)
            wait_until(lambda: self.two.mount_status().get("pid"), "the node rejoins", 60)
            too_early = self.container(target)
        finally:
            self.two.start()
        self.assertEqual(too_early.wait(20), -signal.SIGKILL)
        self.assertFalse(self.condition(self.two, target).abnormal)
        (target / "file").touch()
        self.must_wait(self.one)

    def test_inherited_on_one_node(self):
        target = self.publish_as_old_release(self.two)
        self.must_wait(self.one)
        self.one.unpublish(self.claim, self.publish(self.one, use=capability()))
        self.two.unpublish(self.claim, target)
        self.publish(self.one)

    def test_inherited_on_two_nodes(self):
        first, second = (self.publish_as_old_release(driver) for driver in (self.one, self.two))
        self.two.wait_for_log("in use on another node too")
        for driver in (self.one, self.two):
            target = self.publish(driver)
            (target / driver.name).touch()
            self.assertIn("multinode", self.condition(driver, target).message)
        self.one.unpublish(self.claim, first)
        wait_until(lambda: not self.condition(self.two, second).abnormal, "the warning ends")
        self.must_wait(self.one)
        self.publish(self.one, use=capability("SINGLE_NODE_MULTI_WRITER", mount_flags=["multinode"]))

    def test_a_second_access_mode(self):
        self.claim = self.one.create("both", volume_capabilities=[ONCE, capability()]).volume_id
        self.publish(self.one)
        self.publish(self.two)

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
    support.main()
