# The sidecars and the monitor use the API. The privileged driver has no token.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: corral-csi-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: corral-csi-controller
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch, create, patch, delete]
  # The provisioner updates a claim to protect it while it is cloned.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [persistentvolumeclaims/status]
    verbs: [patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: corral-csi-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: corral-csi-controller
subjects:
  - kind: ServiceAccount
    name: corral-csi-controller
    namespace: corral-csi
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: corral-csi-leader-election
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: corral-csi-leader-election
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: corral-csi-leader-election
subjects:
  - kind: ServiceAccount
    name: corral-csi-controller
    namespace: corral-csi
