# Replaces the pods of a node that is both NotReady and fenced.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: DaemonSet, name: corral-csi-node}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/7, value: --evictable}
  - target: {kind: Deployment, name: corral-csi-monitor}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --evict}
  - target: {kind: ClusterRole, name: corral-csi-monitor}
    patch: |
      - {op: add, path: /rules/-, value: {apiGroups: [""], resources: [pods], verbs: [list, delete]}}
      - {op: add, path: /rules/-, value: {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}}
