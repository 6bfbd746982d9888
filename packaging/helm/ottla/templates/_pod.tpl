{{/* The volumes with the ConfigMap and the Secrets of the nodes, as a YAML list. */}}
{{- define "ottla.configVolumes" -}}
{{- if include "ottla.hasConfigMap" . }}
- name: cluster
  configMap:
    name: {{ include "ottla.name" . | quote }}
{{- end }}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ .Values.tls.secretName | quote }}
    defaultMode: 288 # 0440
    items:
      - {key: ca.crt, path: ca.crt}
      {{- with .Values.tls.combinedKey }}
      - {key: {{ quote . }}, path: node.pem}
      {{- else }}
      - {key: tls.crt, path: tls.crt}
      - {key: tls.key, path: tls.key}
      {{- end }}
{{- end }}
{{- if .Values.sasl.enabled }}
- name: sasl
  secret:
    secretName: {{ .Values.sasl.secretName | quote }}
    defaultMode: 288 # 0440
    items:
      - {key: admin-password, path: admin-password}
      {{- with .Values.sasl.nodePasswordKey }}
      - {key: {{ quote . }}, path: node-password}
      {{- end }}
{{- end }}
{{- end -}}

{{/*
Not empty if the pods carry their revision as a label. Users edit docker/kubernetes.yaml, so its hash would be wrong, and a takeover
would restart the pods.
*/}}
{{- define "ottla.hasRevisionLabel" -}}
{{- if or (eq .Values.controllers.quorum "dynamic") (.Values.provisioning).enabled }}true{{ end -}}
{{- end -}}

{{/* Each further template takes root, role and set. */}}

{{/*
The first seconds of minReadySeconds, for which a node is not ready. Evictions wait for readiness, but not for minReadySeconds, and so
do updates before Kubernetes 1.34. The limit outlasts the usual DNS cache of 30 s.
*/}}
{{- define "ottla.readinessDelay" -}}
{{- if gt (int .set.replicas) 1 -}}
{{- min 35 (int .root.Values.minReadySeconds) -}}
{{- end -}}
{{- end -}}

{{/* A hash that changes exactly if the pods must restart. */}}
{{- define "ottla.revision" -}}
{{- $labels := list (get .root.Values .role).podLabels .root.Values.commonLabels -}}
{{- $pod := print "    metadata:" (include "ottla.pod" .) | fromYaml -}}
{{- list $labels $pod | toJson | sha256sum | trunc 10 -}}
{{- end -}}

{{/* A node's pod template after its labels, with the indentation of the StatefulSet. */}}
{{- define "ottla.pod" -}}
{{- $context := . -}}
{{- $root := .root -}}
{{- $set := .set -}}
{{- $values := $root.Values -}}
{{- $own := get $values .role -}}
{{- $name := include "ottla.name" $root -}}
{{- $isSecure := ne (include "ottla.nodeProtocol" $root) "PLAINTEXT" -}}
{{- $volumes := include "ottla.volumes" $context | fromYamlArray -}}
      {{- $annotations := deepCopy $own.podAnnotations }}
      {{- if and $set.isBroker (include "ottla.hasNodePorts" $root) }}
      {{- /* Brokers read their ports from the ConfigMap, so a change must restart them. */}}
      {{- $_ := set $annotations "ottla/node-port" (int $values.external.nodePort | toString) }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
      {{- if or $values.serviceAccount.create $values.serviceAccount.name }}
      serviceAccountName: {{ $values.serviceAccount.name | default $name | quote }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # fsGroup opens the volumes to the image's user. Leave it out where the cluster chooses users, as OpenShift does.
      securityContext:
        {{- toYaml $values.podSecurityContext | nindent 8 }}
      {{- include "ottla.scheduling" $context | nindent 6 }}
      containers:
        - name: ottla
          {{- include "ottla.image" $values.image | nindent 10 }}
          command: ["ottla", "container", "run"]
          ports:
            {{- if $set.isBroker }}
            - name: kafka
              containerPort: 9092
            {{- end }}
            {{- if not (and $set.isBroker $values.controllers.dedicated) }}
            - name: controller
              containerPort: 9093
            {{- end }}
            {{- if and $set.isBroker $isSecure }}
            - name: internal
              containerPort: 9094
            {{- end }}
            {{- if and $set.isBroker $values.external.enabled }}
            - name: external
              containerPort: 9095
            {{- end }}
            {{- if and $set.isBroker ($values.schemaRegistry).enabled }}
            - name: schema-registry
              containerPort: 8081
            {{- end }}
            - name: admin
              containerPort: 9644
          env:
            {{- include "ottla.environment" $context | nindent 12 }}
          # A node is live while it waits for others, and ready once it has caught up. Updates and evictions wait for that.
          startupProbe:
            {{- if $set.isBroker }}
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 5
            failureThreshold: 120
            {{- else }}
            # /syncz also passes on a dedicated controller that reaches no majority, so first wait until this one knows the leader.
            exec:
              command:
                - ottla
                - kafka-metadata-quorum
                - --bootstrap-controller=localhost:9093
                - --command-config=/etc/ottla/cluster/probe.properties
                - describe
                - --status
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 720
            {{- end }}
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /syncz
              port: admin
            {{- with include "ottla.readinessDelay" $context | int }}
            # Time for the clients' name servers to learn the pod's new address.
            initialDelaySeconds: {{ . }}
            {{- end }}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- $own.resources | default $values.brokers.resources | toYaml | nindent 12 }}
          securityContext:
            {{- toYaml $values.securityContext | nindent 12 }}
          volumeMounts:
            {{- range $volumes }}
            - name: {{ . }}
              mountPath: /var/lib/kafka/{{ . }}
            {{- end }}
            {{- range $volume, $isUsed := dict "cluster" (include "ottla.hasConfigMap" $root) "tls" $values.tls.enabled "sasl" $values.sasl.enabled }}
            {{- if $isUsed }}
            - name: {{ $volume }}
              mountPath: /etc/ottla/{{ $volume }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or (include "ottla.hasConfigMap" $root) $values.extraVolumes }}
      volumes:
        {{- include "ottla.configVolumes" $root | trim | nindent 8 }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
{{- end -}}
