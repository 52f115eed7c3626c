"""corral-csi on a host with systemd. A service stands in for the driver's pod: both end by killing a cgroup.

This belongs to the suite systemd, because the nodes of the suite kubernetes make no cgroups."""

import json
import os
import shutil
import unittest

import hosts  # type: ignore
import support
from cluster import Network
from csi_client import Client
from csi_support import capability, descriptor
from iscsi import TARGET, Target
from support import run, tool, wait_until

NETWORK = """[Unit]
Before=network.target
Wants=network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
ExecStop=ip link set eth0 down
"""
CONTAINER = """trap 'sleep 2; echo last words >> /mnt/file; exit' TERM
touch /mnt/started
while :; do sleep 0.1; done
"""


class UnderSystemd(unittest.TestCase):
    def test_the_mount_outlives_the_driver_and_leaves_at_shutdown(self):
        network = Network(1)
        self.addCleanup(network.end)
        host = hosts.Host("vm1", network.names[0])
        self.addCleanup(host.remove)
        image = os.path.join(host.directory, "disk")
        with open(image, "wb") as disk:
            disk.truncate(256 << 20)
        run(tool("mkfs.corral"), "-q", "-t", "test:csi", "-j", "3", "-J", "8", image)
        target = Target(image, f"{network.subnet}.1")
        self.addCleanup(target.stop)
        url = f"iscsi://{target.address}:{target.port}/{TARGET}/1"
        for program in ("corral-csi", "corral", "mount.corral", "mkfs.corral", "fsck.corral"):
            shutil.copy(tool(program), host.inside("opt"))
        host.write("opt/volumes.json", json.dumps({"shared": {"device": url}}))
        host.write("etc/systemd/system/wire.service", NETWORK)
        os.makedirs(host.inside("k/plugins_registry"))
        host.start()
        host.run("systemctl", "start", "wire")
        host.run("systemd-run", "--unit=pod", "/opt/corral-csi", "--node=vm1", "--volumes=/opt/volumes.json",
                 "--host-pid=1", "--kubelet-directory=/k", "--state-directory=/s")
        controller, node = (Client(descriptor(), host.inside(path))
                            for path in ("s/controller/csi.sock", "k/plugins/corral.csi/csi.sock"))
        wait_until(lambda: controller.is_ready() and node.is_ready(), "the driver starts")
        controller.CreateVolume(name="claim", parameters={"volume": "shared"}, volume_capabilities=[capability()])
        node.NodePublishVolume(volume_id="shared/claim", target_path="/k/target", volume_capability=capability())
        self.assertIn("Corral volume on /s/volumes/shared", host.run("systemctl", "list-units", "--type=scope").stdout)

        host.run("systemctl", "kill", "--signal=KILL", "pod")
        host.run("systemctl", "stop", "pod")
        host.run("sh", "-c", "echo not synced > /k/target/file")
        # Like a container's scope, this unit is not stopped by the shutdown.
        host.write("opt/container", CONTAINER)
        host.run("systemd-run", "--property=DefaultDependencies=no", "--property=BindPaths=/k/target:/mnt", "sh",
                 "/opt/container")
        wait_until(lambda: "started" in host.run("ls", "/k/target").stdout, "the container runs")
        host.run("systemctl", "poweroff", check=False)
        host.process.wait(timeout=120)
        host.process = None

        bystander = f"{url}?initiator=iqn.2026-11.corral.test:bystander"
        listed = json.loads(run(tool("corral"), "node", "list", "--json", bystander).stdout)
        self.assertEqual([member["state"] for member in listed["nodes"]], ["offline"])
        root = os.path.join(host.directory, "look")
        os.mkdir(root)
        run(tool("mount.corral"), "-o", "ro,lockproto=lock_nolock", image, root)
        self.addCleanup(run, "umount", root)
        self.assertEqual(run("cat", f"{root}/kubernetes/claims/claim/data/file").stdout, "not synced\nlast words\n")


if __name__ == "__main__":
    support.main()
