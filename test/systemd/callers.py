#!/usr/bin/env python3
"""A mount that a login session or a service starts outlives that unit. At shutdown it stops after its applications and
before the network."""

import os

import boot
import support
from cluster import read
from support import run, tool, wait_until

# It keeps no file open, so only the ordering protects its last write.
DATABASE = """[Unit]
RequiresMountsFor={0}
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
ExecStop=sh -c 'sleep 3; echo checkpoint > {0}/database'
"""


class Callers(boot.OneHost):
    def setUp(self):
        super().setUp()
        os.unlink(self.host.inside("etc/systemd/system/multi-user.target.wants/ordered.service"))

    def unit(self, name, text):
        self.host.write(f"etc/systemd/system/{name}.service", text)

    def show(self, unit, name):
        return self.host.run("systemctl", "show", "-P", name, "--", unit).stdout.strip()

    def units_of_mount(self):
        """The units of the mount process and its companions."""
        processes = self.host.run("pgrep", "-f", r"^\S*mount.corral ").stdout.split()
        return set(self.host.run("ps", "-ww", "-o", "unit=", "-p", ",".join(processes)).stdout.split())

    def own_scope(self):
        [scope] = self.units_of_mount()
        self.assertRegex(scope, r"^corral-\w+\.scope$")
        return scope

    def check_shutdown(self, directory="/mydata", network=True):
        self.host.run("systemctl", "start", "database")
        self.power_off()
        if network:
            self.assertRegex(self.journal(), r"(?s)mount.corral.*membership left.*Stopping wire")
        self.assertNotRegex(self.journal(), "Failed unmounting.*data|rdering cycle|stays in its caller")
        self.assertEqual(os.listdir(self.host.inside(directory[1:])), [])
        root = os.path.join(self.host.directory, "look")
        os.mkdir(root)
        image = self.image if network else self.host.inside("local.img")
        run(tool("mount.corral"), "-o", "ro,lockproto=lock_nolock", image, root)
        self.addCleanup(run, "umount", root)
        self.assertEqual(read(os.path.join(root, "database")), b"checkpoint\n")

    def test_login_session(self):
        """The command is the tutorial's, without _netdev. The directory's unit name needs escapes."""
        directory = "/srv/my-data.1"
        os.makedirs(self.host.inside(directory[1:]))
        self.unit("database", DATABASE.format(directory))
        self.host.start()
        self.host.run("systemd-run", "--scope", "--unit=session-1", "--property=SendSIGHUP=yes",
                      "mount", "-t", "corral", self.url, directory)
        scope = self.own_scope()
        self.assertEqual(self.show(scope, "Delegate"), "yes")
        self.assertIn("open-iscsi.service", self.show(scope, "After").split())
        self.host.run("corral", "upgrade", directory)
        self.assertEqual(self.own_scope(), scope)
        self.check_shutdown(directory)

    def test_agent_that_the_network_waits_for(self):
        """The scope starts although network-online.target has a start job, and survives the agent."""
        self.host.write("etc/fstab", f"{self.url} /mydata corral _netdev,noauto 0 0\n")
        self.unit("database", DATABASE.format("/mydata"))
        self.unit("agent", "[Unit]\nAfter=wire.service\nBefore=network-online.target\nWants=network-online.target\n"
                           "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=mount /mydata\n")
        self.enable("agent.service")
        self.host.start()
        scope = self.own_scope()
        self.host.run("systemctl", "stop", "agent")
        self.assertEqual(self.own_scope(), scope)
        self.check_shutdown()

    def test_local_entry_of_fstab(self):
        """Its mount unit is ordered before local-fs.target, so an ordering after the network would be a cycle."""
        run("cp", "--sparse=always", self.image, self.host.inside("local.img"))
        self.host.write("etc/fstab", "/local.img /mydata corral noauto,lockproto=lock_nolock 0 0\n")
        self.unit("database", DATABASE.format("/mydata"))
        self.host.start()
        self.host.run("systemd-run", "--scope", "mount", "/mydata")
        self.own_scope()
        self.check_shutdown(network=False)

    def test_entry_of_fstab_that_lacks_netdev(self):
        self.host.write("etc/fstab", f"{self.url} /mydata corral noauto 0 0\n")
        self.host.start()
        self.assertIn("add _netdev", self.host.run("mount", "/mydata", check=False).stderr)
        self.assertNotEqual(self.host.run("systemctl", "start", "mydata.mount", check=False).returncode, 0)
        self.assertEqual(self.host.run("findmnt", "/mydata", check=False).stdout, "")
        self.host.run("sh", "-c", "sed -i s/noauto/noauto,_netdev/ /etc/fstab && systemctl daemon-reload")
        self.host.run("mount", "/mydata")

    def test_units_of_the_mount_keep_it(self):
        self.host.write("etc/fstab", f"{self.url} /mydata corral _netdev,noauto 0 0\n")
        self.unit("forking", "[Service]\nType=forking\nExecStart=mount /mydata\nExecStop=umount /mydata\n")
        self.unit("foreground", f"[Service]\nExecStart=mount.corral -f {self.url} /mydata\n")
        self.unit("private", "[Service]\nPrivateMounts=yes\nExecStart=sh -c 'mount /mydata && sleep infinity'\n")
        self.host.start()
        for unit in ("mydata.mount", "corral@mydata.service", "forking.service", "foreground.service",
                     "private.service"):
            with self.subTest(unit):
                self.host.run("systemctl", "start", unit)
                wait_until(lambda: self.host.run("sh", "-c", "ls /run/corral/*.sock", check=False).stdout, "it mounts")
                self.assertEqual(self.units_of_mount(), {unit})
                self.host.run("systemctl", "stop", unit)
                wait_until(lambda: not self.host.run("pgrep", "corral", check=False).stdout, "the mount has ended")

    def test_unmount_removes_the_scope(self):
        self.host.start()
        self.host.run("mount.corral", self.url, "/mydata")
        scope = self.own_scope()
        self.host.run("umount", "/mydata")
        wait_until(lambda: self.show(scope, "LoadState") == "not-found", "the scope is gone")

    def test_refused_scope(self):
        self.host.start()
        self.host.run("mv", "/run/systemd/private", "/run/systemd/moved")
        done = self.host.run("mount.corral", self.url, "/mydata")
        self.assertIn("the mount stays in its caller's systemd unit", done.stderr)
        self.host.run("umount", "/mydata")

    def test_daemon_of_the_proxmox_plugin(self):
        self.host.start()
        unit = self.host.run("mount.corral", "--run-in-scope", "Guard", "/bin/sh", "-c",
                             "systemctl show -p Description -p Before $(ps -ww -o unit= -p $$)").stdout
        self.assertRegex(unit, r"Description=Guard\n")
        self.assertRegex(unit, r"Before=.*remote-fs.target")


if __name__ == "__main__":
    support.main()
