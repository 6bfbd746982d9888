{{- if include "ottla.hasConfigMap" . }}
{{- $values := .Values }}
{{- $name := include "ottla.name" . }}
{{- $voters := include "ottla.voters" . | fromYamlArray }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
# Nodes read these files when they start. A change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" $name) | nindent 2 }}
data:
  {{- $initial := list }}
  {{- if and (eq $values.controllers.quorum "dynamic") (include "ottla.bootstraps" .) }}
  {{- range $voters }}
  {{- $directoryId := include "ottla.uuid" (printf "%s/%s" (include "ottla.clusterId" $) .id) }}
  {{- $initial = append $initial (printf "%s@%s.%s:9093:%s" .id .host $domain $directoryId) }}
  {{- end }}
  {{- end }}
  initial-controllers: {{ join "," $initial | quote }}
  nodes.properties: |
    # The parts of settings that differ between pods. Scale with Helm: a pod without entries does not start.
    {{- range $id := until (include "ottla.brokerCount" . | int) }}
    {{- $pod := printf "%s-%d" $name $id }}
    {{- if include "ottla.hasMixedRoles" $ }}
    {{- $isVoter := lt $id (len $voters) }}
    {{ $pod }}.voter={{ $isVoter }}
    {{ $pod }}.roles=broker{{ if $isVoter }},controller{{ end }}
    {{ $pod }}.listeners={{ if $isVoter }},CONTROLLER://:9093{{ end }}
    {{ $pod }}.advertised={{ if $isVoter }},CONTROLLER://{{ (index $voters $id).host }}.{{ $domain }}:9093{{ end }}
    {{- end }}
    {{- if include "ottla.hasNodePorts" $ }}
    {{ $pod }}.port={{ add $values.external.nodePort 1 $id }}
    {{- end }}
    {{- end }}
  admin.properties: |
    {{- $port := ternary 9092 9094 (eq (include "ottla.nodeProtocol" .) "PLAINTEXT") }}
    {{- $servers := list }}
    {{- range until (include "ottla.brokerCount" . | min 3 | int) }}
    {{- $servers = append $servers (printf "%s-%d.%s-nodes.%s:%d" $name . $name $domain $port) }}
    {{- end }}
    bootstrap.servers={{ join "," $servers }}
    {{- include "ottla.nodeCredentials" . | nindent 4 }}
  {{- if $values.controllers.dedicated }}
  probe.properties: |
    request.timeout.ms=3000
    default.api.timeout.ms=4000
    {{- if $values.tls.enabled }}
    # The certificate does not name localhost.
    ssl.endpoint.identification.algorithm=
    {{- end }}
    {{- include "ottla.nodeCredentials" . | nindent 4 }}
  {{- end }}
{{- end }}

{{- /* The settings with which the CLI in a pod authenticates as a node. */}}
{{- define "ottla.nodeCredentials" -}}
security.protocol={{ include "ottla.nodeProtocol" . }}
config.providers=dir
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.tls.enabled }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/tls/ca.crt
ssl.keystore.type=PEM
{{- if .Values.tls.combinedKey }}
ssl.keystore.location=/etc/ottla/tls/node.pem
{{- else }}
ssl.keystore.key=${dir:/etc/ottla/tls:tls.key}
ssl.keystore.certificate.chain=${dir:/etc/ottla/tls:tls.crt}
{{- end }}
{{- else if .Values.sasl.nodePasswordKey }}
sasl.mechanism=PLAIN
sasl.username=ottla-node
sasl.password=${dir:/etc/ottla/sasl:node-password}
{{- else if .Values.sasl.enabled }}
sasl.mechanism=PLAIN
sasl.username=admin
sasl.password=${dir:/etc/ottla/sasl:admin-password}
{{- end }}
{{- end }}
