#!/usr/bin/env python3
"""Tests the resource agent under Debian's Pacemaker, on three hosts that each run a real systemd. The commands of
docs/guide/services.md set up a web server whose files are on the volume."""

import os
import re
import shutil

import units
from services import Client
from support import wait_until

SOURCES = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../..")
COROSYNC = """totem {{
  version: 2
  cluster_name: test
}}
nodelist {{
{nodes}}}
quorum {{
  provider: corosync_votequorum
}}
"""
NODE = """  node {{
    ring0_addr: {subnet}.{host}
    name: vm{number}
    nodeid: {number}
  }}
"""


def documented_commands():
    with open(os.path.join(SOURCES, "docs/guide/services.md")) as page:
        return re.findall(r"^ {4}(pcs .*)$", page.read(), re.MULTILINE)


class Pacemaker(units.OnHosts):
    def setUp(self):
        super().setUp()
        nodes = "".join(NODE.format(subnet=self.network.subnet, host=number + 1, number=number) for number in (1, 2, 3))
        for host in self.hosts:
            host.write("etc/corosync/corosync.conf", COROSYNC.format(nodes=nodes))
            os.makedirs(host.inside("usr/lib/ocf/resource.d/corral"))
            shutil.copy(os.path.join(SOURCES, "tools/package/ocf/Filesystem"), host.inside("usr/lib/ocf/resource.d/corral"))
        for host in self.hosts:
            host.run("systemctl", "start", "corosync", "pacemaker")
        wait_until(lambda: "Online: [ vm1 vm2 vm3 ]" in self.state(), "all nodes are online", 90)
        # These hosts have no fence device.
        self.hosts[0].run("pcs", "property", "set", "stonith-enabled=false")

    def administer(self, command):
        command = command.replace("/dev/sdb", f"'{self.url}'").replace("10.0.0.100", self.address)
        self.assertNotIn("eprecat", self.hosts[0].run("sh", "-c", command).stderr)

    def state(self):
        return self.hosts[0].run("crm_mon", "-1", check=False).stdout

    def is_mounted_on_all(self):
        return "Started: [ vm1 vm2 vm3 ]" in self.state()

    def wait_until_served_by(self, hosts, what):
        names = {host.name for host in hosts}
        answered = len(self.client.answers)
        wait_until(lambda: {answer[1].strip() for answer in self.client.answers[answered:]} & names, what, 90)

    def test_documented_commands(self):
        first, *others = documented_commands()
        self.administer(first)
        wait_until(self.is_mounted_on_all, "the volume is mounted", 60)
        self.make_web_site()
        for command in others:
            self.administer(command)
        self.client = Client(self.address)
        self.wait_until_served_by(self.hosts, "clients are served")

        [struck] = self.has_address()
        killed = self.mount_process(struck)
        self.kill_mount(struck)
        wait_until(lambda: "FAILED" in self.state(), "Pacemaker notices", 30)
        wait_until(self.is_mounted_on_all, "it is mounted again", 60)
        self.assertNotEqual(self.mount_process(struck), killed)
        self.hosts[0].run("crm_resource", "--wait")
        self.wait_until_served_by(self.hosts, "clients are served again")

        last = self.hosts.pop()
        self.hosts[0].run("pcs", "resource", "move", "web", last.name)
        self.wait_until_served_by([last], "it has moved")
        last.kill()
        self.wait_until_served_by(self.hosts, "another host serves")
        self.client.ended = True


if __name__ == "__main__":
    units.support.main()
