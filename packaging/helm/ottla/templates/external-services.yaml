{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- $brokers := (include "ottla.sets" . | fromYaml).brokers }}
{{- $services := list (dict "name" (print $brokers.name "-external") "annotations" $external.bootstrapAnnotations) }}
{{- range until (int $brokers.replicas) }}
{{- $pod := printf "%s-%d" $brokers.name . }}
{{- $annotations := dict }}
{{- range $key, $value := $external.annotations }}
{{- $_ := set $annotations $key (replace "{pod}" $pod $value) }}
{{- end }}
{{- $services = append $services (dict "name" (print $pod "-external") "annotations" $annotations "pod" $pod) }}
{{- end }}
{{- range $index, $service := $services }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (dict "root" $ "name" .name "annotations" .annotations) | nindent 2 }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.externalTrafficPolicy }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if or .pod (include "ottla.publishesUnready" $) }}
  # A broker can lead partitions before it is ready.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- toYaml $brokers.selector | nindent 4 }}
    {{- with .pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
    {{- end }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: 9095
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
