# The standard sidecars. They call the driver of the node that they run on, and lead only while it sees the disk.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: corral-csi-controller
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: corral-csi-controller
    spec:
      serviceAccountName: corral-csi-controller
      priorityClassName: system-cluster-critical
      nodeSelector:
        kubernetes.io/os: linux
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
          image: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --extra-create-metadata
            - --kube-api-qps=100
            - --kube-api-burst=200
            - --snapshot-orphan-sweep-interval=0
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
        - name: resizer
          image: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --handle-volume-inuse-error=false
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
      volumes:
        - name: socket
          hostPath:
            path: /var/lib/corral-csi/controller
            type: DirectoryOrCreate
