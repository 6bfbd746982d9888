{{- include "ottla.check" . }}
{{- $values := .Values }}
{{- $hasRevisionLabel := include "ottla.hasRevisionLabel" . }}
{{- range $role, $set := include "ottla.sets" . | fromYaml }}
{{- $own := get $values $role }}
{{- $context := dict "root" $ "role" $role "set" $set }}
{{- $volumes := include "ottla.volumes" $context | fromYamlArray }}
{{- $revision := include "ottla.revision" $context }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* Without the pods' label, this tells the next upgrade whether it restarts them. */}}
  {{- $annotations := $hasRevisionLabel | empty | ternary (dict "ottla/unlabelled-revision" $revision) dict }}
  {{- include "ottla.metadata" (dict "root" $ "name" $set.name "labels" $set.selector "annotations" $annotations) | nindent 2 }}
spec:
  serviceName: {{ $set.service }}
  replicas: {{ $set.replicas }}
  {{- with $set.firstId }}
  ordinals:
    start: {{ . }}
  {{- end }}
  # No node becomes ready without a majority of the controllers, so the pods must start together.
  podManagementPolicy: Parallel
  # Together with the delay of the readiness probe, the time for name servers to learn a pod's new address.
  minReadySeconds: {{ sub (int $values.minReadySeconds) (include "ottla.readinessDelay" $context | int) }}
  selector:
    matchLabels:
      {{- toYaml $set.selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels := merge dict $set.selector $own.podLabels $values.commonLabels }}
        {{- if $hasRevisionLabel }}
        {{- $_ := set $labels "ottla/revision" $revision }}
        {{- end }}
        {{- toYaml $labels | nindent 8 }}
      {{- include "ottla.pod" $context }}
  volumeClaimTemplates:
    {{- range $volumes }}
    - metadata:
        name: {{ . }}
        {{- if eq $values.controllers.quorum "dynamic" }}
        # Claim templates are immutable, so the API server rejects an update that changes these values.
        annotations:
          ottla/identity: {{ include "ottla.identity" $ }}
          ottla/node-protocol: {{ include "ottla.nodeProtocol" $ }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $own.storage.size | default "5Gi" | quote }}
    {{- end }}
{{- end }}
