"""Stands in for csi-provisioner 6.3, csi-resizer 2.2 and csi-snapshotter 8.7, which are published only as images.

    sidecar.py provisioner|resizer|snapshotter OPTION...

It runs in the shipped pod under the shipped service account. It makes the CSI and API calls that the upstream programs
make for this driver: see Provision() and Delete() in external-provisioner's pkg/controller/controller.go, its
clone_controller.go, expandAndRecover() in external-resizer's pkg/controller, and syncContent() in
external-snapshotter's pkg/sidecar-controller. It has no rate limits, and no topology or secrets."""

import argparse
import concurrent.futures
import datetime
import os
import pathlib
import re
import socket
import sys
import threading
import time

from api import Api, ApiError
from csi_client import Client

ACCOUNT = pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount")
VOLUMES, CLAIMS = "/api/v1/persistentvolumes", "/api/v1/persistentvolumeclaims"
CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
SNAPSHOTS = "/apis/snapshot.storage.k8s.io/v1"
CONTENTS = f"{SNAPSHOTS}/volumesnapshotcontents"
DELETION = "external-provisioner.volume.kubernetes.io/finalizer"
CLONING = "provisioner.storage.kubernetes.io/cloning-protection"
MODES = {"ReadWriteMany": "MULTI_NODE_MULTI_WRITER", "ReadOnlyMany": "MULTI_NODE_READER_ONLY",
         "ReadWriteOnce": "SINGLE_NODE_MULTI_WRITER", "ReadWriteOncePod": "SINGLE_NODE_SINGLE_WRITER"}
LEASE_SECONDS = 15


def bytes_of(quantity):
    number, unit = re.split(r"(?<=\d)(?!\d)", quantity)
    return int(number) * (1024 if unit.endswith("i") else 1000) ** (" KMGT".index(unit[:1].upper() or " "))


def key_of(item):
    return item["metadata"].get("namespace"), item["metadata"]["name"]


def path_of(claim):
    return "/api/v1/namespaces/{}/persistentvolumeclaims/{}".format(*key_of(claim))


def capabilities(modes, options):
    return [{"mount": {"mount_flags": options}, "access_mode": {"mode": MODES[mode]}} for mode in modes]


def in_background(work, *arguments):
    """The end of any such thread ends the program, and kubelet restarts it."""
    def guarded():
        try:
            work(*arguments)
        except Exception as error:
            print(error, flush=True)
        os._exit(1)
    threading.Thread(target=guarded).start()


