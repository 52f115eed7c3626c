- op: add
  path: /rules/-
  value: {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
- op: add
  path: /rules/-
  value: {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
- op: add
  path: /rules/-
  value: {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
# The provisioner reads the snapshot that it restores.
- op: add
  path: /rules/-
  value: {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get]}
