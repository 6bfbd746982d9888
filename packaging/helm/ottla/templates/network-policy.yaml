{{- if .Values.networkPolicy.enabled }}
# Only the cluster's own pods reach the controllers: without authentication, that access controls the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" (include "ottla.name" .)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ottla.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- range $port, $peers := dict "9092" .Values.networkPolicy.clientsFrom "9644" .Values.networkPolicy.adminFrom }}
    - ports:
        - port: {{ $port }}
        {{- if and (eq $port "9092") ($.Values.schemaRegistry).enabled }}
        - port: 8081
        {{- end }}
      {{- if eq (toString $.Values.networkPolicy.allow) "namespace" }}
      {{- $peers = prepend $peers (dict "podSelector" dict) }}
      {{- end }}
      {{- with $peers }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if (.Values.mirror).enabled }}
    - ports:
        - port: 9092
      from:
        - podSelector:
            matchLabels:
              ottla/mirror: {{ include "ottla.name" . | quote }}
    {{- end }}
    # The pods of `helm test` and of the provisioning hook.
    - ports:
        - port: 9092
        {{- if ne (include "ottla.nodeProtocol" .) "PLAINTEXT" }}
        - port: 9094
        {{- end }}
      from:
        - podSelector:
            matchLabels:
              ottla/hook: {{ include "ottla.name" . | quote }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: 9095
    {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "ottla.selector" . | nindent 14 }}
{{- end }}
