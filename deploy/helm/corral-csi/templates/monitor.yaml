# The monitor tells Kubernetes what the drivers know. Each replica does all of the work, so none waits for a dead one.
apiVersion: apps/v1
kind: Deployment
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-monitor
spec:
  replicas: {{ int .Values.controllerReplicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-monitor
  template:
    metadata:
      annotations:
        checksum/volumes: {{ toJson .Values.volumes | sha256sum | quote }}
        {{- with .Values.controllerAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        app.kubernetes.io/name: corral-csi-monitor
    spec:
      serviceAccountName: corral-csi-monitor
      priorityClassName: system-cluster-critical
      nodeSelector: {{ toJson .Values.nodeSelector }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- with .Values.controllerTolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: corral-csi-monitor
      # The socket belongs to root. Under SELinux, only spc_t may connect to a privileged container.
      securityContext:
        runAsUser: 0
        seLinuxOptions:
          type: spc_t
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: monitor
          image: {{ quote .Values.image }}
          imagePullPolicy: {{ quote .Values.imagePullPolicy }}
          args:
            - monitor
            - --volumes
            - /etc/corral-csi/volumes.json
            - --sockets
            - /csi
            {{- if .Values.evictFencedPods }}
            - --evict
            {{- end }}
          {{- include "corral-csi.sidecar" . | nindent 10 }}
            - name: volumes
              mountPath: /etc/corral-csi
              readOnly: true
      volumes:
        - name: socket
          hostPath:
            path: {{ print .Values.stateDirectory "/controller" | quote }}
            type: DirectoryOrCreate
        - name: volumes
          configMap:
            name: corral-csi-volumes
---
apiVersion: v1
kind: ServiceAccount
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-monitor
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: corral-csi-monitor
rules:
  # It labels nodes, and gives persistent volumes an affinity for those labels.
  - {apiGroups: [""], resources: [nodes, persistentvolumes], verbs: [get, list, watch, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch, delete]}
  {{- if .Values.evictFencedPods }}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: corral-csi-monitor
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: corral-csi-monitor}
subjects:
  - kind: ServiceAccount
    name: corral-csi-monitor
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-monitor
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods/proxy], verbs: [get]}
  - {apiGroups: [storage.k8s.io], resources: [csistoragecapacities], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-monitor
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: corral-csi-monitor}
subjects:
  - kind: ServiceAccount
    name: corral-csi-monitor
    namespace: {{ .Release.Namespace }}
