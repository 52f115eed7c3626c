#!/usr/bin/env python3
"""Mount options on the volume, settings that change under a running cluster, and what status says of both."""

import contextlib
import errno
import json
import os
import shutil
import signal
import subprocess
import time

import support
from cluster import FAILURE_TIMEOUT_SECONDS, ClusterTest, LunTest, Node, read, status, write
from handover import process_of, upgrade
from iscsi import free_port
from lock_stories import User
from support import run, tool, wait_until

DATABASE = "oncrash=restart,lockholders=kill,lostwriters=kill"


def corral(*arguments, check=True):
    return run(tool("corral"), *arguments, check=check)


def slots(target):
    return {node["name"]: node for node in status(target)[1]["cluster"]["nodes"]}


def after_rejoin(node, cause):
    before = node.said().count("rejoined the cluster")
    cause()
    wait_until(lambda: node.said().count("rejoined the cluster") > before, f"{node.name} rejoins", 90)


def crash(node):
    after_rejoin(node, lambda: os.kill(process_of(node.root), signal.SIGKILL))


class VolumeOptions(ClusterTest):
    nodes_count = 2

    def store(self, options, target=None):
        return corral("config", "set", target or self.image, "mount-options", options).stdout

    def mount(self, *options):
        node = self.new_node(*options)
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def lock(self, node):
        write(node.path("lock"), b"", sync=True)
        holder = User(self, node.path("lock"))
        holder.answer()
        self.assertEqual(holder.ask("flock exclusive"), "ok")
        return holder

    def test_mkfs_and_doctor_ask_for_no_profile(self):
        mkfs = (tool("mkfs.corral"), "-O", "-t", "test:cluster", "-j", "2", "-J", "8", self.image)
        self.assertNotIn("mount-options", run(*mkfs).stdout + corral("doctor", self.image, check=False).stdout)
        self.assertIn("database, vm or files", run(*mkfs, "--for", "web", check=False).stderr)
        self.assertIn(DATABASE, run(*mkfs, "--for", "database").stdout)
        self.assertEqual(corral("config", "get", self.image, "mount-options").stdout, DATABASE + "\n")

    def test_every_node_gets_them_and_the_command_line_wins(self):
        self.store("database,nosuid")
        one, two = self.mount(), self.mount("lostwriters=keep,suid")
        self.assertEqual({name: slot["mount_options"] for name, slot in slots(self.image).items()},
                         {one.name: "nosuid", two.name: "lostwriters=keep"})
        self.assertIn("options nosuid", corral("status", two.root).stdout)
        run(tool("mount.corral"), "-o", "remount,nodev", self.image, one.root)
        self.assertEqual([bool(os.statvfs(node.root).f_flag & os.ST_NOSUID) for node in self.nodes], [True, False])
        holder = self.lock(one)
        crash(one)
        self.assertEqual(holder.process.wait(timeout=10), -signal.SIGKILL)
        self.umount_all()
        run(tool("mount.corral"), "-o", "lockproto=lock_nolock", self.image, one.root)
        self.assertTrue(os.statvfs(one.root).f_flag & os.ST_NOSUID)
        run("umount", one.root)

    def test_programs_and_addresses_are_refused(self):
        for options in ("events=/tmp", "files,services", "addr=192.0.2.1", "commit=never", "databse"):
            self.assertEqual(corral("config", "set", self.image, "mount-options", options, check=False).returncode, 8)
        self.assertEqual(corral("config", "get", self.image, "mount-options").stdout, "\n")

    def test_online_change(self):
        self.store("lockholders=wait")
        one, two = self.mount(), self.mount("lockholders=wait")
        said = self.store("lockholders=kill", two.root)
        self.assertIn(f"in effect on {one.name}\n", said)
        self.assertIn(f"node {two.name} overrides", said)
        # The successors of an upgrade and of a crash need the option before they can read the volume.
        upgrade(one.root)
        holder = self.lock(one)
        crash(one)
        self.assertEqual(holder.process.wait(timeout=10), -signal.SIGKILL)
        said = self.store("files,quota=on")
        self.assertEqual(said.count("needs a new mount"), 2, said)
        self.assertIn("corral quota check", said)
        one.umount()
        one.start()
        wait_until(one.ready, "the new mount", 90)
        for command in ("status", "doctor"):
            said = corral(command, one.root, check=False).stdout
            self.assertIn(f"node {two.name} does not have the volume's current mount options", said)
            self.assertIn(f"quota=on is in effect on {one.name}, but not on {two.name}", said)
        self.umount_all()

    def test_options_that_void_a_guarantee(self):
        one, _ = self.mount("localflocks"), self.mount("noacl")
        found = status(one.root)[1]["cluster"]["differences"]
        self.assertEqual([text.split()[1] for text in found], ["localflocks", "noacl"])
        self.umount_all()

    def test_replaced_program(self):
        node = self.new_node()
        node.command[0] = shutil.copy(tool("mount.corral"), self.folder)
        node.start()
        wait_until(node.ready, "the mount", 90)
        self.assertNotIn("has been replaced", corral("status", node.root).stdout)
        os.unlink(node.command[0])
        shutil.copy(tool("mount.corral"), self.folder)
        for command in ("status", "doctor"):
            self.assertIn("has been replaced", corral(command, node.root, check=False).stdout)
        corral("upgrade", node.root)
        self.assertNotIn("has been replaced", corral("status", node.root).stdout)
        self.umount_all()

    def test_a_stat_is_one_request_and_stays_right(self):
        self.store("files")
        one, two = self.mount_all()

        def requests():
            return sum(json.loads(os.getxattr(one.root, "corral.statistics"))["requests"].values())

        write(one.path("file"), b"")
        before = requests()
        for _ in range(1000):
            os.stat(one.path("file"))
        self.assertLess(requests() - before, 1200)
        for size in range(1, 300):
            os.truncate(two.path("file"), size)
            self.assertEqual(os.stat(one.path("file")).st_size, size)
            if size % 100 == 0:
                crash(one)
        self.umount_all()


