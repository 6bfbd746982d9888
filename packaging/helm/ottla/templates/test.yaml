{{- $name := include "ottla.name" . }}
{{- $isSecure := ne (include "ottla.nodeProtocol" .) "PLAINTEXT" }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ print $name "-test" | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ottla.hook.labels" . | nindent 4 }}
  annotations:
    {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-failed" }}
    {{- merge $hook ((.Values.provisioning).podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "ottla.hook.pod" . | nindent 2 }}
  containers:
    - name: health
      {{- include "ottla.hook.container" . | nindent 6 }}
      command: ["ottla", "cluster", "health", "--wait=1min"]
      {{- if not $isSecure }}
      args: ["--brokers={{ $name }}.{{ .Release.Namespace }}.svc:9092"]
      {{- else }}
      # The nodes' own credentials stay valid when the password of admin changes.
      args: ["--client-config=/etc/ottla/cluster/admin.properties"]
      {{- $kind := ternary "tls" "sasl" .Values.tls.enabled }}
      volumeMounts:
        {{- range list "cluster" $kind }}
        - name: {{ . }}
          mountPath: /etc/ottla/{{ . }}
          readOnly: true
        {{- end }}
  volumes:
    {{- range include "ottla.configVolumes" . | fromYamlArray }}
    {{- if has .name (list "cluster" $kind) }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
      {{- end }}
