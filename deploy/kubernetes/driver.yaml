apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: corral.csi
spec:
  attachRequired: false
  fsGroupPolicy: File
  storageCapacity: true
  volumeLifecycleModes: [Persistent]
