# Installs corral-csi. Name your disk in volumes.json and your image below, as docs/integrations/kubernetes.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: corral-csi
resources:
  - namespace.yaml
  - driver.yaml
  - rbac.yaml
  - node.yaml
  - controller.yaml
  - monitor.yaml
  - storageclass.yaml
# Add snapshots for VolumeSnapshots, and failover to replace the pods of a fenced node.
components: []
configMapGenerator:
  - name: corral-csi-volumes
    files: [volumes.json]
images:
  - name: corral-csi
    newName: localhost/corral-csi
    newTag: local
