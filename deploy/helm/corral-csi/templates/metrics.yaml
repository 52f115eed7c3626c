{{- $metrics := default dict .Values.metrics }}
{{- if and $metrics.enabled $metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi
  labels: {{ toJson (default dict $metrics.labels) }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: corral-csi-node
  podMetricsEndpoints:
    {{- range $name, $volume := .Values.volumes }}
    - port: http
      path: /metrics/{{ $name }}
      # The rules take each instance for one mount. It must also stay the same when a driver's pod is replaced.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: instance, replacement: {{ print "${1}/" $name | quote }}}
        - {action: labeldrop, regex: pod}
    {{- end }}
{{- end }}
{{- if and $metrics.enabled $metrics.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi
  labels: {{ toJson (default dict $metrics.labels) }}
spec:
  {{- .Files.Get "corral-alerts.yml" | nindent 2 }}
{{- end }}
