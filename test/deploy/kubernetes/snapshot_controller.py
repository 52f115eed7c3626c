"""What a distribution of Kubernetes brings for VolumeSnapshots: their CRDs, and the snapshot controller."""

import contextlib
import json
import threading
import time

import images
from api import ApiError

GROUP = "snapshot.storage.k8s.io"
CONTENTS = f"/apis/{GROUP}/v1/volumesnapshotcontents"


def definition(group, kind, plural, scope):
    """A CRD that accepts any fields."""
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}",
                         "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"}},
            "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural},
                     "versions": [{"name": "v1", "served": True, "storage": True, "subresources": {"status": {}},
                                   "schema": {"openAPIV3Schema": {
                                       "type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


def bind(api):
    """Gives each snapshot a content, copies that content's status, and deletes the contents without a snapshot."""
    contents = {one["metadata"]["name"]: one for one in api.call("GET", CONTENTS)["items"]}
    for snapshot in api.call("GET", f"/apis/{GROUP}/v1/volumesnapshots")["items"]:
        reference = {field: snapshot["metadata"][field] for field in ("namespace", "name", "uid")}
        name, namespace = f"snapcontent-{reference['uid']}", reference["namespace"]
        if content := contents.pop(name, None):
            api.call("PATCH", f"/apis/{GROUP}/v1/namespaces/{namespace}/volumesnapshots/{reference['name']}/status", {
                "status": {"boundVolumeSnapshotContentName": name,
                           "readyToUse": content.get("status", {}).get("readyToUse", False)}})
            continue
        claim = api.call("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/"
                         f"{snapshot['spec']['source']['persistentVolumeClaimName']}")
        volume = api.call("GET", f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")["spec"]["csi"]
        kind = api.call("GET", f"/apis/{GROUP}/v1/volumesnapshotclasses/{snapshot['spec']['volumeSnapshotClassName']}")
        assert kind["driver"] == volume["driver"]
        api.call("POST", CONTENTS, {
            "apiVersion": f"{GROUP}/v1", "kind": "VolumeSnapshotContent",
            "metadata": {"name": name, "finalizers": ["snapshot.storage.kubernetes.io/bound"]},
            "spec": {"driver": kind["driver"], "volumeSnapshotRef": reference,
                     "source": {"volumeHandle": volume["volumeHandle"]}}})
    for name in contents:
        api.call("DELETE", f"{CONTENTS}/{name}")


def stand_in(api):
    while True:
        with contextlib.suppress(ApiError, OSError):
            bind(api)
        time.sleep(1)


def install(kube):
    if program := images.upstream("snapshot-controller"):
        kube.kubectl("apply", "-k", program.parent / "crd")
        kube.serve(program.name, "--kubeconfig kubeconfig", program)
    else:
        for kind, plural, scope in (("VolumeSnapshot", "volumesnapshots", "Namespaced"),
                                    ("VolumeSnapshotContent", "volumesnapshotcontents", "Cluster"),
                                    ("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster")):
            kube.kubectl("apply", "-f", "-", input=json.dumps(definition(GROUP, kind, plural, scope)))
        threading.Thread(target=stand_in, args=(kube.api,), daemon=True).start()
    kube.kubectl("wait", "--for=condition=Established", "crd", "--all")
