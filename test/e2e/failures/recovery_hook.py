#!/usr/bin/env python3
"""The recovery hook (docs/guide/operations.md): no node gets a dead node's locks before every node's hook has ended."""

import json
import os
import subprocess
import sys

import support
from cluster import FAILURE_TIMEOUT_SECONDS, RECOVERY_SECONDS, ClusterTest, assert_logged, read, write
from support import run, tool, wait_until

# Appends its input to NAME.calls, and exits when the test creates NAME.go, or is over: a killed mount leaves its hook.
HOOK = """#!/bin/sh
cat >>"$0.calls"
until [ -e "$0.go" ] || [ ! -e "$0" ]; do sleep 0.05; done
"""
LOCKER = """import fcntl, sys
file = open(sys.argv[1], "a")
print("opened", flush=True)
sys.stdin.readline()
fcntl.lockf(file, fcntl.LOCK_EX)
print("locked", flush=True)
sys.stdin.read() if sys.argv[2] == "hold" else None
"""


class RecoveryHook(ClusterTest):
    nodes_count = 4

    def hook_of(self, number):
        return os.path.join(self.folder, f"hook{number}")

    def mount(self, script=None, timeout=600):
        """One node after the other, so that the first is the leader."""
        options = []
        if script is not None:
            hook = self.hook_of(len(self.nodes) + 1)
            write(hook, script.encode())
            write(f"{hook}.calls", b"")
            os.chmod(hook, 0o755)
            options = [f"recovery_hook={hook}", f"recovery_hook_timeout={timeout}"]
        node = self.new_node(*options)
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def calls(self, number):
        return [json.loads(line) for line in read(f"{self.hook_of(number)}.calls").split(b"\n")[:-1]]

    def wait_for_calls(self, number, *dead):
        wait_until(lambda: [call["node"] for call in self.calls(number)] == list(dead),
                   f"hook {number} runs for {dead}", RECOVERY_SECONDS)

    def end_hook(self, number):
        write(f"{self.hook_of(number)}.go", b"")

    def lock(self, node, then):
        process = subprocess.Popen([sys.executable, "-c", LOCKER, node.path("file"), then], stdin=subprocess.PIPE,
                                   stdout=subprocess.PIPE, text=True)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        assert process.stdin is not None and process.stdout is not None
        self.assertEqual(process.stdout.readline(), "opened\n")
        print(file=process.stdin, flush=True)
        return process

    def contend(self, holder, waiter):
        """Returns a process on `waiter` that exits when it gets the lock that `holder` has."""
        self.assertEqual(self.lock(holder, "hold").stdout.readline(), "locked\n")
        return self.lock(waiter, "exit")

    def assert_blocked(self, process):
        """Longer than a recovery without hooks takes."""
        with self.assertRaises(subprocess.TimeoutExpired):
            process.wait(FAILURE_TIMEOUT_SECONDS)

    def test_every_node_waits_for_every_hook_while_the_leader_dies(self):
        leader, plain, slow, dead = self.mount(HOOK), self.mount(), self.mount(HOOK), self.mount()
        waiter = self.contend(dead, plain)
        dead.kill()
        self.wait_for_calls(1, dead.name)
        self.wait_for_calls(3, dead.name)
        self.assertLessEqual({"event": "recovering", "by": slow.name, "journal": 3}.items(), self.calls(3)[0].items())
        leader.kill()
        self.end_hook(1)
        self.wait_for_calls(3, dead.name, leader.name)
        self.assert_blocked(waiter)
        self.end_hook(3)
        self.assertEqual(waiter.wait(RECOVERY_SECONDS), 0)
        self.assertNotIn("hook failed", slow.said())
        self.umount_all()

    def test_the_last_node_waits_for_its_own_hook(self):
        last, dead = self.mount(HOOK), self.mount()
        waiter = self.contend(dead, last)
        dead.kill()
        self.wait_for_calls(1, dead.name)
        self.assert_blocked(waiter)
        self.assertNotIn("recovered node", last.said())
        self.end_hook(1)
        self.assertEqual(waiter.wait(RECOVERY_SECONDS), 0)
        self.umount_all()

    def test_hooks_that_fail_or_hang_and_a_clean_unmount(self):
        failing, hanging = self.mount("#!/bin/sh\necho no server\nexit 3\n"), self.mount(HOOK, timeout=1)
        self.mount().umount()
        dead = self.mount()
        waiter = self.contend(dead, failing)
        dead.kill()
        self.assertEqual(waiter.wait(RECOVERY_SECONDS), 0)
        assert_logged('exit status 3, output "no server"', failing)
        assert_logged("did not exit within 1 s and was killed", hanging)
        self.assertEqual([call["node"] for call in self.calls(2)], [dead.name])
        self.umount_all()

    def test_a_hook_that_could_not_run_is_refused(self):
        on_volume = self.mount().path("hook")
        write(on_volume, HOOK.encode())
        os.chmod(on_volume, 0o755)
        directory = os.path.join(self.folder, "refused")
        os.mkdir(directory)
        for option, message in (("recovery_hook=hook", "absolute path"),
                                (f"recovery_hook={directory}/x", "No such file"),
                                (f"recovery_hook={self.image}", "not an executable file"),
                                (f"recovery_hook={directory}", "not an executable file"),
                                (f"recovery_hook={on_volume}", "copy it to a local disk"),
                                ("recovery_hook_timeout=0", "from 1 to 600")):
            done = run(tool("mount.corral"), "-o", option, self.image, directory, check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(message, done.stderr)
        self.umount_all()


if __name__ == "__main__":
    support.main()
