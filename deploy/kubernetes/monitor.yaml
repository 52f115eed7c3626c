# The monitor tells Kubernetes what the drivers know. Each replica does all of the work, so none waits for a dead one.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: corral-csi-monitor
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-monitor
  template:
    metadata:
      labels:
        app.kubernetes.io/name: corral-csi-monitor
    spec:
      serviceAccountName: corral-csi-monitor
      priorityClassName: system-cluster-critical
      nodeSelector:
        kubernetes.io/os: linux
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
          image: corral-csi
          imagePullPolicy: IfNotPresent
          args:
            - monitor
            - --volumes
            - /etc/corral-csi/volumes.json
            - --sockets
            - /csi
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
            - name: volumes
              mountPath: /etc/corral-csi
              readOnly: true
      volumes:
        - name: socket
          hostPath:
            path: /var/lib/corral-csi/controller
            type: DirectoryOrCreate
        - name: volumes
          configMap:
            name: corral-csi-volumes
---
apiVersion: v1
kind: ServiceAccount
metadata:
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: corral-csi-monitor
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: corral-csi-monitor}
subjects:
  - kind: ServiceAccount
    name: corral-csi-monitor
    namespace: corral-csi
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: corral-csi-monitor
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods/proxy], verbs: [get]}
  - {apiGroups: [storage.k8s.io], resources: [csistoragecapacities], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: corral-csi-monitor
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: corral-csi-monitor}
subjects:
  - kind: ServiceAccount
    name: corral-csi-monitor
    namespace: corral-csi
