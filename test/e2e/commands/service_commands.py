#!/usr/bin/env python3
"""Services are independent of the volume's files, and every node shows their true state."""

import errno
import json
import os
import shutil
import signal
import subprocess
import unittest
import urllib.request

import cluster
import support
from iscsi import free_port
from service_support import ServiceTest
from support import run, tool, wait_until


def copies_in(image):
    """The offsets of the copies in the system file."""
    with open(image, "rb") as file:
        return [at for at in range(0, os.path.getsize(image), 4096) if os.pread(file.fileno(), 4, at) == b"CSRV"]


class Definitions(ServiceTest):
    nodes_count = 2

    def test_nodes_that_cannot_take_over(self):
        one, reader = self.mount(self.new_node()), self.mount(self.new_node("ro"))
        added = self.service(one, "add", "app", "-c", self.command(), "--prefer", f"{reader.name},typo,{one.name}")
        self.assertEqual(added.stderr.count("is not in the cluster"), 1, added.stderr)
        self.assertIn("node tpyo is not in the cluster", self.service(one, "edit", "app", "--prefer", "tpyo").stderr)
        self.status_says(f"node {reader.name}: the volume is mounted read-only", one.root)
        reader.umount()
        two = self.mount(self.new_node())
        self.wait_for(one, node=one.name, standby=[two.name])
        run("mount", "-i", "-o", "remount,ro", two.root)
        self.status_says(f"node {two.name}: the volume is mounted read-only", one.root)
        run("mount", "-i", "-o", "remount,rw", two.root)
        self.status_is_well(one)
        self.umount_all()

    @unittest.skipUnless(shutil.which("rsync"), "there is no rsync")
    def test_files_do_not_matter(self):
        one, two = self.mount_all()
        self.service(one, "add", "gone", "-c", self.command())
        self.service(one, "add", "app", "-c", self.command(), "--prefer", one.name)
        self.assertEqual(os.listdir(one.root), [])
        # A backup from an older release, with a service that is removed by now.
        backup, empty = (os.path.join(self.folder, name) for name in ("backup", "empty"))
        os.makedirs(f"{backup}/.corral/services")
        os.mkdir(empty)
        for name in ("app", "gone"):
            cluster.write(f"{backup}/.corral/services/{name}.lock", b"")
            cluster.write(f"{backup}/.corral/services/{name}.json", b'{"format": 1, "command": "false"}')
        self.service(two, "remove", "gone")
        exported = self.service(two, "export").stdout
        for harm in (["rsync", "-a", f"{backup}/", two.root], ["rsync", "-a", "--ignore-times", f"{backup}/", two.root],
                     ["chown", "-R", "nobody", one.root], ["chmod", "-R", "777", one.root],
                     ["rsync", "-a", "--delete", f"{empty}/", two.root], ["rsync", "-a", f"{backup}/", one.root]):
            run(*harm)
            self.assertEqual(self.service(two, "export").stdout, exported)
            self.status_is_well(two)
        self.assertEqual(self.starts(), [one])
        with open(two.path(".corral/services/app.lock")) as lock:
            run("chown", "-R", "nobody", one.root)
            one.kill()
            self.runs_on(two)
            self.service(two, "stop", "app")
            # Nor does a lock on a file keep it from starting.
            run("flock", str(lock.fileno()), pass_fds=[lock.fileno()])
            self.service(two, "start", "app")
        self.umount_all()
        # Commands may contain passwords, so a metadata image has none.
        saved, restored = (os.path.join(self.folder, name) for name in ("saved", "restored"))
        run(tool("corral"), "image", "save", self.image, saved)
        run(tool("corral"), "image", "restore", saved, restored)
        run(tool("fsck.corral"), "-n", restored)
        self.assertEqual([bool(copies_in(image)) for image in (self.image, restored)], [True, False])
        self.runs_on(self.mount(one))
        self.assertEqual(self.service(one, "export").stdout, exported)
        self.assertFalse(self.runs("gone"))
        self.umount_all()

    def damage(self, copies):
        """Changes a byte in those of the two copies."""
        places = copies_in(self.image)
        self.assertEqual(len(places), 2)
        with open(self.image, "r+b") as image:
            for copy in copies:
                image.seek(places[copy] + 30)
                image.write(b"\xff")

    def test_full_frozen_and_damaged_volume(self):
        one, two = self.mount_all()
        self.service(one, "add", "app", "-c", self.command(), "--prefer", one.name)
        run(tool("corral"), "freeze", two.root)
        one.process.terminate()
        self.runs_on(two)
        run(tool("corral"), "thaw", two.root)
        one.process.wait(timeout=60)
        with open(two.path("filler"), "wb") as filler, self.assertRaises(OSError) as full:
            size = 0
            for step in (1 << 24, 1 << 18, 1 << 12):
                while run("fallocate", "-o", str(size), "-l", str(step), filler.name, check=False).returncode == 0:
                    size += step
            os.pwrite(filler.fileno(), bytes(1 << 20), size + (1 << 25))
            os.pwrite(filler.fileno(), bytes(1 << 20), size + (1 << 26))
        self.assertEqual(full.exception.errno, errno.ENOSPC)
        self.service(two, "stop", "app")
        self.service(two, "start", "app")
        exported = self.service(two, "export").stdout
        self.damage([0])
        self.assertEqual(self.service(two, "export").stdout, exported)
        self.damage([1])
        self.refused("import --replace", two, "stop", "app")
        self.status_says("are damaged", two.root)
        self.assertTrue(self.runs())
        before = self.starts()
        self.service(two, "import", "--replace", "-", input=exported)
        self.runs_on(two)
        self.assertEqual(self.starts(), before)
        self.umount_all()

    def test_edit_export_import(self):
        one, two = self.mount_all()
        self.service(one, "add", "app", "-c", self.command(), "--prefer", two.name, "--check", "true")

        def definition():
            return json.loads(self.service(one, "show", "app", "--json").stdout)["definition"]
        expected = definition()
        self.service(one, "edit", "app", "--prefer", one.name)
        self.assertEqual(self.starts(), [two])
        self.assertIn(f"runs on {two.name}", self.service(one, "edit", "app", "--check", "").stdout)
        self.assertEqual(self.starts(), [two, two])
        self.service(two, "edit", "app", env={**os.environ, "VISUAL": "sed -i /stop_limit/s/10/7/"})
        expected.update(prefer=[one.name], check="", stop_limit_s=7)
        self.assertEqual(definition(), expected)
        for bad, words in (("{", "line 1"), ("[" * 100000, "JSON"), ('{"comand": "x"}', "comand"),
                           ('{"name": "x"}', "renamed"), ('{"addresses": ["10.0.0.1"]}', "prefix length"),
                           ('{"unit": "a.service"}', "either"), (json.dumps({"check": "x" * 70000}), "script")):
            self.refused(words, one, "edit", "app", "--file", "-", input=bad)
        self.refused("nothing is changed", one, "edit", "app",
                     env={**os.environ, "VISUAL": "sed -i 1d", "TMPDIR": self.folder})
        self.assertEqual(definition(), expected)
        expected.update(enabled=False, check='"\\' * 15000)
        edited = self.service(one, "edit", "app", "--json", "--file", "-", input=json.dumps(expected))
        self.assertEqual(json.loads(edited.stdout)["definition"], expected)
        self.assertFalse(self.runs())

        other = {"name": "db", "command": self.command()}
        conflict = json.dumps({"format": 1, "services": [other, {**expected, "check": ""}]})
        self.refused("--replace", two, "import", "-", input=conflict)
        self.refused("either", two, "import", "-", input=json.dumps({"format": 1, "services": [other, {"name": "x"}]}))
        self.assertEqual(json.loads(self.service(two, "export").stdout), {"format": 1, "services": [expected]})
        self.assertEqual(json.loads(self.service(two, "import", "--json", "--replace", "-", input=conflict).stdout),
                         {"added": ["db"], "replaced": ["app"], "unchanged": []})
        self.wait_for(one, "db", state="running")
        exported = self.service(one, "export").stdout
        cluster.together(lambda pair: self.service(pair[0], "remove", pair[1]), [(one, "db"), (two, "app")])
        self.assertEqual(self.report(one)["services"], [])
        self.service(one, "import", "-", input=exported)
        self.assertEqual(self.service(two, "export").stdout, exported)
        self.umount_all()

    def test_show_after_a_move(self):
        one, two = self.mount_all()
        self.service(one, "add", "app", "-c", self.command(), "--prefer", f"{one.name},{two.name}")
        self.service(one, "move", "app", two.name)
        self.assertIn(f"{two.name} (since the last move), {one.name}\n", self.service(one, "show", "app").stdout)
        self.assertEqual(json.loads(self.service(one, "show", "app", "--json").stdout)["moved_to"], two.name)
        self.service(one, "edit", "app", "--prefer", one.name)
        self.assertRegex(self.service(one, "show", "app").stdout, f"Prefer: +{one.name}\n")
        self.umount_all()

    def test_logs(self):
        one, two = self.mount_all()
        talk = r"printf 'out \033[2J\377\n'; echo err $CORRAL_MOUNT >&2"
        self.service(one, "add", "app", "-c", self.command(talk), "--prefer", one.name, "--check", "echo page")
        with subprocess.Popen([tool("corral"), "service", "logs", "-m", one.root, "app", "-f", "-n", "1"], text=True,
                              stdout=subprocess.PIPE) as follower:
            assert follower.stdout is not None
            try:
                self.assertIn(f"err {one.root}", follower.stdout.readline())
                self.service(one, "move", "app")
                self.assertIn(f"{two.name}: err {two.root}", "".join(follower.stdout.readline() for _ in range(4)))
            finally:
                follower.kill()

        def lines(*arguments):
            logs = json.loads(self.service(one, "logs", "--json", *arguments).stdout)
            return [(line["node"], line["text"]) for line in logs["lines"]]
        for node in (one, two):
            self.assertEqual([text for name, text in lines("app") if name == node.name][:3],
                             ["corral: starting", "out \x1b[2J\ufffd", f"err {node.root}"])
        text = self.service(two, "logs", "app").stdout
        self.assertIn(f"{one.name}: corral: ended: stopped", text)
        self.assertNotIn("\x1b", text)
        self.assertNotIn("page", text)
        self.refused("no service", one, "logs", "none")
        self.service(one, "add", "loud", "--prefer", two.name, "-c", self.command("seq -f %01000g 6000; seq 2"))
        wait_until(lambda: lines("loud", "-n", "2") == [(two.name, "1"), (two.name, "2")], "the last lines")
        self.assertLess(sum(file.stat().st_size for file in os.scandir(self.logs)), 4 << 20)
        self.umount_all()


