{{- range $name, $class := .Values.storageClasses }}
{{- if $class }}
{{- if and $.Values.volumes (not (hasKey $.Values.volumes (toString $class.volume))) }}
{{- fail (printf "the storage class %s names the volume %v, which is not in volumes" $name $class.volume) }}
{{- end }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote $name }}
  {{- if $class.default }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: corral.csi
parameters:
  volume: {{ quote $class.volume }}
  {{- with $class.overcommit }}
  overcommit: {{ quote . }}
  {{- end }}
allowVolumeExpansion: true
reclaimPolicy: {{ default "Delete" $class.reclaimPolicy | quote }}
{{- with $class.volumeBindingMode }}
volumeBindingMode: {{ quote . }}
{{- end }}
{{- with $class.mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
