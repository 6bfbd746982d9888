{{/*
The objects' name. It is a valid Service name, and short enough for "-controller" within the 52 characters of a StatefulSet's name.
A name that must change for that gets a hash, so that distinct releases keep distinct names.
*/}}
{{- define "ottla.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name -}}
{{- if regexMatch "^[a-z][a-z0-9-]{0,40}$" $name -}}
{{- $name -}}
{{- else -}}
{{- $start := regexReplaceAll "^([0-9])" (replace "." "-" $name) "ottla-${1}" | trunc 32 | trimAll "-" -}}
{{- printf "%s-%s" $start (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- end -}}

{{/* The labels that select all pods of the release. */}}
{{- define "ottla.selector" -}}
{{- .Values.selectorLabels | default (dict "app.kubernetes.io/name" "ottla" "app.kubernetes.io/instance" .Release.Name) | toYaml -}}
{{- end -}}

{{/* An object's metadata. Takes root and name, and optionally labels and annotations. */}}
{{- define "ottla.metadata" -}}
{{- $root := .root -}}
{{- $helm := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
name: {{ .name | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- merge (include "ottla.selector" $root | fromYaml) $helm (.labels | default dict) $root.Values.commonLabels | toYaml | nindent 2 }}
{{- with .annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* A container's image and pull policy. Takes the value `image`. */}}
{{- define "ottla.image" -}}
image: {{ ternary (printf "%s:%s" .repository .tag) (printf "%s@%s" .repository .digest) (empty .digest) | quote }}
{{- with .pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end -}}

{{/* A Kafka UUID that depends only on the given text. Hexadecimal digits are valid base64, and the last character has two bits. */}}
{{- define "ottla.uuid" -}}
{{- sha256sum . | trunc 21 }}A
{{- end -}}

{{- define "ottla.clusterId" -}}
{{- .Values.clusterId | default (include "ottla.uuid" (printf "%s/%s" .Release.Namespace .Release.Name)) -}}
{{- end -}}

{{- define "ottla.brokerCount" -}}
{{- mul .Values.brokers.replicas (max 1 (len .Values.racks.zones)) -}}
{{- end -}}

{{/*
The StatefulSets, as a YAML mapping from the role's key in the values. All brokers share one StatefulSet, because Kubernetes
updates several of them at the same time. A pod's ordinal is its node id.
*/}}
{{- define "ottla.sets" -}}
{{- $name := include "ottla.name" . -}}
{{- $dedicated := .Values.controllers.dedicated -}}
brokers:
  name: {{ $name | quote }}
  service: {{ $name }}-nodes
  isBroker: true
  firstId: 0
  replicas: {{ include "ottla.brokerCount" . }}
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
{{- if $dedicated }}
    app.kubernetes.io/component: broker
controllers:
  name: {{ $name }}-controller
  service: {{ $name }}-controllers
  isBroker: false
  firstId: 1000
  replicas: {{ .Values.controllers.replicas }}
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    app.kubernetes.io/component: controller
{{- end }}
{{- end -}}

{{/* The voters, as a YAML list of id, pod and host. The host lacks the namespace. */}}
{{- define "ottla.voters" -}}
{{- $sets := include "ottla.sets" . | fromYaml -}}
{{- $set := $sets.controllers | default $sets.brokers -}}
{{- range until (int .Values.controllers.replicas) }}
{{- $id := add $set.firstId . }}
- {id: "{{ $id }}", pod: {{ $set.name }}-{{ $id }}, host: {{ $set.name }}-{{ $id }}.{{ $set.service }}}
{{- end }}
{{- end -}}

{{/* The security protocol of the client and external listeners. */}}
{{- define "ottla.clientProtocol" -}}
{{- if .Values.sasl.enabled }}SASL_{{ end }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled -}}
{{- end -}}

{{/* The security protocol between nodes. */}}
{{- define "ottla.nodeProtocol" -}}
{{- if .Values.tls.enabled }}SSL{{ else }}{{ include "ottla.clientProtocol" . }}{{ end -}}
{{- end -}}

{{/* Not empty if clients authenticate. */}}
{{- define "ottla.authenticates" -}}
{{- if or .Values.sasl.enabled (eq .Values.tls.clientAuth "required") }}true{{ end -}}
{{- end -}}

{{/* Not empty if some brokers are controllers and others are not, or can be after a scale-up. */}}
{{- define "ottla.hasMixedRoles" -}}
{{- $controllers := .Values.controllers -}}
{{- $hasSpare := gt (include "ottla.brokerCount" . | int) (int $controllers.replicas) -}}
{{- if and (not $controllers.dedicated) (or (eq $controllers.quorum "dynamic") $hasSpare) }}true{{ end -}}
{{- end -}}

{{- define "ottla.hasNodePorts" -}}
{{- if and .Values.external.enabled (eq .Values.external.type "NodePort") }}true{{ end -}}
{{- end -}}

{{- define "ottla.hasConfigMap" -}}
{{- if or (eq .Values.controllers.quorum "dynamic") (include "ottla.hasMixedRoles" .) (include "ottla.hasNodePorts" .) }}true{{ end -}}
{{- end -}}

{{/* The values that a cluster's data depends on. */}}
{{- define "ottla.identity" -}}
clusterId={{ include "ottla.clusterId" . }} controllers.dedicated={{ .Values.controllers.dedicated }} controllers.replicas={{ .Values.controllers.replicas }}
{{- end -}}

{{/* Not empty if the bootstrap Services also lead to pods that are not ready. The registry's clients do not try another pod. */}}
{{- define "ottla.publishesUnready" -}}
{{- $choice := .Values.service.publishNotReadyAddresses -}}
{{- if ternary $choice (not (.Values.schemaRegistry).enabled) (kindIs "bool" $choice) }}true{{ end -}}
{{- end -}}
