#!/usr/bin/env python3
"""A process that hangs in exec(2) stops neither a mount nor a service's guard (base/process/process_state.h). Only some
kernels make its files in /proc wait, so a FIFO replaces them here. test/kernel/coherence.py uses a real exec(2)."""

import contextlib
import os
import subprocess
import time

import support
from cluster import FAILURE_TIMEOUT_SECONDS
from service_support import ServiceTest
from support import run, wait_until


class HungExec(ServiceTest):
    nodes_count = 1

    @contextlib.contextmanager
    def unreadable_process(self, command):
        """A shell runs the command, and then sleeps."""
        fifo = os.path.join(self.folder, "fifo")
        os.mkfifo(fifo)
        with contextlib.ExitStack() as stack:
            shell = stack.enter_context(subprocess.Popen(["sh", "-ec", f"read go; {command}; echo; read end"],
                                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
            # The waiting readers get an EOF.
            stack.callback(lambda: os.close(os.open(fifo, os.O_RDWR)))
            for name in ("stat", "wchan"):
                run("mount", "-n", "--bind", fifo, f"/proc/{shell.pid}/{name}")
                stack.callback(run, "umount", "-nl", f"/proc/{shell.pid}/{name}")
            assert shell.stdin and shell.stdout
            shell.stdin.write(b"\n")
            self.assertTrue(shell.stdout.readline())
            yield

    def test_the_holder_of_a_dentry_lease(self):
        [node] = self.mount_all()
        os.makedirs(node.path("leased", "inner"))
        with self.unreadable_process(f"test -d {node.path('leased')}"):
            time.sleep(2 * FAILURE_TIMEOUT_SECONDS)
            run("touch", node.path("file"), timeout=30)
        self.umount_all()

    def test_a_bystander_of_a_service(self):
        [node] = self.mount_all()
        self.service(node, "add", "app", "-c", self.command())
        wait_until(self.starts, "the service starts")
        with self.unreadable_process("true"):
            self.service(node, "stop", "app", "--timeout", "30")
            self.assertFalse(self.runs())
        self.umount_all()


if __name__ == "__main__":
    support.main()
