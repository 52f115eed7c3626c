#!/usr/bin/env python3
"""Definitions in .corral are migrated once, and a cluster with older nodes runs each service once.

CORRAL_OLDER_TOOLS names the directory of an older release's mount.corral, corral and fsck.corral. Without it, the
tests that need them are skipped."""

import json
import os
import shutil
import unittest

import cluster
import support
from service_support import ServiceTest
from support import run, tool, wait_until

OLDER = os.environ.get("CORRAL_OLDER_TOOLS", "")
OLDER_CORRAL = os.path.join(OLDER, "corral")


class Migration(ServiceTest):
    def store(self, node, name, **fields):
        """Writes the files as a9f3277 does."""
        definition = {"addresses": [], "check": "", "check_failures": 3, "check_interval_s": 5, "enabled": True,
                      "command": self.command(), "format": 1, "interface": "", "move_to": "", "moves": 0, "prefer": [],
                      "start_limit_s": 60, "starts": 0, "stop_limit_s": 10, "unit": "", **fields}
        os.makedirs(node.path(".corral/services"), 0o700, exist_ok=True)
        for file, text in ((".changes", ""), (f"{name}.lock", ""), (f"{name}.json", json.dumps(definition, indent=2))):
            cluster.write(node.path(".corral/services", file), text.encode())
        exported = definition.keys() - {"format", "move_to", "moves", "starts"}
        return {"name": name, **{key: definition[key] for key in exported}}

    def test_once(self):
        plain = self.mount(self.plain_node())
        app = self.store(plain, "app", move_to="node-3", moves=4, starts=2, check="true # ü", prefer=["node-2"])
        idle = self.store(plain, "idle", enabled=False, addresses=["192.0.2.1/24"], interface="eth9", stop_limit_s=3)
        foreign = self.store(plain, "foreign")
        os.chown(plain.path(".corral/services/foreign.json"), 65534, 0)
        self.store(plain, "broken", check_interval_s=0)
        one, two = self.new_node(), self.new_node()
        cluster.together(self.mount, [one, two])
        self.wait_for(plain, state="running")
        self.status_says("foreign.json is writable by users other than root", plain.root)
        self.status_says("1 to 3600 seconds", one.root)
        exported = self.service(two, "export", check=False)
        self.assertEqual((exported.returncode, json.loads(exported.stdout)["services"]), (8, [app, idle]))
        self.assertEqual((one.said() + two.said()).count("service app is migrated"), 1)
        self.assertEqual([name for name in os.listdir(one.path(".corral/services")) if name.endswith(".json")], [])
        self.assertEqual(self.starts("foreign"), [])
        self.service(one, "import", "--replace", one.path(".corral/services/foreign.json.migrated"))
        self.wait_for(one, "foreign", state="running")
        for name in ("broken", "app", "idle"):
            self.service(one, "remove", name)
        self.store(plain, "app")
        self.umount_all()
        self.runs_on(self.mount(one), "foreign")
        self.assertEqual(json.loads(self.service(one, "export").stdout)["services"], [foreign])
        self.umount_all()

    def test_second_upgrade(self):
        one = self.mount(self.new_node())
        for name, verb in (("stopped", "stop"), ("removed", "remove")):
            self.service(one, "add", name, "-c", self.command())
            self.service(one, verb, name)
        one.umount()
        downgraded = self.mount(self.plain_node())
        names = ("new", "stopped", "removed")
        for name in names:
            self.store(downgraded, name)
        run("touch", "-d", "1 minute", downgraded.path(".corral/services/removed.json"))
        downgraded.umount()
        self.mount(one)
        self.mount(self.new_node())
        for name in names:
            self.status_says(f"/.corral/services/{name}.json", one.root)
            self.service(one, "import", "--replace", one.path(f".corral/services/{name}.json"))
            self.wait_for(one, name, state="running")
        self.status_is_well(one)
        self.umount_all()

    def test_shared_address(self):
        """An older release accepts it, and this one only reports what it finds."""
        plain = self.mount(self.plain_node())
        for name, address in (("app", "2001:db8::5/64"), ("twin", "2001:db8:0::5/128")):
            self.store(plain, name, addresses=[address])
        one = self.mount(self.new_node())
        self.status_says("service twin has the address 2001:db8::5 too", one.root)
        self.service(one, "edit", "twin", "--prefer", one.name)
        self.service(one, "stop", "twin")
        self.assertNotIn("has the address", str(self.report(one)["problems"]))
        self.service(one, "add", "other", "-c", self.command())
        exported = self.service(one, "export").stdout
        copy = os.path.join(self.folder, "copy")
        cluster.write(copy, self.service(one, "export", "app").stdout.replace('"app"', '"copy"').encode())
        for change in (("start", "twin"), ("add", "new", "-c", "true", "-a", "2001:db8::5/96"),
                       ("edit", "other", "-a", "2001:db8::5/64"), ("import", copy)):
            self.refused("service app has the address", one, *change)
        self.assertEqual(self.service(one, "export").stdout, exported)
        self.umount_all()


