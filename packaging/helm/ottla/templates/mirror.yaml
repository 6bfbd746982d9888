{{- if (.Values.mirror).enabled }}
{{- $values := .Values }}
{{- $mirror := $values.mirror }}
{{- $name := include "ottla.name" . }}
{{- $isSecure := ne (include "ottla.clientProtocol" .) "PLAINTEXT" }}
{{- if not $mirror.args }}
{{- fail "mirror.enabled needs mirror.args, such as [--all, --from=kafka:9092]" }}
{{- end }}
{{- if and $isSecure (not $mirror.secretName) }}
{{- fail "with tls or sasl, the mirror needs mirror.secretName, a Secret with destination.properties" }}
{{- end }}
{{- /* The nodes' Services, disruption budgets and NetworkPolicy must not select this pod. */}}
{{- $labels := merge (dict "ottla/mirror" $name) $values.commonLabels }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" (printf "%s-mirror" $name)) | nindent 2 }}
spec:
  # During an update, the new pod stands by until the old one stops.
  replicas: 1
  selector:
    matchLabels:
      ottla/mirror: {{ quote $name }}
  template:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- toYaml $values.podSecurityContext | nindent 8 }}
      containers:
        - name: mirror
          {{- include "ottla.image" $values.image | nindent 10 }}
          command: ["ottla", "mirror", "run"]
          args: {{ toJson $mirror.args }}
          env:
            - name: OTTLA_BROKERS
              value: "{{ $name }}.{{ .Release.Namespace }}.svc:9092"
            {{- if $isSecure }}
            - name: OTTLA_CLIENT_CONFIG
              value: "/etc/ottla/mirror/destination.properties"
            {{- end }}
          resources:
            {{- $mirror.resources | default dict | toYaml | nindent 12 }}
          securityContext:
            {{- toYaml $values.securityContext | nindent 12 }}
      {{- with $mirror.secretName }}
          volumeMounts:
            - name: mirror
              mountPath: /etc/ottla/mirror
              readOnly: true
      volumes:
        - name: mirror
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
      {{- end }}
{{- end }}
