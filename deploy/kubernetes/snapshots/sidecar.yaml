- op: add
  path: /spec/template/spec/containers/-
  value:
    name: snapshotter
    image: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
    args:
      - --csi-address=/csi/csi.sock
      - --leader-election
      - --timeout=60s
      - --retry-interval-max=30s
      - --feature-gates=CSIVolumeGroupSnapshot=false
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    resources:
      requests:
        cpu: 10m
        memory: 64Mi
    volumeMounts:
      - name: socket
        mountPath: /csi
        readOnly: true
