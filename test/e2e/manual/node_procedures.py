#!/usr/bin/env python3
"""Runs the manual's procedures for remounting, replacing a node, moving to a new array, restoring and repairing, with
the commands that the pages give. Two hosts run a database with a standby, and a mirror (procedure_users.py).

/dev/sdb, /dev/sdc and DEVICE become iscsi:// names, or the LUNs' files for dd. The test does what a step says in
prose."""

import glob
import json
import os
import shutil
import sys
import tempfile
import unittest

import support
from documented_commands import Host
from manual_steps import steps_of
from package import Root
from support import TOOLS, run, wait_until

# documented_commands has put its directory on the path.
import lab  # type: ignore[import]

lab.DISK_BYTES = 96 << 20
USERS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "procedure_users.py")


class Machine(Host):
    """A host with a root filesystem of its own."""

    def __init__(self, host):
        self.root = Root()
        os.mkdir(self.file("tools"))
        run("mount", "--bind", TOOLS, self.file("tools"))
        os.symlink("/tools/mount.corral", self.file("usr/sbin/mount.corral"))
        shutil.copy(USERS, self.file("users.py"))
        self.groups = []
        super().__init__(host, self.root.path)

    def file(self, path):
        return os.path.join(self.root.path, path)

    def start_users(self, *roles):
        for role in roles:
            said = self.run(f"setsid /usr/bin/python3 /users.py {role} </dev/null >>/{role}.log 2>&1 & echo $!")
            self.groups.append(int(said))

    def restart_killed_database(self):
        """The new mount kills the database if the crash came in the middle of a commit, and so lost changes."""
        events = json.loads(self.run("corral events --json /mydata"))["events"]
        if any(f"{self.groups[0]} (python3): it lost changes" in event.get("detail", "") for event in events):
            self.start_users("database")

    def stop_users(self):
        for group in self.groups:
            self.run(f"kill -9 {group} -{group} 2>/dev/null; wait {group}; true")
            wait_until(lambda: run("pgrep", "-g", str(group), "-r", "R,S,D", check=False).returncode, "the users exit")
        self.groups = []

    def log(self, role):
        if not os.path.exists(self.file(f"{role}.log")):
            return []
        with open(self.file(f"{role}.log")) as log:
            return log.read().split("\n")[:-1]

    def commits(self):
        return {line.split()[1] for line in self.log("database") if line.startswith("committed")}

    def wait_for(self, role, word):
        """Waits for a new line that starts with the word."""
        old = len(self.log(role))
        try:
            wait_until(lambda: any(line.startswith(word) for line in self.log(role)[old:]),
                       f"{self.name}: {role}: {word}", 90)
        except AssertionError as failure:
            lines = self.log(role)
            failure.add_note(f"{len(lines) - old} lines meanwhile; the log ends with {lines[-3:]}")
            raise

    def crash_mount(self):
        support.kill_node(json.loads(self.run("corral status --local --json /mydata"))["mount"]["pid"])
        wait_until(lambda: "not connected" in self.run("stat -f /mydata 2>&1 || true"), "the mount is dead")

    def remove(self):
        self.stop_users()
        self.end()
        self.root.remove()