class Truth(ServiceTest):
    def test_without_a_standby(self):
        port = free_port()
        one = self.mount(self.new_node(f"metrics=127.0.0.1:{port}"))
        plain = self.mount(self.plain_node())
        self.status_is_well(plain)
        added = self.service(one, "add", "app", "-c", self.command(), "--stop-limit", "600")
        reason = f"no other node can take it over: node {plain.name}: it is mounted without -o services"
        self.assertIn(reason, added.stderr)
        for target in (one.root, plain.root, self.image):
            self.status_says(reason, target)
        doctor = json.loads(run(tool("corral"), "doctor", "--json", one.root, check=False).stdout)["findings"]
        self.assertEqual({found["severity"] for found in doctor if reason in found["found"]}, {"problem"})

        def metrics():
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            return opener.open(f"http://127.0.0.1:{port}/metrics").read().decode().splitlines()
        self.assertLessEqual({"corral_service_problems 1", 'corral_service_standby_nodes{service="app"} 0',
                              'corral_service_running{service="app"} 1'}, set(metrics()))
        wait_until(lambda: ("service-degraded", None) in cluster.events_of(one), "the alarm")
        self.refused("without -o services", one, "move", "app")
        self.refused("without -o services", one, "move", "app", plain.name)
        self.refused("without -o services", plain, "stop", "app")
        self.assertEqual(self.starts(), [one])
        spare = self.mount(self.new_node())
        for node in self.nodes:
            self.status_is_well(node)
        self.assertIn("corral_service_problems 0", metrics())
        wait_until(lambda: ("service-restored", None) in cluster.events_of(one), "the end of the alarm")
        spare.umount()
        one.umount()
        self.status_says("it is not running", plain.root)
        self.umount_all()

    def test_one_state(self):
        one, two, three = self.mount_all()
        well = os.path.join(self.folder, "well")
        broken = f"test $CORRAL_MOUNT != {three.root} || exit 7"
        self.refused("not running yet", two, "add", "app", "-c", self.command(broken),
                     "--prefer", f"{one.name},{two.name}", "--check", f"test -e {well}", "-t", "2", status=1)
        for node in self.nodes:
            self.wait_for(node, state="starting", node=one.name)
        cluster.write(well, b"")
        for node in self.nodes:
            self.wait_for(node, state="running", node=one.name, standby=[two.name, three.name])
            self.assertEqual(json.loads(run(tool("corral"), "locks", "--json", node.root).stdout)["resources"], [])
        # Only an attempt shows that it cannot start there. It comes back at once, and the node is no standby any more.
        self.refused("exited with status 7", two, "move", "app", three.name, status=1)
        self.assertEqual(self.starts(), [one, one])
        self.refused("exited with status 7", two, "move", "app", three.name)
        self.wait_for(three, standby=[two.name])
        guard = int(run("pgrep", "-P", str(one.pid), "-x", "corral-service").stdout)
        os.kill(guard, signal.SIGSTOP)
        try:
            self.status_says("does not respond", two.root)
        finally:
            os.kill(guard, signal.SIGCONT)
        # The guard has missed its deadline.
        self.runs_on(two)
        two.kill()
        self.runs_on(one, asked=three)
        self.status_says(f"node {three.name}: its last start failed", one.root)
        self.service(three, "edit", "app", "-c", self.command())
        self.status_is_well(one)
        self.umount_all()

    def test_unrecovered_holder(self):
        """Nothing starts, nothing claims to run, and an unmount does not wait, while the holder cannot be fenced."""
        one, two, _ = self.mount_all()
        self.service(one, "add", "app", "-c", self.command(), "--prefer", f"{one.name},{two.name}")
        freezer = freeze_process(self, one.pid)
        self.wait_for(two, state="unknown", node=one.name)
        wait_until(lambda: cluster.status(two.root)[1]["stalls"], "status shows the stall")
        self.status_says("is unreachable", two.root, exit_status=7)
        self.assertEqual(self.starts(), [one])
        two.umount()
        freezer("0")
        wait_until(lambda: len(self.starts()) == 2, "it starts again", 60)
        self.umount_all()


def freeze_process(test, pid):
    """Freezes the process, which SIGCONT does not undo. Returns the function that sets the freezer."""
    with open("/proc/mounts") as mounts:
        tops = [line.split()[1] for line in mounts if line.split()[2] == "cgroup2"]
    if not tops:
        test.skipTest("there is no cgroup v2")
    group = os.path.join(tops[0], f"corral-test-{os.getpid()}")
    os.mkdir(group)

    def freeze(state):
        cluster.write(os.path.join(group, "cgroup.freeze"), state.encode())

    def remove():
        freeze("0")
        for node in test.nodes:
            node.remove()
        wait_until(lambda: b"populated 0" in cluster.read(os.path.join(group, "cgroup.events")), "the cgroup is empty")
        os.rmdir(group)
    test.addCleanup(remove)
    cluster.write(os.path.join(group, "cgroup.procs"), str(pid).encode())
    freeze("1")
    return freeze


if __name__ == "__main__":
    support.main()
