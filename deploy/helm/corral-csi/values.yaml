# The image that tools/make-image has built.
image: localhost/corral-csi:local
imagePullPolicy: IfNotPresent
imagePullSecrets: []
provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
resizerImage: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
snapshotterImage: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1

# The contents of volumes.json, which docs/integrations/kubernetes.md describes. For example:
#   shared: {device: /dev/disk/by-id/wwn-0x6001405..., formatOn: my-vm1, failureTimeout: 30s}
# In place of chap, a volume has chapSecret: a Secret in this namespace with the keys username and password.
volumes: {}

# Each class has a volume, and may have overcommit, reclaimPolicy, volumeBindingMode, mountOptions and default.
# Set a class to null to omit it.
storageClasses:
  corral:
    volume: shared

# Adds the snapshotter and the VolumeSnapshotClass corral. The cluster needs the CRDs and the snapshot controller first.
snapshots: false

# Replaces the pods of a node that is both NotReady and fenced. Each fence or crash then restarts all of the node's
# containers that use the volume.
evictFencedPods: false

# The drivers serve the mounts' metrics on the nodes' addresses, without authentication. The PodMonitor and the alert
# rules need the Prometheus Operator, whose Prometheus may select them by these labels.
metrics:
  enabled: false
  podMonitor: true
  rules: true
  labels: {}

# The nodes that see the disks. The driver and the sidecars run only there.
nodeSelector:
  kubernetes.io/os: linux

# The driver's pods. A copy of a claim needs up to 128 MiB more, and the mounts are outside the pod.
tolerations:
  - operator: Exists
annotations: {}
resources:
  requests: {cpu: 10m, memory: 64Mi}
# A dead node counts as unavailable, and would stall a rollout of one node at a time. Running pods need no driver.
updateStrategy:
  type: RollingUpdate
  rollingUpdate: {maxUnavailable: 51%}

# The pods of the sidecars, and those of the monitor. The resources are those of each container.
controllerReplicas: 2
controllerTolerations: []
controllerAnnotations: {}
controllerResources:
  requests: {cpu: 10m, memory: 64Mi}

# Paths on the hosts.
kubeletDirectory: /var/lib/kubelet
stateDirectory: /var/lib/corral-csi

# A free port on each host, for the readiness probe, the monitor and the metrics.
healthPort: 9847

# A new driver switches the running mounts to its own mount.corral.
upgradeMounts: true
