# The driver joins the namespaces of the host's PID 1, so it needs no hostPath volume and no mount propagation.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: corral-csi-node
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-node
  # A dead node counts as unavailable, and would stall a rollout of one node at a time. Running pods need no driver.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 51%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: corral-csi-node
    spec:
      automountServiceAccountToken: false
      hostNetwork: true
      hostPID: true
      priorityClassName: system-node-critical
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      containers:
        - name: driver
          image: corral-csi
          imagePullPolicy: IfNotPresent
          args:
            - --node=$(NODE_NAME)
            - --volumes=/etc/corral-csi/volumes.json
            - --host-pid=1
            - --health-port=9847
            - --report-address=$(NODE_ADDRESS)
            - --kubelet-directory=/var/lib/kubelet
            - --state-directory=/var/lib/corral-csi
            - --upgrade-mounts
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_ADDRESS
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # kubectl exec runs among the host's files, where the driver has put the tools.
            - name: PATH
              value: /var/lib/corral-csi/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
          ports:
            - name: http
              containerPort: 9847
          # The pod is not ready while its node cannot use a volume. A restart would not help, so nothing probes liveness.
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              port: 9847
            periodSeconds: 2
            failureThreshold: 2
            timeoutSeconds: 3
          securityContext:
            privileged: true
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          volumeMounts:
            - name: volumes
              mountPath: /etc/corral-csi
              readOnly: true
      volumes:
        - name: volumes
          configMap:
            name: corral-csi-volumes
