{{/* volumes.json. The driver finds the Secret of a volume's chapSecret in a directory of its pod. */}}
{{- define "corral-csi.volumes" }}
{{- $all := dict }}
{{- range $name, $volume := .Values.volumes }}
{{- $fields := omit $volume "chapSecret" }}
{{- if $volume.chapSecret }}
{{- $_ := set $fields "chap" (print "/etc/corral-csi-chap/" $name) }}
{{- end }}
{{- $_ := set $all $name $fields }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* What the sidecars and the monitor have in common. It ends in their list of mounts. */}}
{{- define "corral-csi.sidecar" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
resources: {{ toJson .Values.controllerResources }}
volumeMounts:
  - name: socket
    mountPath: /csi
    readOnly: true
{{- end }}
