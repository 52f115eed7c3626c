#!/usr/bin/env python3
"""Several nodes on a disk that cannot fence: loop devices of one file, without reservations. An operator, or a fence agent
of the test's own that really ends the node's process, says that a node can write nothing more."""

import glob
import json
import os
import signal
import subprocess
import sys
import time

import cluster
import support
from cluster import Node, assert_logged, read, status, write
from iscsi import free_port
from support import run, tool, wait_until

NODES = 3


class FencingTest(cluster.ClusterTest):
    """Each node has a loop device of its own; they are one disk, as the kernel keeps one cache of their file."""

    def prepare(self):
        self.loops = [self.attach() for _ in range(NODES + 1)]

    def attach(self):
        device = run("losetup", "--find", "--show", self.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        return device

    def bystander(self):
        return self.loops[NODES]

    def new_node(self):
        number = len(self.nodes) + 1
        return self.keep(Node(self.folder, number, self.loops[number - 1], f"addr=127.0.0.1,port={free_port()}"))

    def configure(self, setting, value, check=True):
        return run(tool("corral"), "config", "set", self.bystander(), setting, value, check=check)

    def ack(self, node, *arguments, answer=None):
        return subprocess.run([tool("corral"), "fence", "ack", *arguments, self.bystander(), node.name], input=answer,
                              capture_output=True, text=True, timeout=60)

    def refused(self, *command):
        done = run(*command, check=False)
        self.assertEqual(done.returncode, 8, done.stdout + done.stderr)
        return done.stderr

    def node_on_disk(self, node):
        return next(one for one in status(self.bystander())[1]["cluster"]["nodes"] if one["name"] == node.name)

    def goes_on(self, *nodes):
        """Each can write, and the others see it."""
        for node in nodes:
            write(node.path("turn"), node.name.encode())
            for other in nodes:
                self.assertEqual(read(other.path("turn")), node.name.encode())

    def waits_for_operator(self, victim, *living):
        # Where several have died each is asked for by itself.
        asked = f"waiting for an operator: make sure that node {victim.name} is off"
        wait_until(lambda: any(asked in node.said() for node in living), f"an operator is asked for {victim.name}",
                   cluster.RECOVERY_SECONDS)
        self.assertNotIn("recovered node", "".join(node.said() for node in living))


class WithoutAWay(FencingTest):
    def test_refused(self):
        node = self.new_node()
        node.start()
        node.process.wait(timeout=60)
        assert_logged("could not be fenced from this disk", node)
        assert_logged("fence manual", node)
        # One node alone needs none.
        run(tool("mount.corral"), "-o", "lockproto=lock_nolock", self.loops[0], node.root)
        run("umount", node.root)

    def test_settings(self):
        self.assertIn("must be scsi-pr, watchdog, manual or agent:NAME", self.refused(
            tool("corral"), "config", "set", self.bystander(), "fence", "nobody"))
        for agent in ("agent:../../bin/sh", "agent:sh", "agent:/usr/sbin/fence_x"):
            self.refused(tool("corral"), "config", "set", self.bystander(), "fence", agent)
        self.configure("fence", "agent:fence_of_nobody")
        node = self.new_node()
        node.start()
        node.process.wait(timeout=60)
        assert_logged("there is no program fence_of_nobody", node)
        self.configure("fence", "scsi-pr")

    def test_no_watchdog(self):
        if glob.glob("/dev/watchdog*"):
            self.skipTest("this machine has a watchdog, which would reset it")
        self.configure("fence", "watchdog")
        node = self.new_node()
        node.start()
        node.process.wait(timeout=60)
        assert_logged("there is no /dev/watchdog", node)
        self.assertIn("watchdogs of the hosts", run(tool("corral"), "fence", "status", self.bystander()).stdout)
        self.configure("fence", "scsi-pr")


class Manual(FencingTest):
    spare_journals = 1  # for a node that comes back while its slot waits for recovery

    def prepare(self):
        super().prepare()
        self.configure("fence", "manual")

    def test_acknowledged(self):
        one, two, three = self.mount_all()
        self.goes_on(one, two, three)
        self.assertIn("config set", self.refused_while_mounted())
        write(three.path("left behind"), b"synced", sync=True)
        done = self.ack(three, "-y")
        self.assertEqual(done.returncode, 8)
        self.assertIn(f"node {three.name} is alive", done.stderr)
        three.kill()
        self.waits_for_operator(three, one, two)
        wait_until(lambda: self.node_on_disk(three)["waits_for_operator"], "the wait shows", 60)
        done = run(tool("corral"), "status", self.bystander(), check=False)
        self.assertIn(f"corral fence ack {self.bystander()} {three.name}", done.stdout)
        self.assertEqual([done.returncode, status(one.root)[0], status(two.root)[0]], [7, 7, 7])
        self.assertIn("Cannot fence", run(tool("corral"), "status", one.root, check=False).stdout +
                      run(tool("corral"), "status", two.root, check=False).stdout)
        # What the dead node did not have goes on.
        done = self.ack(three, answer="well\n")
        self.assertEqual(done.returncode, 8)
        self.assertIn("its host is powered off", done.stdout)
        self.assertIn("nothing was done", done.stderr)
        done = self.ack(three, answer="yes\n")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.wait_for_recovery(one, two)
        assert_logged("an operator confirmed", one, two)
        self.assertEqual(read(one.path("left behind")), b"synced")
        self.goes_on(one, two)
        # That word does not count for the next life.
        three.start()
        wait_until(three.ready, "mounting again", 90)
        self.goes_on(one, two, three)
        before = len(one.said() + two.said())
        write(two.path("unsynced"), b"kept")
        three.kill()
        wait_until(lambda: "waiting for an operator" in (one.said() + two.said())[before:] or
                   self.node_on_disk(three)["waits_for_operator"], "it is asked for anew", cluster.RECOVERY_SECONDS)
        self.unmount_while_asked(one, two)
        self.assertEqual(self.ack(three, "-y").returncode, 0)
        wait_until(two.ready, "mounting", 90)
        self.assertEqual(read(two.path("unsynced")), b"kept")
        self.assertEqual(read(two.path("left behind")), b"synced")
        self.umount_all()

    def unmount_while_asked(self, one, two):
        """Nothing of theirs is lost, and the next mount asks again."""
        for node in (one, two):
            node.umount()
            self.assertEqual(node.process.returncode, 0, node.said()[-3000:])
        before = len(two.said())
        two.start()
        wait_until(lambda: "waiting for an operator" in two.said()[before:], "the next mount asks", 60)
        self.assertFalse(os.path.ismount(two.root))

    def refused_while_mounted(self):
        return "config set " + self.refused(tool("corral"), "config", "set", self.bystander(), "fence", "scsi-pr")

    def test_comes_back_by_itself(self):
        """A later life of the node is word enough about the one before."""
        one, two, three = self.mount_all()
        write(three.path("left behind"), b"synced", sync=True)
        three.kill()
        self.waits_for_operator(three, one, two)
        three.start()
        wait_until(three.ready, "mounting again", 90)
        assert_logged("its node has rejoined", one, two)
        self.goes_on(one, two, three)
        self.assertEqual(read(three.path("left behind")), b"synced")
        self.umount_all()

    def test_mounting_is_called_off(self):
        """A node that is told to end while it waits leaves in order: no operator is asked for it."""
        one, two, three = (self.new_node() for _ in range(NODES))
        for node in (one, two):
            node.start()
            wait_until(node.ready, "mounting", 90)

        def call_off(command, sent, waits):
            with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
                waits(process)
                process.send_signal(sent)
                # The daemon has the other end of the pipe until it ends.
                self.assertIn("mounting was cancelled", process.communicate(timeout=20)[1])
                self.assertNotEqual(process.returncode, 0)
            self.assertFalse(os.path.ismount(three.root))
            self.assertEqual(self.node_on_disk(three)["state"], "offline")

        def for_the_thaw(process):
            self.assertTrue(any("mounting waits until it is thawed" in line for line in process.stderr))

        def to_be_let_in(_):
            wait_until(lambda: self.node_on_disk(three)["state"] != "offline", "it has a slot")

        run(tool("corral"), "freeze", "--for", "60s", one.root)
        call_off(three.command, signal.SIGTERM, for_the_thaw)
        for sent in (signal.SIGTERM, signal.SIGKILL):
            call_off([word for word in three.command if word != "-f"], sent, for_the_thaw)
        run(tool("corral"), "thaw", one.root)
        self.goes_on(one, two)
        two.kill()
        self.waits_for_operator(two, one)
        call_off(three.command, signal.SIGINT, to_be_let_in)
        self.ack(two, "-y")
        self.goes_on(one)
        self.assertNotIn(f"node {three.name} is off", one.said())
        self.umount_all()

    def test_stands_still_for_a_while(self):
        """No node took over what it had, so it goes on where it was."""
        one, two, three = self.mount_all()
        write(three.path("held"), b"x" * 4096)
        os.kill(three.pid, signal.SIGSTOP)
        try:
            self.waits_for_operator(three, one, two)
        finally:
            os.kill(three.pid, signal.SIGCONT)
        self.assertEqual(read(one.path("held")), b"x" * 4096)
        self.goes_on(one, two, three)
        self.assertNotIn("recovered node", one.said() + two.said())
        self.assertNotIn("no longer a cluster member", three.said())
        self.umount_all()

    def test_killed_processes_need_no_operator(self):
        """Neither for what a dead node has in use, even between two steps, nor for a majority. Only a call that has made
        its change waits, and status names its process."""
        self.configure("quorum", "majority")
        one, two, three = self.mount_all()
        write(one.path("grown"), b"x" * 100_000)
        write(three.path("of the dead"), b"x" * 10_000_000, sync=True)
        room = os.statvfs(one.root)
        grown = os.open(one.path("grown"), os.O_RDWR)
        three.kill()
        self.waits_for_operator(three, one, two)
        # Until it comes to the resource group that the dead node allocated from.
        process = subprocess.Popen(
            [sys.executable, "-c", f"import os; os.posix_fallocate({grown}, 0, {room.f_bavail * room.f_frsize})"],
            pass_fds=[grown])
        os.close(grown)
        shown = lambda: json.loads(run(tool("corral"), "status", "--json", one.root, check=False).stdout)["mount"]["waiting"]
        wait_until(lambda: any(wait["operation"] == "FALLOCATE" and wait["waits_for"].startswith("resource group")
                               for wait in shown()), "fallocate waits", 30)
        process.kill()
        self.assertNotEqual(process.wait(timeout=20), 0)
        alone: dict = {"start_new_session": True, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        busy = [subprocess.Popen(["flock", one.path("lock"), "sleep", "1000"], **alone)]
        # A second change of one file would wait for the first in the kernel.
        works = (("dd if=/dev/zero bs=4k count=1000 status=none conv=notrunc oflag=append >>", "busy"),
                 ("ls -l", "busy"), ("touch", "touched"))
        busy += [subprocess.Popen(["sh", "-c", f"while :; do {work} {one.path(name)}; done"], **alone)
                 for work, name in works]
        time.sleep(1)
        two.kill()
        wait_until(lambda: not json.loads(run(tool("corral"), "status", "--json", one.root, check=False).stdout)
                   ["mount"]["cluster"]["serving"], "there is no majority", 60)
        for process in busy:
            os.killpg(process.pid, signal.SIGKILL)
        for process in busy:
            process.wait(timeout=20)

        def only_changes_remain():
            users = set(map(int, run("fuser", "-m", one.root, check=False).stdout.split()))
            waiting = json.loads(run(tool("corral"), "status", "--local", "--json", one.root, check=False).stdout)
            return users <= {wait["process"] for wait in waiting["mount"]["waiting"]
                             if wait["dying"] and wait["operation"] in ("WRITE", "SETATTR", "CREATE")}

        wait_until(only_changes_remain, "the killed processes exit", 20)
        # With one of the others back there is a majority.
        two.start()
        self.assertEqual(self.ack(three, "-y").returncode, 0)
        wait_until(two.ready, "mounting again", 90)
        one.wait_until_unused()
        self.goes_on(one, two)
        self.assertEqual(read(one.path("grown")), b"x" * 100_000)
        self.umount_all()

    def test_setting_waits_for_the_dead(self):
        self.mount_all()
        for node in self.nodes:
            node.kill()
        wait_until(lambda: status(self.bystander())[0] == 1, "all are silent", 60)
        for command in (("corral", "config", "set", self.bystander(), "fence", "scsi-pr"),
                        ("corral", "replay", self.bystander()), ("fsck.corral", "-y", self.bystander())):
            self.refused(tool(command[0]), *command[1:])
        one, two, three = self.nodes
        one.start()
        self.waits_for_operator(two, one)
        for node in (two, three):
            self.assertEqual(self.ack(node, "-y").returncode, 0)
        wait_until(one.ready, "mounting", 90)
        self.goes_on(one)
        self.umount_all()
        self.configure("fence", "scsi-pr")


class WithoutSpareJournal(FencingTest):
    nodes_count = 2

    def test_told_what_it_waits_for(self):
        self.configure("fence", "manual")
        one, two = self.mount_all()
        two.kill()
        two.start()
        wait_until(lambda: f"waiting for a free journal: all 2 are in use, one of them by node {two.name}" in two.said(),
                   "it says what it waits for", 60)
        self.assertEqual(self.ack(two, "-y").returncode, 0)
        wait_until(two.ready, "mounting again", 90)
        self.goes_on(one, two)
        self.umount_all()


class Agent(cluster.Death, FencingTest):
    """The agent ends the process whose number stands in a file of the node's name."""

    SCRIPT = """#!/bin/sh
while read -r line; do
  case $line in action=*) action=${line#action=} ;; plug=*) plug=${line#plug=} ;; folder=*) folder=${line#folder=} ;; esac
done
echo "$action of $plug"
[ -e "$folder/broken" ] && exit 1
pid=$(cat "$folder/$plug.pid") || exit 1
case $action in
  off) grep -qs "$folder" "/proc/$pid/cmdline" && kill -KILL "$pid"; exit 0 ;;
  status) grep -qs '^State:.[^Z]' "/proc/$pid/status" && exit 0; exit 2 ;;
esac
exit 1
"""

    def prepare(self):
        super().prepare()
        self.agent = f"fence_corral_test_{os.getpid()}"
        path = os.path.join("/usr/sbin", self.agent)
        self.addCleanup(os.unlink, path)
        with open(path, "w") as script:
            script.write(self.SCRIPT)
        os.chmod(path, 0o755)
        self.configure("fence", f"agent:{self.agent}")
        self.configure("fence-agent-options", f"folder={self.folder} login=nobody")

    def mount_all(self):
        nodes = super().mount_all()
        for node in nodes:
            write(os.path.join(self.folder, f"{node.name}.pid"), str(node.process.pid).encode())
        return nodes

    def test_turned_off(self):
        def stop(node):
            os.kill(node.pid, signal.SIGSTOP)

        def recovered(one, two, three):
            self.wait_for_recovery(one, two)
            three.process.wait(timeout=60)
            said = one.said() + two.said()
            self.assertIn(f"off of {three.name}", said)
            self.assertIn(f"status of {three.name}", said)
            self.assertIn(f"has turned node {three.name} off", said)
            run("umount", "-l", three.root)

        one, two, three = self.run_load_and(stop, recovered)
        three.start()
        wait_until(three.ready, "mounting again", 90)
        self.goes_on(one, two, three)
        self.umount_all()

    def test_back_at_once(self):
        """Others may never see the slot free in between. Nothing is to be fenced for that."""
        one, two, _ = self.mount_all()
        for _ in range(4):
            two.umount()
            two.start()
            wait_until(two.ready, "mounting again", 60)
        self.assertNotIn("membership fencing", one.said())
        self.goes_on(*self.nodes)
        self.umount_all()

    def test_fails(self):
        one, two, three = self.mount_all()
        write(os.path.join(self.folder, "broken"), b"")
        three.kill()
        wait_until(lambda: "action=off failed with exit status 1" in one.said() + two.said(), "the failure is told",
                   cluster.RECOVERY_SECONDS)
        self.assertNotIn("recovered node", one.said() + two.said())
        # By hand, then.
        self.assertEqual(self.ack(three, "-y").returncode, 0)
        self.wait_for_recovery(one, two)
        self.goes_on(one, two)
        self.umount_all()


if __name__ == "__main__":
    support.main()
