apiVersion: v1
kind: Namespace
metadata:
  name: corral-csi
  labels:
    pod-security.kubernetes.io/enforce: privileged
