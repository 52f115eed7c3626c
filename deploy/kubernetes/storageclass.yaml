apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: corral
provisioner: corral.csi
parameters:
  volume: shared
allowVolumeExpansion: true
reclaimPolicy: Delete
