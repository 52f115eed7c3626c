# Adds VolumeSnapshots. The cluster needs their CRDs and the snapshot controller first.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - snapshotclass.yaml
patches:
  - path: sidecar.yaml
    target: {kind: Deployment, name: corral-csi-controller}
  - path: rules.yaml
    target: {kind: ClusterRole, name: corral-csi-controller}