@unittest.skipUnless(OLDER, "CORRAL_OLDER_TOOLS is not set")
class BesideOlderNodes(ServiceTest):
    def older(self, *options):
        node = self.new_node(*options)
        node.command[0] = os.path.join(OLDER, "mount.corral")
        return self.mount(node)

    def upgrade(self, node):
        if node.process.poll() is None:
            node.umount()
        node.command[0] = tool("mount.corral")
        return self.mount(node)

    def restore(self, node, backup):
        run("rsync", "-a", "--ignore-times", f"{backup}/", node.root)

    def test_rolling_upgrade(self):
        one, two, three = (self.older() for _ in range(3))
        self.service(one, "add", "app", "-c", self.command(), "--prefer", one.name, corral=OLDER_CORRAL)
        # The package is upgraded before the mount.
        self.assertIn(self.command(), self.service(three, "show", "app").stdout)
        self.service(three, "move", "app", two.name)
        self.upgrade(three)
        self.runs_on(two, asked=three)
        self.assertEqual(self.starts(), [one, two])
        self.service(one, "move", "app", three.name, corral=OLDER_CORRAL)
        for target in (one, two, three):
            # An older node that was moved away from refuses the service for a while, unless it is started again.
            self.service(three, "start", "app")
            self.assertIn(f"runs on {target.name}", self.service(three, "move", "app", target.name).stdout)
        self.assertEqual(self.starts(), [one, two, three, one, two, three])
        self.service(one, "stop", "app", corral=OLDER_CORRAL)
        self.assertFalse(self.runs())
        self.service(three, "start", "app")
        self.service(three, "add", "db", "-c", self.command(), "--prefer", two.name)
        self.runs_on(two, "db", asked=three)
        self.runs_on(three)
        three.kill()
        self.runs_on(one)
        self.upgrade(three)
        two.umount()
        self.upgrade(two)
        self.assertEqual(self.report(two)["store"], "files")
        one.kill()
        self.runs_on(three)
        self.wait_for(two, "db", state="running", current=True)
        wait_until(lambda: self.report(two)["store"] == "cluster", "the migration")
        before = self.starts()
        # The host comes back without its upgrade.
        self.mount(one)
        self.status_is_well(two)
        self.assertEqual(self.report(one)["services"], [])
        self.refused("older release", two, "move", "app", one.name)
        self.assertEqual(self.starts(), before)
        self.umount_all()
        run(os.path.join(OLDER, "fsck.corral"), "-n", self.image)
        # A downgrade, as the manual describes it.
        self.mount(one)
        os.rename(one.path(".corral/services/app.json.migrated"), one.path(".corral/services/app.json"))
        self.runs_on(one)
        self.umount_all()

    @unittest.skipUnless(shutil.which("rsync"), "there is no rsync")
    def test_restore(self):
        old = self.older()
        self.service(old, "add", "app", "-c", self.command(), corral=OLDER_CORRAL)
        backup = os.path.join(self.folder, "backup")
        run("rsync", "-a", f"{old.root}/", backup)
        new = self.mount(self.new_node())
        self.runs_on(old, asked=new)
        # The older node holds a lock file that is deleted now.
        self.restore(new, backup)
        self.service(new, "add", "later", "-c", self.command(), "--prefer", new.name)
        self.runs_on(old, asked=new)
        old.umount()
        self.runs_on(new)
        wait_until(lambda: self.report(new)["store"] == "cluster", "the migration")
        self.restore(new, backup)
        self.service(new, "add", "last", "-c", self.command())
        self.mount(old)
        self.runs_on(new, asked=old)
        self.status_says("only nodes of an older release use /.corral/services/app.json", new.root)
        self.assertEqual(self.starts(), [old, new])
        self.umount_all()

    def test_older_node_without_services(self):
        self.older("noservices")
        new = self.mount(self.new_node())
        self.service(new, "add", "app", "-c", self.command(), "--stop-limit", "600")
        self.refused("did not move", new, "move", "app", status=1)
        self.runs_on(new)
        self.service(new, "remove", "app")
        self.assertFalse(self.runs())
        self.umount_all()


if __name__ == "__main__":
    support.main()
