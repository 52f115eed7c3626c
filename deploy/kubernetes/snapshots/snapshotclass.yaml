apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: corral
  labels:
    velero.io/csi-volumesnapshot-class: "true"
driver: corral.csi
deletionPolicy: Delete
