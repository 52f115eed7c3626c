"""corral-csi on three nodes and one iSCSI LUN, installed from deploy/. The tests are the steps of one story."""

import concurrent.futures
import json
import os
import pathlib
import re
import shutil
import signal
import sys
import tempfile
import time
import unittest
import urllib.parse

import yaml  # type: ignore

import images
import snapshot_controller
import support
from iscsi import TARGET, Target
from kube import BRIDGE, Kubernetes
from support import run, tool

TREE = pathlib.Path(__file__).resolve().parents[3]
CHART = TREE / "deploy/helm/corral-csi"
MIB = 1 << 20
MOUNT = "/var/lib/corral-csi/volumes/shared"
CORRAL = "/var/lib/corral-csi/bin/corral"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
FIND_DRIVER = ("pgrep", "-f", "^/usr/sbin/corral-csi --node")
# It ends at the first error of a file that it keeps open.
STEADY_WRITER = "set -e; exec 3>> /data/steady; while :; do echo line >&3; sleep 0.2; done"
SYNCING_WRITER = """for i in $(seq 100000); do
  echo $i | dd of=/data/$HOSTNAME.$i conv=fsync 2> /dev/null && echo synced $HOSTNAME.$i; sleep 0.1
done"""


def wait_until(condition, what, seconds=240):
    """Each look may start a program, so there are only two in a second."""
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"waited {seconds} s in vain: {what}"
        time.sleep(0.5)


def documented_objects(kind="Deployment"):
    """The manual's example that has an object of this kind."""
    page = (TREE / "docs/integrations/kubernetes.md").read_text()
    [example] = [text for text in re.findall(r"```yaml\n(.*?)```", page, re.DOTALL) if f"kind: {kind}\n" in text]
    return example


def documented_steps(heading):
    """The objects and the commands of a section of the manual, in their order, as shell commands."""
    page = (TREE / "docs/integrations/kubernetes.md").read_text()
    section = re.split(r"\n##+ ", page.partition(f"# {heading}\n")[2])[0]
    steps = re.findall(r"```yaml\n(.*?)```|\n\n((?:    [^\n]*\n)+)", section, re.DOTALL)
    assert steps, heading
    return [commands or f"kubectl apply -f - <<'END'\n{objects}END" for objects, commands in steps]


def claim(name, size, **spec):
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": {"storageClassName": "corral", "accessModes": ["ReadWriteMany"],
                     "resources": {"requests": {"storage": size}}, **spec}}


