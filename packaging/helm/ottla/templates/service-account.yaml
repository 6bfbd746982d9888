{{- if .Values.serviceAccount.create }}
{{- $name := .Values.serviceAccount.name | default (include "ottla.name" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" $name "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
