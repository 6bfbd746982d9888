{{- include "ottla.check" . }}
{{- $values := .Values }}
{{- $name := include "ottla.name" . }}
{{- $isSecure := ne (include "ottla.nodeProtocol" .) "PLAINTEXT" }}
{{- range $role, $set := include "ottla.sets" . | fromYaml }}
{{- $own := get $values $role }}
{{- $context := dict "root" $ "role" $role "set" $set }}
{{- $volumes := include "ottla.volumes" $context | fromYamlArray }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ottla.metadata" (dict "root" $ "name" $set.name "labels" $set.selector) | nindent 2 }}
spec:
  serviceName: {{ $set.service }}
  replicas: {{ $set.replicas }}
  {{- with $set.firstId }}
  ordinals:
    start: {{ . }}
  {{- end }}
  # No node becomes ready without a majority of the controllers, so the pods must start together.
  podManagementPolicy: Parallel
  # Time for name servers to learn a pod's new address.
  minReadySeconds: {{ int $values.minReadySeconds }}
  selector:
    matchLabels:
      {{- toYaml $set.selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge dict $set.selector $own.podLabels $values.commonLabels | toYaml | nindent 8 }}
      {{- $annotations := deepCopy $own.podAnnotations }}
      {{- if and $set.isBroker (include "ottla.hasNodePorts" $) }}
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
            {{- range $volume, $isUsed := dict "cluster" (include "ottla.hasConfigMap" $) "tls" $values.tls.enabled "sasl" $values.sasl.enabled }}
            {{- if $isUsed }}
            - name: {{ $volume }}
              mountPath: /etc/ottla/{{ $volume }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or (include "ottla.hasConfigMap" $) $values.extraVolumes }}
      volumes:
        {{- if include "ottla.hasConfigMap" $ }}
        - name: cluster
          configMap:
            name: {{ $name | quote }}
        {{- end }}
        {{- if $values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ $values.tls.secretName | quote }}
            defaultMode: 288 # 0440
            items:
              - {key: ca.crt, path: ca.crt}
              {{- with $values.tls.combinedKey }}
              - {key: {{ quote . }}, path: node.pem}
              {{- else }}
              - {key: tls.crt, path: tls.crt}
              - {key: tls.key, path: tls.key}
              {{- end }}
        {{- end }}
        {{- if $values.sasl.enabled }}
        - name: sasl
          secret:
            secretName: {{ $values.sasl.secretName | quote }}
            defaultMode: 288 # 0440
            items:
              - {key: admin-password, path: admin-password}
              {{- with $values.sasl.nodePasswordKey }}
              - {key: {{ quote . }}, path: node-password}
              {{- end }}
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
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