def pod_spec(name, script="sleep 100000", read_only=False, **spec):
    return {"terminationGracePeriodSeconds": 1, **spec,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name, "readOnly": read_only}}],
            "containers": [{"name": "main", "image": "localhost/shell:1",
                            "command": ["busybox", "sh", "-c", script.replace("$", "$$")],
                            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}


def without_claim(**spec):
    return {**pod_spec("none", **spec), "volumes": [{"name": "data", "emptyDir": {}}]}


class Story(unittest.TestCase):
    directory: pathlib.Path
    kube: Kubernetes
    volumes: dict
    url: str
    free_at_first: int

    @classmethod
    def setUpClass(cls):
        cls.directory = pathlib.Path(tempfile.mkdtemp(prefix="corral-kubernetes-"))
        print(f"the logs are in {cls.directory}, which is kept after a failure", file=sys.stderr)
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        cls.kube = Kubernetes(cls.directory, 3)
        cls.addClassCleanup(cls.kube.stop)
        cls.make_images()
        cls.kube.start()
        for node in cls.kube.nodes:
            node.boot()
        with open(cls.directory / "disk", "wb") as disk:
            disk.truncate(2 << 30)
        target = Target(str(cls.directory / "disk"), BRIDGE)
        cls.addClassCleanup(target.stop)
        cls.url = f"iscsi://{BRIDGE}:{target.port}/{TARGET}/1"
        cls.volumes = {"shared": {"device": cls.url, "formatOn": "node1"}}
        shutil.copytree(TREE / "deploy/kubernetes", cls.directory / "deploy")
        (cls.directory / "deploy/volumes.json").write_text(json.dumps(cls.volumes))

    @classmethod
    def make_images(cls):
        made = {"shell": images.shell("localhost/shell:1"),
                "example": images.shell("docker.io/library/busybox:1.37"),
                "newer": images.newer_driver("localhost/corral-csi:newer", os.environ["CORRAL_IMAGE"]),
                "driver": pathlib.Path(os.environ["CORRAL_IMAGE"]).read_bytes()}
        controller = yaml.safe_load((TREE / "deploy/kubernetes/controller.yaml").read_text())
        [snapshotter] = yaml.safe_load((TREE / "deploy/kubernetes/snapshots/sidecar.yaml").read_text())
        for container in (*controller["spec"]["template"]["spec"]["containers"], snapshotter["value"]):
            made[container["name"]] = images.sidecar(container["image"], container["name"])
        (cls.directory / "images").mkdir()
        for name, contents in made.items():
            (cls.directory / "images" / name).write_bytes(contents)

    def run(self, result=None):
        outcome = super().run(result)
        if result is not None and not result.wasSuccessful():
            state = self.kube.kubectl("get", "nodes,pods,pvc,events", "-A", "-o", "wide", check=False)
            (self.directory / "objects.log").write_text(state)
        return outcome

    def apply(self, *objects):
        self.kube.kubectl("apply", "-f", "-", input=yaml.safe_dump_all(objects))

    def start_pod(self, name, node, *arguments, **spec):
        spec = pod_spec(*arguments, nodeSelector={"kubernetes.io/hostname": node}, restartPolicy="Never", **spec)
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", f"pod/{name}")

    def pods(self, label, namespace="default"):
        """The node of each running pod."""
        listed = self.kube.api.call("GET", f"/api/v1/namespaces/{namespace}/pods?labelSelector={label}")["items"]
        return {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in listed
                if pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]}

    def shell(self, pod, script, check=True):
        done = self.kube.run("kubectl", "exec", pod, "--", "busybox", "sh", "-c", script, check=check)
        return done.stdout + done.stderr

    def wait_for_driver(self):
        for workload in ("daemonset/corral-csi-node", "deployment/corral-csi-controller",
                         "deployment/corral-csi-monitor"):
            self.kube.kubectl("-n", "corral-csi", "rollout", "status", "--timeout=300s", workload)

    def follow(self, steps):
        return "".join(self.kube.run("sh", "-ec", step, cwd=TREE).stdout for step in steps)

    def change_chart(self, *values):
        self.kube.run("helm", "upgrade", "corral-csi", CHART, "--namespace", "corral-csi", "--reuse-values",
                      *(f"--set={value}" for value in values))

    def events(self, reason):
        """The messages, by the name of their object."""
        listed = self.kube.api.call("GET", f"/api/v1/events?fieldSelector=reason={reason}")["items"]
        return {event["involvedObject"]["name"]: event["message"] for event in listed}

    def in_driver(self, node, *command):
        [pod] = [pod for pod, place in self.pods("app.kubernetes.io/name=corral-csi-node", "corral-csi").items()
                 if place == node]
        return self.kube.kubectl("-n", "corral-csi", "exec", pod, "--", *command)

    def capacities(self):
        listed = self.kube.api.call("GET", "/apis/storage.k8s.io/v1/csistoragecapacities")["items"]
        return {one["storageClassName"]: int(one["maximumVolumeSize"].replace("k", "000")) for one in listed}

    def mount_process(self, node):
        done = node.run(CORRAL, "status", "--json", "--local", MOUNT, check=False)
        return (json.loads(done.stdout or "{}").get("mount") or {}).get("pid")

    def free_bytes(self):
        """Without the journals, which are added meanwhile."""
        node = self.kube.nodes[0]
        journals = json.loads(node.run(CORRAL, "journals", "list", "--json", MOUNT).stdout)
        return (int(node.run("stat", "-f", "-c", "%f", MOUNT).stdout) + sum(one["blocks"] for one in journals)) * 4096

    def fill(self, pod):
        self.assertIn("Disk quota exceeded", self.shell(pod, "dd if=/dev/zero bs=1M count=300 >> /data/big", False))
        return int(self.shell(pod, "stat -c %s /data/big"))

    def assert_undisturbed(self):
        lines = self.shell("two", "wc -l < /data/steady")
        wait_until(lambda: self.shell("two", "wc -l < /data/steady") != lines, "the writer continues", 60)
        self.assertEqual(self.kube.kubectl("get", "pod", "steady", "-o", "jsonpath={.status.phase}"), "Running")

    def test_01_install(self):
        wait_until(lambda: len(self.kube.api.call("GET", "/api/v1/nodes")["items"]) == 3, "the nodes register")
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", "nodes", "--all")
        self.kube.kubectl("apply", "-k", self.directory / "deploy")
        self.wait_for_driver()
        wait_until(lambda: self.kube.kubectl("get", "csinodes", "-o", "jsonpath={..drivers[*].name}").split() ==
                   ["corral.csi"] * 3, "the driver registers with each kubelet")
        wait_until(lambda: self.capacities().get("corral", 0) > 1 << 30, "the monitor publishes the capacity")
        monitors = self.pods("app.kubernetes.io/name=corral-csi-monitor", "corral-csi").values()
        self.assertEqual([self.mount_process(node) for node in self.kube.nodes if node.name not in monitors], [None])
        self.assertEqual(self.kube.kubectl("auth", "can-i", "delete", "pods", "-A", "--as",
                                           "system:serviceaccount:corral-csi:corral-csi-monitor", check=False), "no\n")
        for verb, resource in (("get", "secrets"), ("list", "pods"), ("get", "nodes"), ("delete", "pvc")):
            self.assertEqual(self.kube.kubectl("auth", "can-i", verb, resource, "-A", "--as",
                                               "system:serviceaccount:corral-csi:corral-csi-controller", check=False),
                             "no\n")

    def test_02_the_example_of_the_manual(self):
        self.kube.kubectl("apply", "-f", "-", input=documented_objects())
        self.kube.kubectl("rollout", "status", "--timeout=300s", "deployment/my-app")
        pods = self.pods("app=my-app")
        self.assertEqual(len(set(pods.values())), 2)
        wait_until(lambda: set(self.shell(min(pods), "cat /data/log", False).split()) == set(pods), "both pods write")
        self.assertIn(" 1.0G ", self.shell(min(pods), "df -h /data"))
        self.kube.kubectl("delete", "-f", "-", input=documented_objects())

    def test_03_two_pods_share_a_claim(self):
        self.apply(claim("data", "64Mi"))
        self.start_pod("one", "node1", "data")
        self.start_pod("two", "node2", "data")
        self.start_pod("reader", "node3", "data", read_only=True)
        type(self).free_at_first = self.free_bytes()
        self.shell("one", "echo one > /data/shared")
        self.shell("two", "echo two >> /data/shared")
        self.assertEqual(self.shell("reader", "cat /data/shared"), "one\ntwo\n")
        self.assertIn("Read-only", self.shell("reader", "touch /data/other", False))
        wait_until(lambda: len(json.loads(run(tool("corral"), "journals", "list", "--json", self.url).stdout)) == 5,
                   "three nodes leave two journals spare")

    def test_04_a_full_claim_gives_edquot(self):
        self.assertAlmostEqual(self.fill("one"), 64 * MIB, delta=4 * MIB)
        self.assertAlmostEqual(self.fill("two"), 64 * MIB, delta=4 * MIB)

    def test_05_the_claim_is_expanded(self):
        self.apply(claim("data", "128Mi"))
        wait_until(lambda: self.kube.api.call("GET", f"{CLAIMS}/data")["status"]["capacity"]["storage"] in
                   ("128Mi", str(128 * MIB)), "the claim has its new size")
        self.assertAlmostEqual(self.fill("two"), 128 * MIB, delta=4 * MIB)
        self.shell("two", "truncate -s 100M /data/big")

    def test_06_kubelet_reports_the_usage(self):
        def is_reported():
            metrics = self.kube.kubectl("get", "--raw", "/api/v1/nodes/node1/proxy/metrics")
            found = {name: float(value) for name, value in
                     re.findall(r'^kubelet_volume_stats_(\w+){.*claim="data".*} (\S+)', metrics, re.MULTILINE)}
            return (found.get("capacity_bytes") == 128 * MIB and abs(found["used_bytes"] - 100 * MIB) < MIB and
                    found["inodes_used"] == 3 and found["health_status_abnormal"] == 0)
        wait_until(is_reported, "kubelet's metrics show the claim")

    def test_07_the_claim_is_cloned(self):
        self.apply(claim("copy", "128Mi", dataSource={"kind": "PersistentVolumeClaim", "name": "data"}))
        self.start_pod("user", "node3", "copy", securityContext={"runAsUser": 1000, "fsGroup": 2000})
        self.assertEqual(self.shell("user", "md5sum /data/*"), self.shell("one", "md5sum /data/*"))
        self.shell("user", "echo user >> /data/shared")
        self.assertEqual(self.shell("one", "cat /data/shared"), "one\ntwo\n")
        self.kube.kubectl("delete", "pod/user", "pod/reader", "pvc/copy")

    def test_08_the_driver_is_killed(self):
        self.start_pod("steady", "node1", "data", STEADY_WRITER)
        node = self.kube.nodes[0]
        mount, driver = self.mount_process(node), node.run(*FIND_DRIVER).stdout.strip()
        node.run("kill", "-KILL", driver)
        self.assert_undisturbed()
        wait_until(lambda: node.run(*FIND_DRIVER, check=False).stdout.strip() not in ("", driver),
                   "kubelet restarts the driver")
        self.start_pod("later", "node1", "data")
        self.assertEqual(self.mount_process(node), mount)
        self.assert_undisturbed()

    def test_09_the_driver_is_upgraded(self):
        mounts = {node: self.mount_process(node) for node in self.kube.nodes}
        settings = self.directory / "deploy/kustomization.yaml"
        settings.write_text(settings.read_text().replace("newTag: local", "newTag: newer"))
        self.kube.kubectl("apply", "-k", self.directory / "deploy")
        self.wait_for_driver()
        for node, pid in mounts.items():
            wait_until(lambda: node.run("tail", "-c", "5", f"/proc/{pid}/exe", errors="replace").stdout == "newer",
                       f"the mount of {node.name} runs the new program")
        self.assert_undisturbed()
        self.kube.kubectl("delete", "pod/steady", "pod/later")

    def test_10_the_mount_process_is_killed(self):
        node = self.kube.nodes[0]
        self.shell("one", "echo before | dd of=/data/crash conv=fsync")
        killed = self.mount_process(node)
        node.run("kill", "-KILL", str(killed))
        wait_until(lambda: self.mount_process(node) not in (None, killed), "a successor runs")
        self.shell("one", "echo after >> /data/crash")
        self.assertEqual(self.shell("two", "cat /data/crash"), "before\nafter\n")

    def test_11_a_node_dies(self):
        self.kube.kubectl("delete", "pod/one", "pod/two")
        impatient = [{"key": f"node.kubernetes.io/{state}", "operator": "Exists", "effect": "NoExecute",
                      "tolerationSeconds": 1} for state in ("unreachable", "not-ready")]
        # The victim is the node of the provisioner that leads, so that the other one has to take over.
        holder = self.kube.kubectl("-n", "corral-csi", "get", "lease", "corral-csi", "-o",
                                   "jsonpath={.spec.holderIdentity}")
        sidecars = self.pods("app.kubernetes.io/name=corral-csi-controller", "corral-csi")
        [victim] = [node for node in self.kube.nodes if node.name == sidecars[holder]]
        there = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": {
            "matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [victim.name]}]}}]}}
        self.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "writer"}, "spec": {
            "selector": {"matchLabels": {"app": "writer"}},
            "template": {"metadata": {"labels": {"app": "writer"}},
                         "spec": pod_spec("data", SYNCING_WRITER, tolerations=impatient, affinity=there)}}})
        wait_until(lambda: self.pods("app=writer"), "the writer runs")
        [(first, place)] = self.pods("app=writer").items()
        self.assertEqual(place, victim.name)

        def synced():
            logs = victim.directory.glob(f"log/pods/default_{first}_*/main/*.log")
            return re.findall(r"synced (\S+)\n", "".join(log.read_text() for log in logs))

        wait_until(lambda: len(synced()) >= 30, "the writer has synced some files")
        victim.power_off()
        wait_until(lambda: set(self.pods("app=writer")) - {first}, "the writer continues on another node")
        [second] = set(self.pods("app=writer")) - {first}
        self.assertEqual(self.shell(second, f"cd /data; cat {' '.join(synced())}").split(),
                         [name.rpartition(".")[2] for name in synced()])
        wait_until(lambda: "synced" in self.kube.kubectl("logs", second), "the new writer syncs")
        self.apply(claim("meanwhile", "8Mi"))
        self.kube.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "--timeout=240s", "pvc/meanwhile")
        victim.boot()
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", f"node/{victim.name}")
        self.start_pod("back", victim.name, "data")
        self.assertEqual(self.shell("back", "cat /data/shared"), "one\ntwo\n")

    def wait_until_all_is_free(self):
        wait_until(lambda: not self.kube.api.call("GET", "/api/v1/persistentvolumes?limit=1")["items"],
                   "the persistent volumes are deleted", 600)
        self.assertEqual(self.kube.nodes[0].run("find", f"{MOUNT}/kubernetes", "-mindepth", "2").stdout, "")
        wait_until(lambda: self.free_bytes() > self.free_at_first - 4 * MIB, "the space is free")

    def test_12_the_claim_is_deleted(self):
        self.start_pod("last", "node1", "data")
        self.assertLess(self.free_bytes(), self.free_at_first - 99 * MIB)
        self.kube.kubectl("delete", "deployment/writer", "pod/back", "pod/last", "pvc/data", "pvc/meanwhile")
        self.wait_until_all_is_free()

    def test_13_five_hundred_claims_in_a_minute(self):
        start, bound = time.monotonic(), set()
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            claims = [claim(f"many-{number}", "1Gi") for number in range(500)]
            list(pool.map(lambda one: self.kube.api.call("POST", CLAIMS, one), claims))
        for item, _ in self.kube.api.follow(CLAIMS, timeout=120):
            if item["status"]["phase"] == "Bound":
                bound.add(item["metadata"]["name"])
            if len(bound) == 500:
                break
        seconds = time.monotonic() - start
        print(f"500 claims were bound in {seconds:.1f} s", file=sys.stderr)
        self.assertEqual(len(self.kube.nodes[0].run("ls", f"{MOUNT}/kubernetes/claims").stdout.split()), 500)
        self.assertLess(seconds, 60)
        self.kube.api.call("DELETE", CLAIMS)
        self.wait_until_all_is_free()

    def test_14_a_drain_has_one_writer(self):
        # The old pod writes through its grace period, while the Deployment has already started the new one.
        spec = pod_spec("once", "while :; do echo $HOSTNAME >> /data/log; sleep 0.2; done",
                        terminationGracePeriodSeconds=15)
        self.apply(claim("once", "8Mi", accessModes=["ReadWriteOnce"]),
                   {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": {
                       "selector": {"matchLabels": {"app": "db"}},
                       "template": {"metadata": {"labels": {"app": "db"}}, "spec": spec}}})
        wait_until(lambda: self.pods("app=db"), "the pod runs")
        [(old, place)] = self.pods("app=db").items()
        self.kube.kubectl("drain", place, "--pod-selector=app=db")
        wait_until(lambda: self.pods("app=db"), "the pod runs elsewhere")
        self.kube.kubectl("uncordon", place)
        [(new, place)] = self.pods("app=db").items()
        self.assertEqual(self.shell(new, "sleep 1; uniq /data/log").split(), [old, new])

        # After a crash the container restarts in place. After a fence and a move, it stays out.
        [node] = [node for node in self.kube.nodes if node.name == place]
        node.run("kill", "-KILL", str(self.mount_process(node)))
        wait_until(lambda: self.kube.kubectl("get", "pod", new, "-o", "jsonpath={..restartCount}") != "0" and
                   old in self.shell(new, "head -n 1 /data/log", False), "the container has its claim again")
        mount = str(self.mount_process(node))
        node.run("kill", "-STOP", mount)
        self.start_pod("heir", min({"node1", "node2"} - {place}), "once")
        self.shell("heir", "echo heir > /data/log")
        node.run("kill", "-CONT", mount)
        wait_until(lambda: "corral-moved" in node.run("cat", "/proc/mounts").stdout, "the node rejoins")
        wait_until(lambda: "Read-only" in self.shell(new, "touch /data/log", False), "the container restarts")
        self.assertEqual(self.shell("heir", "cat /data/log"), "heir\n")
        self.kube.kubectl("delete", "deployment/db", "pod/heir", "--cascade=foreground")

    def test_15_claims_come_back_without_etcd(self):
        volume = self.kube.api.call("GET", f"{CLAIMS}/once")["spec"]["volumeName"]
        self.kube.kubectl("patch", "pv", volume, "--type=merge", "-p", json.dumps(
            {"metadata": {"finalizers": None}, "spec": {"persistentVolumeReclaimPolicy": "Retain"}}))
        self.kube.kubectl("delete", "pvc/once", f"pv/{volume}")
        node = next(node for node in self.kube.nodes if self.mount_process(node))
        self.kube.kubectl("apply", "-f", "-", input=node.run(f"{CORRAL}-csi", "claims", "--manifests", MOUNT).stdout)
        self.start_pod("restored", "node3", "once")
        self.assertEqual(self.shell("restored", "cat /data/log"), "heir\n")
        self.kube.kubectl("delete", "pod/restored")

    def test_16_the_static_volume_of_the_manual(self):
        self.kube.nodes[2].run("sh", "-c", f"mkdir {MOUNT}/www; echo old > {MOUNT}/www/file")
        self.kube.kubectl("apply", "-f", "-", input=documented_objects("PersistentVolume"))
        self.apply(claim("www", "1Gi", storageClassName="", volumeName="www"))
        self.start_pod("www", "node2", "www")
        self.assertEqual(self.shell("www", "cat /data/file"), "old\n")
        self.kube.kubectl("delete", "pod/www")

    def test_17_the_leader_loses_the_lun(self):
        holder = self.kube.kubectl("-n", "corral-csi", "get", "lease", "corral-csi", "-o",
                                   "jsonpath={.spec.holderIdentity}")
        place = self.pods("app.kubernetes.io/name=corral-csi-controller", "corral-csi")[holder]
        [node] = [node for node in self.kube.nodes if node.name == place]
        self.start_pod("stranded", place, "once", SYNCING_WRITER)
        rule = ("to", BRIDGE, "ipproto", "tcp", "dport", str(urllib.parse.urlsplit(self.url).port), "prohibit")
        node.run("ip", "rule", "add", *rule)
        self.kube.kubectl("-n", "corral-csi", "wait", "--for=condition=Ready=false", "--timeout=120s", "pods", "-l",
                          "app.kubernetes.io/name=corral-csi-node", f"--field-selector=spec.nodeName={place}")
        self.apply(claim("elsewhere", "8Mi"))
        self.kube.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "--timeout=240s", "pvc/elsewhere")
        self.assertIn(place, self.follow(documented_steps("A node without its disk")))
        self.assertIn("CorralVolumeUnreachable", self.kube.kubectl("describe", "node", place))
        # The node gets no pod with a claim, old or new, and still gets the others.
        there = {"nodeSelector": {"kubernetes.io/hostname": place}}
        specs = {"kept-off": pod_spec("elsewhere", **there), "static": pod_spec("www", **there),
                 "plain": without_claim(**there)}
        self.apply(*({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
                     for name, spec in specs.items()))
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", "pod/plain")
        wait_until(lambda: {"kept-off", "static"} <= set(self.events("FailedScheduling")), "the scheduler refuses")
        self.assertEqual(self.kube.kubectl("get", "pod/kept-off", "pod/static", "-o", "jsonpath={..nodeName}"), "")
        self.kube.kubectl("drain", place, "--force", "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=60s")
        self.kube.kubectl("uncordon", place)
        node.run("ip", "rule", "del", *rule)
        self.wait_for_driver()
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", "pod/kept-off", "pod/static")
        wait_until(lambda: not self.events("CorralVolumeUnreachable"), "the warning is withdrawn")
        self.kube.kubectl("delete", "pod/kept-off", "pod/static", "pod/stranded", "--ignore-not-found")

    def test_18_helm_installs_the_same(self):
        def objects(text):
            """Kustomize and Helm restart the driver for new volumes in different ways."""
            text = re.sub(r"corral-csi-volumes-\w+", "corral-csi-volumes", text)
            found = {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text) if item}
            found.pop(("Namespace", "corral-csi"), None)
            # Kustomize does not know that this kind has no namespace, and kubectl ignores it.
            found.get(("VolumeSnapshotClass", "corral"), {"metadata": {}})["metadata"].pop("namespace", None)
            for workload in (("DaemonSet", "corral-csi-node"), ("Deployment", "corral-csi-monitor")):
                found[workload]["spec"]["template"]["metadata"].pop("annotations", None)
            data = found["ConfigMap", "corral-csi-volumes"]["data"]
            data["volumes.json"] = json.loads(data["volumes.json"])
            return found

        image = self.kube.kubectl("-n", "corral-csi", "get", "daemonset/corral-csi-node", "-o", "jsonpath={..image}")
        options = ["corral-csi", CHART, "--namespace", "corral-csi", "--set", f"image={image}",
                   "--set", f"volumes.shared.device={self.url}", "--set", "volumes.shared.formatOn=node1"]
        self.assertEqual(objects(self.kube.run("helm", "template", *options).stdout),
                         objects(self.kube.kubectl("kustomize", self.directory / "deploy")))
        extended = shutil.copytree(self.directory / "deploy", self.directory / "extended") / "kustomization.yaml"
        extended.write_text(extended.read_text().replace("components: []", "components: [snapshots, failover]"))
        by_helm, by_kustomize = (objects(text) for text in (
            self.kube.run("helm", "template", *options, "--set=snapshots=true,evictFencedPods=true").stdout,
            self.kube.kubectl("kustomize", extended.parent)))
        self.assertEqual(by_helm, by_kustomize)
        for mistake in ("upgradeMount=true", "volumes.shared.format=node1", "storageClasses.corral.reclaimPolicy=Keep"):
            self.assertIn("schema", self.kube.run("helm", "template", *options, "--set", mistake, check=False).stderr)
        options += ["--set", "storageClasses.corral.volumeBindingMode=WaitForFirstConsumer"]
        self.assertIn("WaitForFirstConsumer", self.kube.run("helm", "template", *options).stdout)
        self.kube.kubectl("delete", "-k", self.directory / "deploy")
        self.kube.run("helm", "install", *options, "--create-namespace")
        self.wait_for_driver()
        self.apply(claim("by-helm", "8Mi"))
        self.start_pod("by-helm", "node2", "by-helm")
        self.shell("by-helm", "echo works > /data/file")
        self.kube.kubectl("delete", "pod/by-helm")

    def test_19_a_claim_beyond_the_limit_stays_pending(self):
        self.change_chart("storageClasses.strict.volume=shared", "storageClasses.strict.overcommit=0.5")
        wait_until(lambda: 512 * MIB < self.capacities().get("strict", 0) < 1024 * MIB, "the class has a capacity")
        self.apply(claim("fits", "512Mi", storageClassName="strict"))
        self.kube.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "--timeout=240s", "pvc/fits")
        self.apply(claim("beyond", "512Mi", storageClassName="strict"))
        wait_until(lambda: "overcommit" in self.events("ProvisioningFailed").get("beyond", ""), "the event says why")
        wait_until(lambda: self.capacities()["strict"] < 512 * MIB, "the capacity shrinks")
        self.kube.kubectl("delete", "pvc/fits", "pvc/beyond", "storageclass/strict")
        wait_until(lambda: "strict" not in self.capacities(), "the capacity goes with its class")

    def test_20_the_backup_of_the_manual(self):
        snapshot_controller.install(self.kube)
        self.kube.kubectl("apply", "-f", "-", input=documented_objects())
        self.kube.kubectl("rollout", "status", "--timeout=300s", "deployment/my-app")
        writer = min(self.pods("app=my-app"))
        self.shell(writer, "echo monday > /data/day")
        *backup, restore, delete = documented_steps("Backup")
        self.follow(backup)
        self.shell(writer, "echo tuesday > /data/day")
        self.kube.kubectl("delete", "-f", "-", input=documented_objects())
        self.follow([restore])
        self.start_pod("restored", "node2", "my-data-restored")
        self.assertEqual(self.shell("restored", "cat /data/day"), "monday\n")
        self.follow([delete])
        wait_until(lambda: not self.kube.nodes[1].run("ls", f"{MOUNT}/kubernetes/snapshots").stdout, "the copy is gone")
        self.kube.kubectl("delete", "pod/restored", "pvc/my-data-restored")

    def test_21_metrics_and_a_change_that_needs_a_new_mount(self):
        self.apply(*(snapshot_controller.definition("monitoring.coreos.com", kind, f"{kind.lower()}s", "Namespaced")
                     for kind in ("PodMonitor", "PrometheusRule")))
        self.kube.kubectl("wait", "--for=condition=Established", "crd", "--all")
        self.change_chart("metrics.enabled=true", "volumes.shared.options=noatime")
        self.wait_for_driver()
        monitor, rules = (json.loads(self.kube.kubectl("-n", "corral-csi", "get", kind, "corral-csi", "-o", "json"))
                          for kind in ("podmonitor", "prometheusrule"))
        self.assertEqual(rules["spec"], yaml.safe_load((CHART / "corral-alerts.yml").read_text()))
        [endpoint] = monitor["spec"]["podMetricsEndpoints"]
        [(label, value)] = monitor["spec"]["selector"]["matchLabels"].items()
        [pod] = [pod for pod, place in self.pods(f"{label}={value}", "corral-csi").items() if place == "node2"]
        port = self.kube.kubectl("-n", "corral-csi", "get", "pod", pod, "-o",
                                 f"jsonpath={{..ports[?(@.name=='{endpoint['port']}')].containerPort}}")
        self.assertIn("corral_serving 1", self.kube.kubectl(
            "get", "--raw", f"/api/v1/namespaces/corral-csi/pods/{pod}:{port}/proxy{endpoint['path']}"))

        wait_until(lambda: "former options" in self.events("CorralRemountNeeded").get("node2", ""), "the warning")
        self.kube.kubectl("drain", "node2", "--ignore-daemonsets", "--timeout=120s")
        self.in_driver("node2", "corral", "node", "leave", MOUNT)
        self.kube.kubectl("uncordon", "node2")
        self.start_pod("remounted", "node2", "by-helm")
        self.assertIn("noatime", self.kube.nodes[1].run("findmnt", MOUNT, "-no", "OPTIONS").stdout)
        wait_until(lambda: "node2" not in self.events("CorralRemountNeeded"), "the warning is withdrawn")
        self.kube.kubectl("delete", "pod/remounted")

    def test_22_the_failover_of_the_manual(self):
        def identity(pod):
            return self.kube.kubectl("get", "pod", pod, "-o", "jsonpath={.metadata.uid} {.spec.nodeName}",
                                     check=False).split()

        def run_under(kind, name, spec):
            labels = {"app": name, "kind": kind}
            self.apply({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": {
                "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}})

        def monitors_log():
            logs = self.directory.glob("node*/log/pods/*_corral-csi-monitor-*/monitor/*.log")
            return "".join(log.read_text() for log in logs)

        *setup, look = documented_steps("A dead node")
        self.follow(setup)
        self.wait_for_driver()
        uid, place = identity("my-db-0")
        [victim] = [node for node in self.kube.nodes if node.name == place]
        # These stay: no controller, a DaemonSet, and no persistent volume.
        self.start_pod("bare", place, "by-helm")
        there = {"nodeSelector": {"kubernetes.io/hostname": place}}
        run_under("DaemonSet", "stays", pod_spec("by-helm", **there))
        run_under("ReplicaSet", "stays", without_claim(**there))
        # This one is evicted, but its successor is put on the dead node again.
        run_under("ReplicaSet", "pinned", pod_spec("by-helm", nodeName=place))
        wait_until(lambda: len(self.pods("app=stays")) == 2 and self.pods("app=pinned"), "the other pods run")
        bystanders = {pod: identity(pod) for pod in ("bare", *self.pods("app=stays"))}
        self.shell("my-db-0", "echo committed | dd of=/data/row conv=fsync")

        died = time.monotonic()
        victim.power_off()
        wait_until(lambda: identity("my-db-0")[1:] not in ([], [place]), "the pod is replaced")
        replaced = time.monotonic() - died
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", "pod/my-db-0")
        print(f"replaced after {replaced:.0f} s, running after {time.monotonic() - died:.0f} s", file=sys.stderr)
        self.assertLess(replaced, 60)
        self.assertEqual(self.shell("my-db-0", "cat /data/row"), "committed\n")
        self.assertIn("my-db-0", self.follow([look]))
        self.assertEqual({pod: identity(pod) for pod in bystanders}, bystanders)
        self.assertIn("default/bare is not evicted", monitors_log())
        wait_until(lambda: "so it is pinned there" in monitors_log(), "the pinned pod's successor stays")
        self.assertIn(uid, self.in_driver(identity("my-db-0")[1], "ls", f"{MOUNT}/kubernetes/evictions/{place}"))

        # The dead node does not stall a rollout.
        old = set(self.pods("app.kubernetes.io/name=corral-csi-node", "corral-csi"))
        self.change_chart("annotations.round=two")
        wait_until(lambda: len(set(self.pods("app.kubernetes.io/name=corral-csi-node", "corral-csi")) - old) == 2,
                   "both living nodes get a new driver")
        victim.boot()
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=240s", f"node/{place}")
        self.kube.kubectl("delete", "statefulset/my-db", "daemonset/stays", "replicaset/stays", "replicaset/pinned",
                          "pod/bare", "--cascade=foreground")

    def test_23_the_volume_is_consistent(self):
        self.kube.run("helm", "uninstall", "corral-csi", "--namespace", "corral-csi", "--wait")
        for node in self.kube.nodes:
            if self.mount_process(node):
                node.run(CORRAL, "node", "leave", MOUNT)
        run(tool("fsck.corral"), "-n", self.url)
        run("fsck.gfs2", "-n", str(self.directory / "disk"))
        self.kube.stop()
        self.addClassCleanup(shutil.rmtree, self.directory)


def interrupt(number, _):
    """Fails the test, because unittest skips the clean-up after a KeyboardInterrupt."""
    raise AssertionError(f"interrupted by signal {number}")


if __name__ == "__main__":
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    support.main()
