{{- $own := .Values.provisioning | default dict }}
{{- if and $own.enabled $own.commands }}
{{- $name := include "ottla.name" . }}
{{- $arguments := list }}
{{- range $role, $set := include "ottla.sets" . | fromYaml }}
{{- $revision := include "ottla.revision" (dict "root" $ "role" $role "set" $set) }}
{{- $service := printf "%s-%s" $set.name $revision }}
{{- $arguments = append $arguments (printf "--wait-for=%s.%s.svc=%d" $service $.Release.Namespace (int $set.replicas)) }}
---
# Has an address for each pod that is updated and ready, so the Job needs no access to the Kubernetes API.
# Each revision has its own name, because a name server may still have the addresses of the previous one.
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (dict "root" $ "name" $service) | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- merge (dict "ottla/revision" $revision) $set.selector | toYaml | nindent 4 }}
  ports:
    - name: rollout
      port: {{ ternary 9092 9093 $set.isBroker }}
{{- end }}
{{- range $command := $own.commands }}
{{- $words := list }}
{{- range $index, $word := $command }}
{{- $words = append $words (kindIs "string" $word | ternary $word (toJson $word)) }}
{{- if and (eq $index 1) (eq (first $command) "user") (not (has "--stable-salt" $command)) }}
{{- $words = append $words "--stable-salt" }}
{{- end }}
{{- end }}
{{- /* Kubernetes would expand $(NAME). */}}
{{- $arguments = append $arguments (toJson $words | replace "$" "$$") }}
{{- end }}
{{- $secrets := dict }}
{{- with $own.clientSecretName }}
{{- $_ := set $secrets "/etc/ottla/client" . }}
{{- end }}
{{- range $own.passwordSecretNames }}
{{- $_ := set $secrets (print "/etc/ottla/passwords/" .) . }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed" }}
  {{- include "ottla.metadata" (dict "root" . "name" (print $name "-provisioning") "annotations" $hook) | nindent 2 }}
spec:
  # The commands retry by themselves.
  backoffLimit: 0
  activeDeadlineSeconds: {{ $own.timeoutSeconds | default 3600 | int }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "ottla.hook.labels" . | nindent 8 }}
      {{- with $own.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "ottla.hook.pod" . | nindent 6 }}
      containers:
        - name: provisioning
          {{- include "ottla.hook.container" . | nindent 10 }}
          command: ["ottla", "container", "provision"]
          args:
            {{- range $arguments }}
            - {{ toJson . }}
            {{- end }}
          env:
            - name: OTTLA_BROKERS
              value: "{{ $name }}.{{ .Release.Namespace }}.svc:9092"
            {{- if $own.clientSecretName }}
            - name: OTTLA_CLIENT_CONFIG
              value: "/etc/ottla/client/client.properties"
            {{- end }}
      {{- with $secrets }}
          volumeMounts:
            {{- range $path, $_ := . }}
            - name: secret-{{ sha256sum $path | trunc 10 }}
              mountPath: {{ quote $path }}
              readOnly: true
            {{- end }}
      volumes:
        {{- range $path, $secret := . }}
        - name: secret-{{ sha256sum $path | trunc 10 }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 288 # 0440
            # A command then names the missing file. Otherwise the pod would never start, and Helm would report only a timeout.
            optional: true
        {{- end }}
      {{- end }}
{{- end }}