class Sidecar:
    def __init__(self, options):
        self.api = Api(os.environ["KUBERNETES_SERVICE_HOST"], ACCOUNT / "ca.crt", (ACCOUNT / "token").read_text())
        self.driver = Client(pathlib.Path("/descriptor").read_bytes(), options.csi_address,
                             int(options.timeout.removesuffix("s")))
        while not self.driver.is_ready():
            time.sleep(1)
        self.sends_names = options.extra_create_metadata
        # The upstream programs exit when they have lost the connection.
        self.driver.channel.subscribe(lambda state: state.name == "READY" or os._exit(1))
        self.name = self.driver.GetPluginInfo().name
        self.driver.GetPluginCapabilities()
        self.driver.ControllerGetCapabilities()
        self.objects: dict = {path: {} for path in (VOLUMES, CLAIMS, CLASSES, CONTENTS)}
        self.workers = concurrent.futures.ThreadPoolExecutor(100)
        self.lock = threading.Lock()
        self.running: dict = {}  # whether the job must run again
        self.provisioned = set()

    def lead(self, name, elected):
        """Leader election with a Lease. It returns when the lease is lost."""
        namespace = (ACCOUNT / "namespace").read_text()
        leases = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
        seen, since = None, time.monotonic()
        while True:
            ours = {"holderIdentity": socket.gethostname(), "leaseDurationSeconds": LEASE_SECONDS,
                    "renewTime": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")}
            try:
                lease = self.api.call("GET", f"{leases}/{name}")
                if lease["spec"] != seen:
                    seen, since = lease["spec"], time.monotonic()
                if lease["spec"]["holderIdentity"] == socket.gethostname() or time.monotonic() > since + LEASE_SECONDS:
                    self.api.call("PUT", f"{leases}/{name}", {**lease, "spec": ours})
                    elected.set()
                elif elected.is_set():
                    return
            except ApiError as error:
                if error.status == 404:
                    self.api.call("POST", leases, {"metadata": {"name": name}, "spec": ours})
                    continue
                if error.status != 409:
                    raise
            time.sleep(5)

    def watch(self, path, job):
        for item, exists in self.api.follow(path):
            if not exists:
                self.objects[path].pop(key_of(item), None)
                continue
            self.objects[path][key_of(item)] = item
            if job:
                self.enqueue(job, path, key_of(item))

    def enqueue(self, *task):
        with self.lock:
            if task not in self.running:
                self.workers.submit(self.work, task)
            self.running[task] = task in self.running

    def work(self, task):
        job, path, key = task
        while True:
            item = self.objects[path].get(key)
            try:
                if item:
                    job(item)
            except Exception as error:
                print(f"{job.__name__} {key}: {error}", flush=True)
                time.sleep(1)
                continue
            with self.lock:
                if not self.running[task]:
                    del self.running[task]
                    return
                self.running[task] = False

    def event(self, claim, reason, message=""):
        namespace, name = key_of(claim)
        self.api.call("POST", f"/api/v1/namespaces/{namespace}/events", {
            "metadata": {"generateName": f"{name}."}, "type": "Normal", "reason": reason, "message": message,
            "involvedObject": {"kind": "PersistentVolumeClaim", "namespace": namespace, "name": name}})

    def content_source(self, claim):
        if "dataSource" not in claim["spec"]:
            return None
        if claim["spec"]["dataSource"]["kind"] == "VolumeSnapshot":
            name = claim["spec"]["dataSource"]["name"]
            status = self.api.call("GET", f"{SNAPSHOTS}/namespaces/{key_of(claim)[0]}/volumesnapshots/{name}")["status"]
            assert status["readyToUse"], "the snapshot is not ready"
            content = self.api.call("GET", f"{CONTENTS}/{status['boundVolumeSnapshotContentName']}")
            return {"snapshot": {"snapshot_id": content["status"]["snapshotHandle"]}}
        source = self.objects[CLAIMS][key_of(claim)[0], claim["spec"]["dataSource"]["name"]]
        volume = self.api.call("GET", f"{VOLUMES}/{source['spec']['volumeName']}")
        if CLONING not in (finalizers := source["metadata"].get("finalizers", [])):
            self.set_finalizers(source, [*finalizers, CLONING])
        return {"volume": {"volume_id": volume["spec"]["csi"]["volumeHandle"]}}

    def set_finalizers(self, claim, finalizers):
        self.api.call("PUT", path_of(claim), {**claim, "metadata": {**claim["metadata"], "finalizers": finalizers}})

    def release_source(self, claim):
        if any(other["spec"].get("dataSource", {}).get("name") == key_of(claim)[1] and
               other["status"]["phase"] == "Pending" for other in list(self.objects[CLAIMS].values())):
            raise RuntimeError("a clone is pending")
        self.set_finalizers(claim, [name for name in claim["metadata"]["finalizers"] if name != CLONING])

    def provision(self, claim):
        metadata, spec = claim["metadata"], claim["spec"]
        if CLONING in metadata.get("finalizers", []):
            self.release_source(claim)
        name = f"pvc-{metadata['uid']}"
        ours = metadata.get("annotations", {}).get("volume.kubernetes.io/storage-provisioner") == self.name
        if not ours or spec.get("volumeName") or name in self.provisioned or (None, name) in self.objects[VOLUMES]:
            return
        kind = self.objects[CLASSES][None, spec["storageClassName"]]
        options, source = kind.get("mountOptions", []), self.content_source(claim)
        size = bytes_of(spec["resources"]["requests"]["storage"])
        self.event(claim, "Provisioning")
        names = {f"csi.storage.k8s.io/pvc/{key}": metadata[key] for key in ("name", "namespace") if self.sends_names}
        try:
            created = self.driver.CreateVolume(
                name=name, parameters=kind["parameters"] | names, capacity_range={"required_bytes": size},
                volume_capabilities=capabilities(spec["accessModes"], options), volume_content_source=source).volume
        except Exception as error:
            self.event(claim, "ProvisioningFailed", str(error))
            raise
        assert created.capacity_bytes >= size and created.HasField("content_source") == bool(source), created
        self.api.call("POST", VOLUMES, {
            "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": self.name},
                         "finalizers": [DELETION] if kind["reclaimPolicy"] == "Delete" else []},
            "spec": {"accessModes": spec["accessModes"], "capacity": {"storage": str(created.capacity_bytes)},
                     "claimRef": {"kind": "PersistentVolumeClaim", "apiVersion": "v1",
                                  **{field: metadata[field] for field in ("namespace", "name", "uid")}},
                     "csi": {"driver": self.name, "volumeHandle": created.volume_id}, "mountOptions": options,
                     "persistentVolumeReclaimPolicy": kind["reclaimPolicy"],
                     "storageClassName": spec["storageClassName"]}})
        self.provisioned.add(name)
        self.event(claim, "ProvisioningSucceeded")

    def delete(self, volume):
        if volume["status"].get("phase") != "Released" or DELETION not in volume["metadata"].get("finalizers", []):
            return
        path = f"{VOLUMES}/{volume['metadata']['name']}"
        self.driver.DeleteVolume(volume_id=volume["spec"]["csi"]["volumeHandle"])
        self.api.call("DELETE", path)
        self.api.call("PATCH", path, {"metadata": {"$deleteFromPrimitiveList/finalizers": [DELETION]}})

    def expand(self, claim):
        wanted = claim["spec"]["resources"]["requests"]["storage"]
        if claim["status"]["phase"] != "Bound" or bytes_of(wanted) <= bytes_of(claim["status"]["capacity"]["storage"]):
            return
        volume = self.objects[VOLUMES][None, claim["spec"]["volumeName"]]["spec"]
        self.api.call("PATCH", f"{path_of(claim)}/status", {"status": {
            "allocatedResources": {"storage": wanted},
            "allocatedResourceStatuses": {"storage": "ControllerResizeInProgress"}}})
        reply = self.driver.ControllerExpandVolume(
            volume_id=volume["csi"]["volumeHandle"], capacity_range={"required_bytes": bytes_of(wanted)},
            volume_capability=capabilities(volume["accessModes"], volume.get("mountOptions", []))[0])
        assert not reply.node_expansion_required
        capacity = {"capacity": {"storage": str(reply.capacity_bytes)}}
        self.api.call("PATCH", f"{VOLUMES}/{claim['spec']['volumeName']}", {"spec": capacity})
        self.api.call("PATCH", f"{path_of(claim)}/status", {"status": {**capacity, "allocatedResourceStatuses": None}})
        self.event(claim, "VolumeResizeSuccessful")

    def snapshot(self, content):
        path, status = f"{CONTENTS}/{content['metadata']['name']}", content.get("status", {})
        if "deletionTimestamp" in content["metadata"]:
            self.driver.DeleteSnapshot(snapshot_id=status["snapshotHandle"])
            self.api.call("PATCH", path, {"metadata": {"finalizers": None}})
        elif not status.get("readyToUse"):
            taken = self.driver.CreateSnapshot(name=f"snapshot-{content['spec']['volumeSnapshotRef']['uid']}",
                                               source_volume_id=content["spec"]["source"]["volumeHandle"]).snapshot
            self.api.call("PATCH", f"{path}/status", {"status": {
                "snapshotHandle": taken.snapshot_id, "readyToUse": taken.ready_to_use,
                "restoreSize": taken.size_bytes}})
            assert taken.ready_to_use, "the copy is still running"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--csi-address")
    parser.add_argument("--timeout")
    parser.add_argument("--extra-create-metadata", action="store_true")
    sidecar = Sidecar(parser.parse_known_args(sys.argv[2:])[0])
    lease = sidecar.name.replace(".", "-")
    jobs: dict = {CLASSES: None, VOLUMES: sidecar.delete, CLAIMS: sidecar.provision}
    if sys.argv[1] == "resizer":
        lease, jobs = f"external-resizer-{lease}", {VOLUMES: None, CLAIMS: sidecar.expand}
    if sys.argv[1] == "snapshotter":
        lease, jobs = f"external-snapshotter-leader-{lease}", {CONTENTS: sidecar.snapshot}
    elected = threading.Event()
    in_background(sidecar.lead, lease, elected)
    elected.wait()
    for path, job in jobs.items():
        in_background(sidecar.watch, path, job)
    threading.Event().wait()


if __name__ == "__main__":
    main()
