{{- if .Values.serviceMonitor.enabled }}
{{- $monitor := .Values.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" (include "ottla.name" .) "labels" $monitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "ottla.selector" . | nindent 6 }}
  endpoints:
    # Only the headless Services have this port, so Prometheus scrapes each pod once, also before it is ready.
    - port: admin
      path: /metrics
      interval: {{ $monitor.interval }}
      {{- with $monitor.scrapeTimeout }}
      scrapeTimeout: {{ . }}
      {{- end }}
      relabelings:
        # The alert rules and the dashboard expect this job name.
        - action: replace
          targetLabel: job
          replacement: ottla
        # Tells the releases of a namespace apart. The label `cluster` usually names the Kubernetes cluster.
        - action: replace
          targetLabel: ottla_cluster
          replacement: {{ include "ottla.name" . | quote }}
        {{- with $monitor.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $monitor.metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
