{{- if .Values.podDisruptionBudget.enabled }}
{{- range $set := include "ottla.sets" . | fromYaml }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ottla.metadata" (dict "root" $ "name" $set.name "labels" $set.selector) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- toYaml $set.selector | nindent 6 }}
{{- end }}
{{- end }}
