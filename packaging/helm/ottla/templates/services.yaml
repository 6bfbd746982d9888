{{- $sets := include "ottla.sets" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" $sets.brokers.name "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  {{- if include "ottla.publishesUnready" . }}
  # Brokers that are not in sync, such as after a restart with full disks, still serve reads and administrators.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- toYaml $sets.brokers.selector | nindent 4 }}
  ports:
    - name: kafka
      port: 9092
    {{- if (.Values.schemaRegistry).enabled }}
    - name: schema-registry
      port: 8081
    {{- end }}
{{- range $set := $sets }}
---
# Gives each pod a name. A node must be reachable before it is ready, or it cannot catch up.
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (dict "root" $ "name" $set.service "labels" $set.selector) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $set.selector | nindent 4 }}
  ports:
    {{- if $set.isBroker }}
    - name: kafka
      port: 9092
    {{- end }}
    {{- if not (and $set.isBroker $sets.controllers) }}
    - name: controller
      port: 9093
    {{- end }}
    - name: admin
      port: 9644
{{- end }}
