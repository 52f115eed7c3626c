# The image that tools/make-image has built.
image: localhost/corral-csi:local
imagePullPolicy: IfNotPresent
imagePullSecrets: []
provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
resizerImage: registry.k8s.io/sig-storage/csi-resizer:v2.2.1

# The contents of volumes.json, which docs/integrations/kubernetes.md describes. For example:
#   shared: {device: /dev/disk/by-id/wwn-0x6001405..., formatOn: my-vm1}
volumes: {}

# Each class has a volume, and may have reclaimPolicy, volumeBindingMode, mountOptions and default.
# Set a class to null to omit it.
storageClasses:
  corral:
    volume: shared

# The nodes that see the disks. The driver and the sidecars run only there.
nodeSelector:
  kubernetes.io/os: linux
controllerReplicas: 2
controllerTolerations: []

# Paths on the hosts.
kubeletDirectory: /var/lib/kubelet
stateDirectory: /var/lib/corral-csi

# A free port on each host's 127.0.0.1, for the readiness probe.
healthPort: 9847

# A new driver switches the running mounts to its own mount.corral.
upgradeMounts: true
