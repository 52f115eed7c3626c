{{- if not .Values.volumes }}
{{- fail "no volume is named: set volumes.shared.device to the path of the shared disk" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  namespace: {{ .Release.Namespace }}
  name: corral-csi-volumes
data:
  volumes.json: {{ include "corral-csi.volumes" . | quote }}
