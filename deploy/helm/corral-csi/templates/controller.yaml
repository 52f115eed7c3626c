# The standard sidecars. They call the driver of the node that they run on, and lead only while it sees the disk.
apiVersion: apps/v1
kind: Deployment
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-controller
spec:
  replicas: {{ int .Values.controllerReplicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-controller
  template:
    metadata:
      {{- with .Values.controllerAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
      labels:
        app.kubernetes.io/name: corral-csi-controller
    spec:
      serviceAccountName: corral-csi-controller
      priorityClassName: system-cluster-critical
      nodeSelector: {{ toJson .Values.nodeSelector }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- with .Values.controllerTolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: corral-csi-controller
      # The socket belongs to root. Under SELinux, only spc_t may connect to a privileged container.
      securityContext:
        runAsUser: 0
        seLinuxOptions:
          type: spc_t
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: provisioner
          image: {{ quote .Values.provisionerImage }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --extra-create-metadata
            - --kube-api-qps=100
            - --kube-api-burst=200
            - --snapshot-orphan-sweep-interval=0
          {{- include "corral-csi.sidecar" . | nindent 10 }}
        - name: resizer
          image: {{ quote .Values.resizerImage }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --handle-volume-inuse-error=false
          {{- include "corral-csi.sidecar" . | nindent 10 }}
        {{- if .Values.snapshots }}
        - name: snapshotter
          image: {{ quote .Values.snapshotterImage }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --retry-interval-max=30s
            - --feature-gates=CSIVolumeGroupSnapshot=false
          {{- include "corral-csi.sidecar" . | nindent 10 }}
        {{- end }}
      volumes:
        - name: socket
          hostPath:
            path: {{ print .Values.stateDirectory "/controller" | quote }}
            type: DirectoryOrCreate