class MountedVolume(ClusterTest):
    """An option is applied or refused."""

    def prepare(self):
        self.device = run("losetup", "--find", "--show", self.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", self.device, check=False)
        corral("config", "set", self.device, "fence", "manual")
        self.given = f"addr=127.0.0.1,port={free_port()},noatime"

    def mount_first(self, device):
        node = self.keep(Node(self.folder, 1, device, self.given))
        node.start()
        wait_until(node.ready, "the mount", 90)
        return node

    def check_refusals(self, device, directory, *more):
        for option in ("lockholders=wait", "lostwriters=keep", "quota=on", "dirsync", *more):
            done = run(tool("mount.corral"), "-o", f"{self.given},{option}", device, directory, check=False)
            self.assertEqual(done.returncode, 32, option)
            self.assertIn(f"option {option}: this cannot change", done.stderr)

    def test_same_directory(self):
        node = self.mount_first(self.image)
        for options in (self.given, "rw"):
            run(tool("mount.corral"), "-o", options, self.image, node.root)
        self.check_refusals(self.image, node.root, "sync", "ro", "noexec")
        node.umount()

    def test_second_directory(self):
        node = self.mount_first(self.device)
        second = os.path.join(self.folder, "second")
        os.mkdir(second)
        self.addCleanup(run, "umount", "-l", second, check=False)
        self.check_refusals(self.device, second, "sync", "relatime")
        self.assertFalse(os.path.ismount(second))
        self.assertEqual(run(tool("mount.corral"), "-o", self.given + ",ro", self.device, second).stderr, "")
        self.assertTrue(os.statvfs(second).f_flag & os.ST_RDONLY)
        run(tool("mount.corral"), "-o", self.given + ",ro", self.device, second)
        self.assertIn("already", run(tool("mount.corral"), "-o", self.given, self.device, second, check=False).stderr)
        run("umount", second)
        self.assertFalse(os.path.ismount(second))
        node.umount()

    def test_remount(self):
        node = self.mount_first(self.image)

        def read_sets_atime():
            write(node.path("file"), b"contents")
            os.utime(node.path("file"), (1, 1))
            os.read(file := os.open(node.path("file"), os.O_RDONLY | os.O_DIRECT), 8)
            os.close(file)
            return os.stat(node.path("file")).st_atime != 1

        self.assertFalse(read_sets_atime())
        run(tool("mount.corral"), "-o", "remount,strictatime", self.image, node.root)
        self.assertTrue(read_sets_atime())
        crash(node)
        self.assertTrue(read_sets_atime())
        self.given += ",remount"
        run(tool("mount.corral"), "-o", self.given, self.image, node.root)
        self.assertFalse(read_sets_atime())
        self.check_refusals(self.image, node.root)
        node.umount()

    def test_a_remount_that_bypasses_the_helper(self):
        node = self.mount_first(self.device)
        run("mount", "-i", "-o", "remount,sync,noexec,relatime", self.device, node.root)
        wait_until(lambda: status(node.root)[1]["mount"]["options"] == "sync,noexec", "status follows")
        os.mkdir(node.path("directory"))
        node.kill()
        node.start()
        wait_until(node.ready, "the next mount", 90)
        self.assertEqual(os.listdir(node.root), ["directory"])
        node.umount()

    def test_options_that_mount_does_not_pass_on_win(self):
        corral("config", "set", self.device, "mount-options", "vm,nosuid,nodev,noexec,sync")
        root, fstab = (os.path.join(self.folder, name) for name in ("root", "fstab"))
        os.mkdir(root)
        support.install_helpers(self)
        self.addCleanup(run, "umount", "-l", root, check=False)
        write(fstab, f"{self.device} {root} corral defaults,addr=127.0.0.1,port={free_port()},suid,atime\n".encode())

        def generic_options():
            shown = status(root)[1]["mount"]["options"].split(",")
            return set(shown) & {"nosuid", "nodev", "noexec", "sync", "noatime"}

        run("mount", "--fstab", fstab, "-vo", "exec", root)
        self.assertEqual(generic_options(), {"nodev", "sync"})
        upgrade(root)
        self.assertEqual(generic_options(), {"nodev", "sync"})
        run("mount", "--fstab", fstab, "-o", "remount,async,exec", root)
        self.assertEqual(generic_options(), {"nodev"})
        run("umount", root)


class OnLun(LunTest):
    nodes_count = 2

    def fence(self, node):
        after_rejoin(node, lambda: corral("fence", "node", self.bystander(), node.name))

    def test_failure_timeout(self):
        one, two = self.mount_all()
        self.assertIn("in effect on node-1, node-2\n", self.set_timeout(one.root, 4 * FAILURE_TIMEOUT_SECONDS))
        two.send_signal(signal.SIGSTOP)
        time.sleep(2 * FAILURE_TIMEOUT_SECONDS)
        two.send_signal(signal.SIGCONT)
        write(two.path("file"), b"not fenced")
        self.assertIn("in effect on node-1, node-2\n", self.set_timeout(self.bystander(), FAILURE_TIMEOUT_SECONDS))
        self.assertEqual({slot["failure_timeout_ms"] for slot in slots(one.root).values()},
                         {1000 * FAILURE_TIMEOUT_SECONDS})
        self.assertNotIn("fenced", one.said())
        self.assertEqual(corral("config", "set", one.root, "quorum", "majority", check=False).returncode, 8)
        self.umount_all()

    def set_timeout(self, target, seconds):
        said = corral("config", "set", target, "failure-timeout", f"{seconds}s").stdout
        return said.replace("node-2, node-1", "node-1, node-2")

    def test_health_check(self):
        one, _ = self.mount_all()
        for setting, value in (("failures", "1"), ("interval", "1s"), ("program", "/bin/false")):
            corral("config", "set", one.root, f"health-{setting}", value)
        wait_until(lambda: {slot["health"] for slot in slots(one.root).values()} == {0}, "the check runs")
        corral("config", "set", one.root, "health-program", "none")
        self.assertEqual({slot["health"] for slot in slots(one.root).values()}, {100})
        self.umount_all()

    def test_renumbered_network(self):
        """The storage network and a third one are dead ends between the nodes."""
        corral("config", "set", self.bystander(), "failure-timeout", "5s")

        def addresses(verb, subnet):
            for number, name in enumerate(self.network.names[:2], 1):
                run("ip", "-n", name, "addr", verb, f"{subnet}.{number + 1}/24", "dev", "eth0")

        for number, name in enumerate(self.network.names[:2], 1):
            other = f"{self.network.subnet}.{4 - number}"
            run("ip", "-n", name, "neigh", "add", other, "lladdr", "02:00:00:00:00:99", "dev", "eth0")
            run("ip", "-n", name, "neigh", "add", f"192.0.2.{4 - number}", "lladdr", "02:00:00:00:00:99", "dev", "eth0")
        addresses("add", "192.0.2")
        addresses("add", "198.51.100")
        one, two = self.mount_all()
        incarnations = {name: slot["incarnation"] for name, slot in slots(one.root).items()}
        addresses("add", "203.0.113")
        addresses("del", "198.51.100")
        for turn, node in enumerate((one, two, one)):
            write(node.path("file"), bytes([turn]))
        self.assertEqual(read(two.path("file")), bytes([2]))
        after = slots(one.root)
        self.assertEqual({name: slot["incarnation"] for name, slot in after.items()}, incarnations)
        self.assertEqual(after[one.name]["addresses"][1:], ["192.0.2.2", "203.0.113.2"])
        self.umount_all()

    def test_renumbered_storage_network(self):
        corral("config", "set", self.bystander(), "failure-timeout", "5s")
        one, two = self.mount_all()
        host, subnet = self.network.names[1], self.network.subnet
        run("ip", "netns", "exec", host, "sysctl", "net.ipv4.conf.eth0.promote_secondaries=1")
        run("ip", "-n", host, "addr", "add", f"{subnet}.22/24", "dev", "eth0")
        run("ip", "-n", host, "addr", "del", f"{subnet}.3/24", "dev", "eth0")
        write(two.path("file"), b"not fenced", sync=True)
        self.assertEqual(read(one.path("file")), b"not fenced")
        self.assertNotIn("fenced", one.said())
        self.umount_all()

    def test_a_fenced_node_takes_a_profile_while_it_waits(self):
        corral("config", "set", self.image, "mount-options", "lockholders=wait,lostwriters=keep")
        one, two = self.mount_all()
        holder = self.work_under_lock(two)
        wait_until(lambda: os.path.exists(one.path("work")), "work under a lock")
        corral("fence", "node", self.bystander(), two.name)
        wait_until(lambda: "waiting until they have closed" in two.said(), "the node waits", 60)
        after_rejoin(two, lambda: corral("config", "set", one.root, "mount-options", "files"))
        self.assertEqual(holder.wait(30), -signal.SIGKILL)
        two.wait_until_unused()
        self.umount_all()

    def test_readers_and_directories_continue_after_a_fence(self):
        one, two = self.mount_all()
        os.mkdir(one.path("directory"))
        for name in ("changed", "removed", "also written"):
            write(one.path(name), b"before", sync=True)
        with contextlib.ExitStack() as files:
            readers = {name: files.enter_context(open(two.path(name), "rb", buffering=0))
                       for name in ("changed", "removed", "also written")}
            files.enter_context(open(two.path("also written"), "ab", buffering=0))
            directory = os.open(two.path("directory"), os.O_RDONLY)
            files.callback(os.close, directory)
            self.assertEqual((readers["changed"].read(), os.listdir(directory)), (b"before", []))

            def change_meanwhile():
                two.send_signal(signal.SIGSTOP)
                self.wait_for_recovery(one)
                write(one.path("changed"), b"changed and longer")
                write(one.path("directory", "new"), b"")
                os.unlink(one.path("removed"))
                two.send_signal(signal.SIGCONT)

            after_rejoin(two, change_meanwhile)
            self.assertEqual(os.pread(readers["changed"].fileno(), 100, 0), b"changed and longer")
            self.assertEqual(os.listdir(directory), ["new"])
            for name in ("removed", "also written"):
                with self.assertRaises(OSError) as refused:
                    os.pread(readers[name].fileno(), 100, 0)
                self.assertIn(refused.exception.errno, (errno.EIO, errno.ESTALE))
            with contextlib.suppress(OSError):
                files.close()
        self.umount_all()

    def test_holders_of_dead_descriptors_are_named(self):
        _, two = self.mount_all()
        write(two.path("log"), b"", sync=True)

        def hold():
            with open(two.path("log"), "rb") as file:
                holder = subprocess.Popen(["sleep", "600"], stdin=file)
            self.addCleanup(holder.wait)
            self.addCleanup(holder.kill)
            return holder

        def named():
            holders = [one["process"] for one in status(two.root)[1]["mount"]["dead_descriptors"]]
            return [holder for holder in holders if holder != os.getpid()]

        daemon = hold()
        # The readers of a file that is open for writing get errors, and are not killed.
        with contextlib.suppress(OSError), open(two.path("log"), "ab"):
            self.fence(two)
        self.assertRegex(corral("events", two.root).stdout,
                         rf"rejoined.*must reopen their files: .*sleep \({daemon.pid}")
        upgrade(two.root)
        wait_until(lambda: named() == [daemon.pid], "the new program names it too")
        later = hold()
        self.assertEqual(named(), [daemon.pid])
        for command in ("status", "doctor"):
            self.assertIn(f"sleep ({daemon.pid}", corral(command, two.root, check=False).stdout)
        for holder in (daemon, later):
            holder.kill()
            holder.wait()
        self.assertEqual(named(), [])
        self.umount_all()


if __name__ == "__main__":
    support.main()
