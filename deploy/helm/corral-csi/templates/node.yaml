# The driver joins the namespaces of the host's PID 1, so it needs no hostPath volume and no mount propagation.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-node
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-node
  updateStrategy: {{ toJson .Values.updateStrategy }}
  template:
    metadata:
      annotations:
        # The driver reads the volumes when it starts.
        checksum/volumes: {{ toJson .Values.volumes | sha256sum | quote }}
        {{- with .Values.annotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        app.kubernetes.io/name: corral-csi-node
    spec:
      automountServiceAccountToken: false
      hostNetwork: true
      hostPID: true
      priorityClassName: system-node-critical
      nodeSelector: {{ toJson .Values.nodeSelector }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: driver
          image: {{ quote .Values.image }}
          imagePullPolicy: {{ quote .Values.imagePullPolicy }}
          args:
            - --node=$(NODE_NAME)
            - --volumes=/etc/corral-csi/volumes.json
            - --host-pid=1
            - --health-port={{ int (default 9847 .Values.healthPort) }}
            - --report-address=$(NODE_ADDRESS)
            - {{ print "--kubelet-directory=" .Values.kubeletDirectory | quote }}
            - {{ print "--state-directory=" .Values.stateDirectory | quote }}
            {{- if .Values.evictFencedPods }}
            - --evictable
            {{- end }}
            {{- if (.Values.metrics).enabled }}
            - --metrics
            {{- end }}
            {{- if .Values.upgradeMounts }}
            - --upgrade-mounts
            {{- end }}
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
              value: {{ print .Values.stateDirectory "/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" | quote }}
          ports:
            - name: http
              containerPort: {{ int (default 9847 .Values.healthPort) }}
          # The pod is not ready while its node cannot use a volume. A restart would not help, so nothing probes liveness.
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              port: {{ int (default 9847 .Values.healthPort) }}
            periodSeconds: 2
            failureThreshold: 2
            timeoutSeconds: 3
          securityContext:
            privileged: true
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - name: volumes
              mountPath: /etc/corral-csi
              readOnly: true
            {{- range $name, $volume := .Values.volumes }}
            {{- if $volume.chapSecret }}
            - name: chap-{{ $name }}-secret
              mountPath: /etc/corral-csi-chap/{{ $name }}
              readOnly: true
            {{- end }}
            {{- end }}
      volumes:
        - name: volumes
          configMap:
            name: corral-csi-volumes
        {{- range $name, $volume := .Values.volumes }}
        {{- if $volume.chapSecret }}
        - name: chap-{{ $name }}-secret
          secret:
            secretName: {{ quote $volume.chapSecret }}
            defaultMode: 0400
        {{- end }}
        {{- end }}
