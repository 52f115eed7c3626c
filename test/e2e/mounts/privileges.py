#!/usr/bin/env python3
"""Root runs no program that another user can change, and an ordinary user cannot reach the disk behind a mount."""

import json
import os
import shutil
import subprocess
import unittest

import support
from cluster import ClusterTest, Node, read, write
from iscsi import TARGET, Target, free_port
from support import run, tool, wait_until

NOBODY = 65534
TIEBREAKER = "/run/corral/tiebreaker"


class PrivilegeTest(ClusterTest):
    nodes_count = 1

    def problems(self, target: str, check: str) -> str:
        findings = json.loads(run(tool("corral"), "doctor", "--json", target, check=False).stdout)["findings"]
        return "\n".join(one["found"] for one in findings if (one["check"], one["severity"]) == (check, "problem"))

    def assert_refused(self, done: subprocess.CompletedProcess, words: str) -> None:
        self.assertNotEqual(done.returncode, 0, done.args)
        self.assertIn(words, done.stdout + done.stderr, done.args)

    def start(self, node: Node) -> Node:
        node.start()
        wait_until(node.ready, "the mount", 90)
        return node


class Programs(PrivilegeTest):
    def prepare(self):
        self.directory = os.path.join(self.folder, "programs")
        self.program = os.path.join(self.directory, "program")
        self.runs = os.path.join(self.folder, "runs")
        self.remedy = f"chmod go-w {self.directory}"
        os.mkdir(self.directory, 0o755)
        write(self.program, f"#!/bin/sh\necho >> {self.runs}\n".encode())
        os.chmod(self.program, 0o755)

    def refused(self, *command: str) -> None:
        self.assert_refused(run(tool(command[0]), *command[1:], check=False), self.remedy)

    def test_checks_hooks_and_services(self):
        for name, value in (("program", self.program), ("interval", "1s"), ("failures", "1")):
            run(tool("corral"), "config", "set", self.image, f"health-{name}", value)
        os.makedirs(os.path.dirname(TIEBREAKER), exist_ok=True)
        os.symlink(self.program, TIEBREAKER)
        self.addCleanup(os.unlink, TIEBREAKER)
        os.chmod(self.directory, 0o775)
        self.refused("corral", "config", "set", self.image, "health-program", self.program)
        self.refused("mount.corral", "-o", f"recovery_hook={self.program}", self.image, self.directory)

        node = self.start(self.new_node("services", f"events={self.directory}"))
        for user in ("health of this node: 0", "loses a tie", "event join"):
            wait_until(lambda: any(user in line and self.remedy in line for line in node.said().splitlines()), user)
        self.refused("corral", "service", "add", "-m", node.root, "app", "-c", f"exec '{self.program}' --flag")
        self.refused("corral", "service", "add", "-m", node.root, "app", "-c", "true", "--check", self.program)
        # An import does not look at this host's files.
        write(os.path.join(self.folder, "services"), json.dumps({"name": "app", "command": self.program}).encode())
        run(tool("corral"), "service", "import", "-m", node.root, os.path.join(self.folder, "services"))
        wait_until(lambda: self.remedy in run(tool("corral"), "service", "logs", "-m", node.root, "app").stdout,
                   "the service's refusal")
        for check in ("health check", "tiebreaker", "services"):
            self.assertIn(self.remedy, self.problems(node.root, check))
        self.assertFalse(os.path.exists(self.runs))

        run(tool("corral"), "service", "remove", "-m", node.root, "app")
        run(*self.remedy.split())
        wait_until(lambda: "succeeds again" in node.said() and "100 of 100" in node.said(), "the remedy works")
        self.assertTrue(read(self.runs))
        self.umount_all()

    def test_an_upgrade_finds_a_refused_recovery_hook(self):
        node = self.start(self.new_node(f"recovery_hook={self.program}"))
        os.chmod(self.directory, 0o757)
        self.refused("corral", "upgrade", node.root)
        self.umount_all()

    def test_fence_agent(self):
        agent = f"fence_corral_test_{os.getpid()}"
        os.symlink("/bin/true", f"/usr/sbin/{agent}")
        self.addCleanup(os.unlink, f"/usr/sbin/{agent}")
        device = run("losetup", "--find", "--show", self.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        run(tool("corral"), "config", "set", device, "fence", f"agent:{agent}")
        options = ("config", "set", device, "fence-agent-options", f"ip=bmc password_script={self.program}")
        run(tool("corral"), *options)
        os.chmod(self.directory, 0o775)
        self.refused("corral", *options)
        self.refused("mount.corral", "-o", f"addr=127.0.0.1,port={free_port()}", device, self.directory)
        self.assertIn(self.remedy, self.problems(device, "fencing"))
        run(tool("corral"), "config", "set", device, "fence-agent-options", "ip=bmc")
        os.unlink(f"/usr/sbin/{agent}")
        os.symlink(self.program, f"/usr/sbin/{agent}")
        self.refused("corral", "config", "set", device, "fence", f"agent:{agent}")
        self.refused("mount.corral", "-o", f"addr=127.0.0.1,port={free_port()}", device, self.directory)


@unittest.skipUnless(shutil.which("tgtd"), "there is no tgtd (package tgt)")
class Lun(PrivilegeTest):
    def prepare(self):
        self.target = Target(self.image)
        self.addCleanup(self.target.stop)
        self.lun = f"{self.target.address}:{self.target.port}/{TARGET}/1"

    def test_an_ordinary_user_has_no_access(self):
        url = f"iscsi://{self.lun}"
        node = self.start(self.keep(Node(self.folder, 1, url, f"addr=127.0.0.1,port={free_port()}")))
        os.chmod(self.folder, 0o755)
        # The user may not be able to search the build directory.
        corral = shutil.copy(tool("corral"), self.folder)
        for command in ("config set @ health-program /bin/true", "config get @", "tune --accept-device @",
                        "fence node @ node-1", "fence clear --stale @", "fence ack -y @ node-1",
                        "node expel -y @ node-1", "node admit @ node-1", "image save @ -", "dump superblock @"):
            words = command.replace("@", node.root).split()
            self.assert_refused(run(corral, *words, user=NOBODY, check=False), "only root may open")
        for command in ("grow @", "journals add @", "trim @", "freeze @", "scrub --repair @", "node leave @",
                        "upgrade @", "service add -m @ app -c true", "quota set @ user 0 -l 1M"):
            done = run(corral, *command.replace("@", node.root).split(), user=NOBODY, check=False)
            self.assertNotEqual(done.returncode, 0, command)
            self.assertRegex(done.stderr, "root|Permission denied|not permitted", command)
        self.assertEqual(run(tool("corral"), "config", "get", node.root, "health-program").stdout, "\n")
        self.umount_all()

    def test_doctor_wants_chap(self):
        secret = os.path.join(self.folder, "secret")
        write(secret, b"a-secret-of-this-test")
        os.chmod(secret, 0o600)
        url = f"iscsi://user%{secret}@{self.lun}"
        self.assertIn("no CHAP credentials", self.problems(f"iscsi://{self.lun}", "CHAP"))
        self.assertIn("also accepts a login without CHAP", self.problems(url, "CHAP"))
        self.target.administer("--op", "new", "--mode", "account", "--user", "user",
                               "--password", read(secret).decode())
        self.target.administer("--op", "bind", "--mode", "account", "--tid", "1", "--user", "user")
        self.assertRegex(run(tool("corral"), "doctor", url, check=False).stdout, "good +CHAP")


if __name__ == "__main__":
    support.main()
