"""What the service tests share: a service that notices a second instance of itself, and the commands around it."""

import json
import os
import shutil
import struct
from typing import Any

import cluster
from support import run, tool, wait_until

PROBLEMS = 6  # the exit status of corral status


class ServiceTest(cluster.ClusterTest):
    options: Any = ("services",)

    def setUp(self):
        super().setUp()
        with open(self.image, "rb") as image:
            image.seek(65536 + 256)  # sb_uuid
            uuid = "{:08x}-{:04x}-{:04x}-{:04x}-{:04x}{:08x}".format(*struct.unpack(">IHHHHI", image.read(16)))
        self.logs = os.path.join("/var/log/corral", uuid)
        self.addCleanup(shutil.rmtree, self.logs, ignore_errors=True)

    def tearDown(self):
        self.assertEqual(self.lines("twice"), [], "a service ran twice")

    def lines(self, name):
        path = os.path.join(self.folder, name)
        return cluster.read(path).decode().splitlines() if os.path.exists(path) else []

    def command(self, first="true"):
        """All nodes are on this machine, so a lock outside the volume shows any overlap, however short."""
        return (f"cd {self.folder}; exec 9>> $CORRAL_SERVICE.once; flock -n 9 || echo $CORRAL_MOUNT >> twice; "
                f"{first}; echo $CORRAL_MOUNT >> $CORRAL_SERVICE.starts; exec sleep 600")

    def starts(self, name="app"):
        """The nodes on which it has started, in order."""
        return [next(node for node in self.nodes if node.root == root) for root in self.lines(f"{name}.starts")]

    def runs(self, name="app"):
        return run("flock", "-n", os.path.join(self.folder, f"{name}.once"), "true", check=False).returncode != 0

    def plain_node(self):
        return self.new_node("noservices")

    def mount(self, node):
        node.start()
        wait_until(node.ready, f"{node.name} mounts", 90)
        return node

    def service(self, node, verb, *arguments, corral=None, **how):
        return run(corral or tool("corral"), "service", verb, "-m", node.root, *arguments, **how)

    def refused(self, words, node, *arguments, status=8, **how):
        done = self.service(node, *arguments, check=False, **how)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        self.assertIn(words, done.stderr)

    def report(self, node):
        return json.loads(run(tool("corral"), "service", "list", node.root, "--json").stdout)

    def shown(self, node, name="app"):
        return next((one for one in self.report(node)["services"] if one["name"] == name), {})

    def wait_for(self, asked, name="app", **fields):
        try:
            wait_until(lambda: fields.items() <= self.shown(asked, name).items(), f"{asked.name} shows {fields}", 60)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.report(asked)}\n{asked.said()}") from None

    def runs_on(self, node, name="app", asked=None):
        self.wait_for(asked or node, name, node=node.name, state="running")
        self.assertIs(self.starts(name)[-1], node)
        self.assertTrue(self.runs(name))

    def status_says(self, words, target, exit_status=PROBLEMS):
        wait_until(lambda: words in run(tool("corral"), "status", target, check=False).stdout, f"status says: {words}")
        code, report = cluster.status(target)
        self.assertEqual(code, exit_status, report)
        self.assertIn(words, "\n".join(report["service_problems"]))

    def status_is_well(self, node):
        wait_until(lambda: cluster.status(node.root)[0] == 0, f"the status of {node.name} is well", 60)

    def umount_all(self):
        super().umount_all()
        run(tool("fsck.corral"), "-n", self.image)