class Procedures(unittest.TestCase):
    def setUp(self):
        directory = tempfile.mkdtemp(prefix="corral-e2e-procedures-")
        self.addCleanup(shutil.rmtree, directory)
        self.lab = lab.Lab(os.path.join(directory, "lab"), TOOLS, ["my-vm1", "my-vm2", "my-vm3"])
        self.lab.make_folder()
        self.addCleanup(self.lab.take_down)
        self.lab.make_storage()
        self.lab.make_hosts()
        self.urls = {"/dev/sdb": self.lab.url, "/dev/sdc": self.lab.url[:-1] + "2", "DEVICE": self.lab.url}
        self.files = {"/dev/sdb": self.lab.disk, "/dev/sdc": self.lab.disk + ".new"}
        self.machines = []
        for host in self.lab.hosts:
            self.machines.append(Machine(host))
            self.addCleanup(self.machines[-1].remove)
        self.one, self.two, self.three = self.machines
        self.one.run(f"mkfs.corral -q -t my-cluster:storage -j 2 -J 8 {self.lab.url}")
        for host in (self.one, self.two):
            host.run(f"mkdir -p /mydata && echo '{self.lab.url} /mydata corral _netdev,nofail 0 0' >/etc/fstab")
            host.run("mount /mydata")
        self.one.run("echo kept >/mydata/document && sync /mydata/document /mydata")
        self.one.start_users("database", "mirror")
        self.one.wait_for("database", "committed")
        self.two.start_users("database", "mirror")
        self.two.wait_for("mirror", "complete")

    def do(self, commands, *hosts):
        """Returns the output of the last command."""
        self.assertTrue(commands)
        said = ""
        for host in hosts:
            for command in commands:
                needs_files = command.startswith("dd ")
                for device, name in (self.files if needs_files else self.urls).items():
                    command = command.replace(device, name)
                said = run("sh", "-c", command).stdout if needs_files else host.run(command)
        return said

    def stop_and(self, unmount):
        self.two.stop_users()
        self.one.stop_users()
        self.do(unmount, self.one, self.two)

    def start_and_judge(self, reverted=frozenset()):
        self.one.start_users("database", "mirror")
        self.one.wait_for("database", "committed")
        self.two.start_users("database", "mirror")
        self.judge(master=self.one, standby=self.two, reverted=reverted)

    def judge(self, master, standby, reverted=frozenset()):
        master.wait_for("database", "committed")
        standby.wait_for("database", "standing by")
        for host in (master, standby):
            host.wait_for("mirror", "complete")
        for host in self.machines:
            host.stop_users()
        stored = set(master.run("/usr/bin/python3 /users.py rows").split())
        for host in self.machines:
            self.assertNotIn("emptied", host.log("mirror"), host.name)
            self.assertEqual(host.commits() - reverted - stored, set(), host.name)
            # A second master would have had its lock and database in the directory beneath the mount.
            self.assertEqual(glob.glob(host.file("mydata/*")), [], host.name)

    def remount(self, host):
        stop, mount, check = steps_of("docs/guide/fence-and-crash.md", "Replacing a dead mount")
        self.assertEqual(stop, [])
        self.do(mount, host)
        self.assertIn("Quorate", self.do(check, host))

    def test_remount(self):
        self.two.crash_mount()
        # The standby and the mirror have no file open, and keep running. The first attempt fails.
        self.two.run("! mount -o addr=nonsense /mydata")
        self.two.wait_for("database", "error")
        self.two.wait_for("mirror", "failed")
        self.remount(self.two)
        self.one.crash_mount()
        self.two.wait_for("database", "committed")
        self.one.wait_for("database", "error")
        self.remount(self.one)
        self.one.restart_killed_database()
        self.judge(master=self.two, standby=self.one)

    def replace(self, is_alive):
        leave, expel, mount, check = steps_of("docs/guide/operations.md", "Replacing a node")
        if is_alive:
            self.one.stop_users()
            self.do(leave, self.one)
        else:
            self.one.run("ip link set eth0 down")
            self.one.crash_mount()
            self.one.stop_users()
        self.do(expel, self.two)
        self.do(mount, self.three)
        self.assertEqual(self.do(check, self.three).count("Online"), 2)
        self.two.wait_for("database", "committed")
        self.three.start_users("database", "mirror")
        self.one.run("ip link set eth0 up")
        self.assertIn("expelled", self.one.run("! mount /mydata 2>&1"))
        self.judge(master=self.two, standby=self.three)

    def test_replace_a_running_node(self):
        self.replace(is_alive=True)

    def test_replace_a_dead_node(self):
        self.replace(is_alive=False)

    def test_move_to_a_new_array(self):
        with open(self.files["/dev/sdc"], "wb") as new:
            new.truncate(lab.DISK_BYTES + (32 << 20))
        self.lab.administer("--op", "new", "--mode", "logicalunit", "--tid", "1", "--lun", "2", "-b", new.name)
        unmount, copy, unmap, mount, accept = steps_of("docs/guide/backup.md", "Moving to a new array")
        self.stop_and(unmount)
        self.do(copy, self.one)
        self.assertEqual(unmap, [])
        # The old LUN stays, as if that step had been forgotten.
        self.do(mount, self.one)
        self.assertIn("a copy of the disk on which node my-vm1 works", self.two.run("! mount /mydata 2>&1"))
        self.do(mount, self.two)
        self.assertIn("on another device", self.two.run("corral status /mydata"))
        self.do(accept, self.one)
        self.assertNotIn("on another device", self.two.run("corral status /mydata"))
        self.start_and_judge()

    def test_restore(self):
        unmount, overwrite, check, mount = steps_of("docs/guide/backup.md", "Restoring a copy of the device")
        snapshot = self.lab.disk + ".snapshot"
        promised = self.one.commits()
        self.two.run("corral freeze /mydata")
        run("cp", self.lab.disk, snapshot)
        self.two.run("corral thaw /mydata")
        self.one.wait_for("database", "committed")
        self.one.wait_for("database", "committed")
        self.stop_and(unmount)
        later = self.one.commits() - promised
        self.assertEqual(overwrite, [])
        run("dd", f"if={snapshot}", f"of={self.lab.disk}", "bs=4M", "conv=notrunc")
        self.do(check, self.one)
        self.do(mount, self.one, self.two)
        self.assertTrue(later - set(self.two.run("/usr/bin/python3 /users.py rows").split()), "nothing was reverted")
        self.start_and_judge(reverted=later)

    def test_repair(self):
        """A directory is lost, and the mirrors must keep its file."""
        unmount, repair, look, mount = steps_of("docs/guide/backup.md", "A damaged volume")
        self.one.run("mkdir -p /mnt /mydata/letters && echo kept >/mydata/letters/letter")
        directory = int(self.one.run("stat -c %i /mydata/letters"))
        for host in (self.one, self.two):
            wait_until(lambda host=host: os.path.exists(host.file("mirror/letters/letter")), "the mirror has it", 90)
        self.stop_and(unmount)
        run("dd", "if=/dev/zero", f"of={self.lab.disk}", "bs=4096", f"seek={directory}", "count=1", "conv=notrunc")
        statuses = [self.do([f"{command} >/dev/null 2>&1; echo $?"], self.one).strip() for command in repair]
        self.assertEqual(statuses, ["4", "1"])
        self.assertIn("lost_file_", self.do([" && ".join(look)], self.one))
        self.do(mount, self.one, self.two)
        self.one.run("mkdir /mydata/letters && mv /mydata/lost+found/lost_file_* /mydata/letters/letter")
        self.start_and_judge()
        for host in (self.one, self.two):
            self.assertEqual(host.run("cat /mirror/letters/letter").strip(), "kept")


if __name__ == "__main__":
    for program in ("tgtd", "rsync"):
        if shutil.which(program) is None:
            print(f"SKIPPED: there is no {program}")
            sys.exit(support.SKIPPED)
    support.main()
