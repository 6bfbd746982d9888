{{/* The labels of a hook's pod. The nodes' Services, disruption budgets and NetworkPolicy must not select it. */}}
{{- define "ottla.hook.labels" -}}
{{- merge (dict "ottla/hook" (include "ottla.name" .)) ((.Values.provisioning).podLabels | default dict) .Values.commonLabels | toYaml -}}
{{- end -}}

{{/* The fields of a hook's pod, except its containers and volumes. */}}
{{- define "ottla.hook.pod" -}}
restartPolicy: Never
{{- if or .Values.serviceAccount.create .Values.serviceAccount.name }}
serviceAccountName: {{ .Values.serviceAccount.name | default (include "ottla.name" .) | quote }}
{{- end }}
automountServiceAccountToken: false
enableServiceLinks: false
{{- range $key, $value := dict "imagePullSecrets" .Values.imagePullSecrets "nodeSelector" .Values.brokers.nodeSelector "tolerations" .Values.brokers.tolerations }}
{{- with $value }}
{{ $key }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- end -}}

{{/* The fields that the hooks' containers share. */}}
{{- define "ottla.hook.container" -}}
{{ include "ottla.image" .Values.image }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- (.Values.provisioning).resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) | toYaml | nindent 2 }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end -}}
