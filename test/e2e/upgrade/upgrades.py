#!/usr/bin/env python3
"""An upgrade that cannot work changes nothing, and one that reports success runs the new program. Also the reports
about a mount that hangs or waits. CORRAL_OTHER_TOOLS names the programs of another release with upgrades."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
import unittest
import urllib.request
from collections.abc import Iterator
from typing import Any

import support
from cluster import ClusterTest, Node, events_of, read, write
from handover import crash, process_of, upgrade, works
from iscsi import TARGET, Target, free_port
from service_support import ServiceTest
from support import run, tool, wait_until

OTHER_TOOLS = os.environ.get("CORRAL_OTHER_TOOLS", "")
NOBODY = 65534


@contextlib.contextmanager
def stopped(process: int) -> Iterator[None]:
    assert process > 0
    os.kill(process, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(process, signal.SIGCONT)


def local_status(node: Node, *arguments: str) -> str:
    return str(run(tool("corral"), "status", "--local", *arguments, node.root, check=False).stdout)


class UpgradeTest(ClusterTest):
    nodes_count = 2

    def place(self, *names: str) -> str:
        return os.path.join(self.folder, *names)

    def install(self, directory: str, tools: str = support.TOOLS) -> str:
        os.makedirs(self.place(directory), exist_ok=True)
        return str(shutil.copy(os.path.join(tools, "mount.corral"), self.place(directory)))

    def script(self, name: str, text: str) -> str:
        write(self.place(name), f"#!/bin/bash\n{text}\n".encode())
        os.chmod(self.place(name), 0o755)
        return self.place(name)

    def switch(self, directory: str) -> None:
        run("ln", "-sfn", directory, self.place("current"))

    def mount_on(self, name: str, *arguments: str) -> None:
        os.mkdir(self.place(name))
        run("mount", *arguments, self.place(name))
        self.addCleanup(run, "umount", "-l", self.place(name), check=False)

    def start(self, node: Node, *program: str) -> Node:
        if program:
            node.command[:1] = program
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def assert_runs(self, node: Node, program: str) -> None:
        self.assertTrue(os.path.samefile(f"/proc/{process_of(node.root)}/exe", program))

    def assert_upgrades(self, node: Node, program: str, *arguments: str) -> None:
        with open(node.path("open"), "wb", buffering=0) as file:
            self.assertEqual(upgrade(node.root, *arguments)["program"], os.path.realpath(program))
            file.write(b"after")
        self.assert_runs(node, program)

    def assert_refuses(self, node: Node, reason: str, *arguments: str) -> None:
        begun = node.said().count("upgrading to")
        with open(node.path("open"), "wb", buffering=0) as file:
            done = run(tool("corral"), "upgrade", *arguments, node.root, check=False)
            self.assertEqual(done.returncode, 8, done.stdout)
            self.assertRegex(done.stderr, f"not upgraded: .*{reason}")
            file.write(b"after")
            os.fsync(file.fileno())
        self.assertEqual(node.said().count("upgrading to"), begun)


class Installations(UpgradeTest):
    def test_a_switched_symlink_is_followed(self):
        first, second = self.install("1"), self.install("2")
        current = self.place("current")
        for command in ([f"{current}/mount.corral"], ["env", f"PATH={current}", "mount.corral"],
                        ["env", "-C", current, f"PWD={current}", "./mount.corral"]):
            self.switch("1")
            node = self.start(self.new_node(), *command)
            self.switch("2")
            self.assert_upgrades(node, second)
            self.switch("1")
            self.assert_upgrades(node, first)
            node.umount()

    def test_a_replaced_file_is_run_also_after_a_crash(self):
        program = self.install("bin")
        node = self.start(self.new_node(), program)
        os.rename(program, f"{program}.old")
        self.assert_refuses(node, "No such file")
        self.assert_upgrades(node, self.install("bin"))
        os.rename(program, f"{program}.second")
        crash(node)
        self.assert_runs(node, f"{program}.second")
        os.unlink(f"{program}.second")
        self.assert_upgrades(node, self.install("bin"))
        self.umount_all()

    def test_wrappers_relative_paths_and_the_report(self):
        node, program = self.start(self.new_node()), self.install("bin")
        self.assert_upgrades(node, program, "--program", self.script("wrapper", f'{program} "$@"'))
        said = run(tool("corral"), "upgrade", "--program", "bin/mount.corral", node.root, cwd=self.folder).stdout
        self.assertRegex(said, rf"{program}, commit \w+.*the same file as before")
        self.assertFalse(upgrade(node.root)["same_program"])
        self.umount_all()

    def test_the_program_is_the_one_that_the_command_sees(self):
        node, hidden, seen = self.start(self.new_node()), self.install("bin"), self.install("other")
        run("unshare", "-m", "sh", "-ec",
            f"mount --bind {seen} {hidden}; {tool('corral')} upgrade --program {hidden} {node.root}")
        self.assert_runs(node, seen)
        self.umount_all()

    def test_unsuitable_files_are_refused(self):
        node, program = self.start(self.new_node()), self.install("bin")
        os.chown(program, NOBODY, NOBODY)
        for mode, reason in ((0o4755, "setuid"), (0o2755, "setgid"), (0o644, "Permission denied")):
            os.chmod(program, mode)
            self.assert_refuses(node, reason, "--program", program)
        os.chown(program, 0, 0)
        os.chmod(program, 0o4755)
        with open(program, "r+b"):
            self.assert_refuses(node, "busy", "--program", program)
        self.mount_on("noexec", "-t", "tmpfs", "-o", "noexec", "tmpfs")
        self.assert_refuses(node, "noexec", "--program", self.install("noexec"))
        self.assert_upgrades(node, program, "--program", program)
        self.umount_all()

    def test_a_program_on_the_volume_is_refused(self):
        one, two = self.mount_all()
        self.switch(os.path.dirname(self.install(one.path("bin"))))
        local = self.install("bin")
        self.mount_on("overlay", "-t", "overlay", "-o", f"lowerdir={one.path('bin')}:{self.place('bin')}", "overlay")
        for directory in (one.path("bin"), two.path("bin"), self.place("current"), self.place("overlay")):
            self.assert_refuses(one, "on a Corral volume", "--program", f"{directory}/mount.corral")
        run("umount", self.place("overlay"))
        run("env", "-C", one.root, "mount", "-t", "overlay", "-o", f"lowerdir=bin:{self.place('bin')}", "overlay",
            self.place("overlay"))
        self.assert_refuses(one, "on an overlay", "--program", self.place("overlay") + "/mount.corral")
        run("umount", self.place("overlay"))
        os.symlink(local, one.path("link"))
        self.assert_upgrades(one, local, "--program", one.path("link"))
        self.umount_all()

    def test_a_library_path_on_the_volume_is_refused(self):
        if "libc.so" not in run("ldd", tool("mount.corral"), check=False).stdout:
            self.skipTest("the program is static")
        node = self.new_node()
        self.start(node, "env", f"LD_LIBRARY_PATH={node.path('lib')}", tool("mount.corral"))
        self.assert_refuses(node, "looks for the library")
        self.umount_all()

    def test_a_program_on_a_hung_filesystem_is_refused(self):
        node, hung = self.start(self.new_node()), support.Volume(size_mib=64)
        self.addCleanup(hung.remove)
        hung.mount()
        with stopped(hung.server()):
            self.assert_refuses(node, "did not finish", "--program", os.path.join(hung.root, "mount.corral"))
            self.assert_upgrades(node, tool("mount.corral"))
        self.umount_all()

    def test_the_running_program_on_a_hung_filesystem_costs_no_heartbeat(self):
        hung = support.Volume(size_mib=256)
        self.addCleanup(hung.remove)
        hung.mount()
        program = shutil.copy(tool("mount.corral"), hung.root)
        node = self.start(self.new_node(), program)
        with stopped(hung.server()):
            self.assert_refuses(node, "did not (start|finish)", "--program", tool("mount.corral"))
        report = json.loads(run(tool("corral"), "status", "--json", node.root, check=False).stdout)
        self.assertLess(report["mount"]["cluster"]["heartbeat"]["worst_seconds"], 10)
        self.umount_all()

    def test_too_few_descriptors_are_refused(self):
        node = self.start(self.new_node())
        process = process_of(node.root)
        run("prlimit", f"--pid={process}", f"--nofile={len(os.listdir(f'/proc/{process}/fd')) + 8}:")
        self.assert_refuses(node, "too few file descriptors")
        run("prlimit", f"--pid={process}", "--nofile=1024:")
        self.assert_upgrades(node, tool("mount.corral"))
        self.umount_all()

    @unittest.skipUnless(OTHER_TOOLS, "CORRAL_OTHER_TOOLS is not set")
    def test_from_another_release_and_back(self):
        other, own = self.install("other", OTHER_TOOLS), self.install("own")
        self.switch("other")
        node = self.start(self.new_node("oncrash=restart"), self.place("current", "mount.corral"))
        self.assert_refuses(node, "on a Corral volume", "--program", self.install(node.path("bin")))
        for program in (own, own, other):
            self.switch(os.path.dirname(program))
            self.assert_upgrades(node, program)
        for program in (own, other, own):
            run(os.path.join(OTHER_TOOLS, "corral"), "upgrade", "--program", program, node.root)
            self.assert_runs(node, program)
        crash(node)
        self.assert_runs(node, own)
        self.umount_all()


class Devices(UpgradeTest):
    def test_a_renamed_or_replaced_image_is_refused(self):
        node = self.start(self.new_node())
        os.rename(self.image, self.place("moved"))
        self.assert_refuses(node, "No such file")
        run("cp", "--sparse=always", self.place("moved"), self.image)
        self.assert_refuses(node, "no longer the file")
        os.rename(self.place("moved"), self.image)
        self.assert_upgrades(node, tool("mount.corral"))
        self.umount_all()

    def test_a_renamed_host_is_refused(self):
        node = self.new_node()
        node.command = [word.replace(f"node={node.name},", "") for word in node.command]
        self.start(node, "unshare", "-u", tool("mount.corral"))
        run("nsenter", "-u", "-t", str(process_of(node.root)), "hostname", "renamed")
        self.assert_refuses(node, "host was renamed")
        self.umount_all()

    @unittest.skipUnless(shutil.which("tgtd"), "there is no tgtd (package tgt)")
    def test_the_login_is_tried_first_and_leaves_no_registration_or_session(self):
        target, secret, word = Target(self.image), self.place("chap"), "the-right-test-word"
        self.addCleanup(target.stop)
        target.administer("--op", "new", "--mode", "account", "--user", "user", "--password", word)
        target.administer("--op", "bind", "--mode", "account", "--tid", "1", "--user", "user")
        write(secret, word.encode())
        os.chmod(secret, 0o600)
        url = f"iscsi://user%{secret}@{target.address}:{target.port}/{TARGET}/1"
        node = self.start(self.keep(Node(self.folder, 1, url, f"addr=127.0.0.1,port={free_port()}")))
        write(secret, b"another-test-word")
        self.assert_refuses(node, "could not open the volume")
        write(secret, word.encode())
        shutil.move(secret, node.path("chap"))
        self.assert_refuses(node, "CHAP secret")
        os.symlink(node.path("chap"), secret)
        self.assert_refuses(node, "through the mount itself")
        os.unlink(secret)
        shutil.move(node.path("chap"), secret)

        def keys() -> list[str]:
            return re.findall(r"\b[0-9a-f]{16}\b", run(tool("corral"), "fence", "status", url).stdout)

        before = keys()
        self.assertTrue(before)
        for _ in range(3):
            self.assert_upgrades(node, tool("mount.corral"))
        self.assertEqual(keys(), before)
        show = ("tgtadm", "-C", target.control, "--op", "show", "--mode", "target")
        wait_until(lambda: run(*show).stdout.count("Initiator:") == 1, "only the mount's session is left", 30)
        self.umount_all()


class SideEffects(UpgradeTest):
    def test_a_running_hook_pauses_no_application(self):
        os.mkdir(self.place("hooks"))
        write(self.place("busy"), b"")
        self.script("hooks/slow", f"while [ -e {self.place('busy')} ]; do sleep .1; done")
        node = self.start(self.new_node(f"events={self.place('hooks')}"))
        with subprocess.Popen([tool("corral"), "upgrade", node.root], stdout=subprocess.DEVNULL) as command:
            for _ in range(100):
                self.assertTrue(works(node.root))
                time.sleep(0.02)
            self.assertNotIn("upgrading to", node.said())
            os.unlink(self.place("busy"))
            self.assertEqual(command.wait(60), 0)
        self.umount_all()

    def test_bind_mounts_share_one_upgrade(self):
        node = self.start(self.new_node())
        for arguments in ("--all", ""):
            run(*support.in_own_mounts("sh", "-ec",
                                       f"cd {self.folder}; mkdir -p bound; mount --bind {node.root} bound; "
                                       f"{tool('corral')} upgrade {arguments}", keep=node.root))
        self.assertEqual(events_of(node).count(("upgraded", node.name)), 2)
        self.umount_all()

    def test_df_and_locks_on_another_node(self):
        one, two = self.mount_all()
        run("fallocate", "-l", "100M", one.path("file"))
        upgrade(one.root)
        self.assertEqual(os.statvfs(two.root).f_bfree, os.statvfs(one.root).f_bfree)
        wait_until(lambda: all("no contended" in run(tool("corral"), "locks", node.root).stdout for node in self.nodes),
                   "no glock is listed")
        self.umount_all()


class Reports(ServiceTest):
    nodes_count = 2
    options: Any = ("services",)

    def test_status_names_a_hung_successor_with_a_full_backlog(self):
        """It is the only node, because another one on the same image file would send it SIGCONT."""
        one = self.mount(self.new_node())
        crash(one)
        server, device = process_of(one.root), os.stat(one.root).st_dev
        with stopped(server), contextlib.ExitStack() as clients:
            self.assertRegex(local_status(one), rf"Mount process: +{server} .*does not respond")
            with self.assertRaises(BlockingIOError):
                while True:
                    client = clients.enter_context(socket.socket(socket.AF_UNIX))
                    client.setblocking(False)
                    client.connect(f"/run/corral/{os.major(device)}:{os.minor(device)}.sock")
            self.assertEqual(json.loads(local_status(one, "--json"))["hung_pid"], server)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.umount_all()

    def test_metrics_start_when_their_port_is_free(self):
        with socket.create_server(("127.0.0.1", 0)) as rival:
            port = rival.getsockname()[1]
            node = self.new_node(f"metrics=127.0.0.1:{port}")
            node.start()
            wait_until(lambda: "cannot listen" in node.said(), "the mount finds the port in use", 90)
        wait_until(lambda: f"listening on 127.0.0.1:{port}" in node.said(), "the mount has the port", 30)
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as reply:
            self.assertIn(b"corral_member 1", reply.read())
        self.umount_all()

    def test_a_rejoin_names_the_freeze(self):
        one, two = self.mount_all()
        server = process_of(one.root)
        self.assertNotEqual(server, 0)
        run(tool("corral"), "freeze", two.root)
        os.kill(server, signal.SIGKILL)
        wait_until(lambda: "the volume is frozen" in local_status(one), "status names the freeze", 60)
        run(tool("corral"), "thaw", two.root)
        wait_until(lambda: works(one.root), "the mount is back", 90)
        self.umount_all()

    def test_a_service_command_names_the_freeze(self):
        one, two = self.mount_all()
        self.service(one, "add", "app", "-c", self.command())
        run(tool("corral"), "freeze", two.root)
        with open(os.path.join(self.folder, "said"), "wb") as said:
            command = subprocess.Popen([tool("corral"), "service", "stop", "-m", one.root, "app"],
                                       stdout=said, stderr=said)
        wait_until(lambda: b"the volume is frozen" in read(said.name), "the command names the freeze")
        run(tool("corral"), "thaw", two.root)
        self.assertEqual(command.wait(60), 0)
        self.assertFalse(self.runs())
        self.umount_all()


if __name__ == "__main__":
    support.main()
