{{/*
The container's variables. Takes root, role and set.

Settings are variables, not a mounted file, so that a pod that restarts in the middle of an update keeps the settings of its
revision. Only what differs between the pods of a StatefulSet comes from the ConfigMap, so that scaling restarts no pod.
*/}}
{{- define "ottla.environment" -}}
{{- $values := .root.Values -}}
{{- $settings := dict -}}
{{- $context := dict "root" .root "set" .set "settings" $settings -}}
{{- include "ottla.settings.listeners" $context -}}
{{- include "ottla.settings.quorum" $context -}}
{{- include "ottla.settings.storage" $context -}}
{{- include "ottla.settings.security" $context -}}
{{- range $config := list $values.config (get $values .role).config -}}
{{- range $key, $value := $config -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $settings $key (include "ottla.text" $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $values.tls.enabled (hasKey $settings "ssl.principal.mapping.rules") (contains "=" $values.tls.nodeSubject) -}}
{{- /* The nodes' principal must remain their subject, which is the super user. */ -}}
{{- range list "controller" "internal" -}}
{{- $_ := merge $settings (dict (printf "listener.name.%s.ssl.principal.mapping.rules" .) "DEFAULT") -}}
{{- end -}}
{{- end -}}
{{- $fields := dict "POD_NAME" "metadata.name" "NAMESPACE" "metadata.namespace" "KAFKA_NODE_ID" "metadata.name" -}}
{{- $plain := dict "CLUSTER_ID" (include "ottla.clusterId" .root) -}}
{{- $secrets := dict -}}
{{- if and .set.isBroker (include "ottla.hasNodePorts" .root) (not $values.external.host) -}}
{{- $_ := set $fields "HOST_IP" "status.hostIP" -}}
{{- end -}}
{{- if and .set.isBroker $values.racks.zones -}}
{{- /* The indirection keeps a broker without the label from starting without a rack. */ -}}
{{- $_ := set $fields "ZONE" "metadata.labels['topology.kubernetes.io/zone']" -}}
{{- $_ := set $settings "broker.rack" "${env:RACK_OF_ZONE_$(ZONE)}" -}}
{{- range $values.racks.zones -}}
{{- $_ := set $plain (print "RACK_OF_ZONE_" .) . -}}
{{- end -}}
{{- end -}}
{{- if and (eq $values.controllers.quorum "dynamic") (or (not .set.isBroker) (not $values.controllers.dedicated)) -}}
{{- $_ := set $plain "KAFKA_INITIAL_CONTROLLERS_FILE" "/etc/ottla/cluster/initial-controllers" -}}
{{- end -}}
{{- if $values.sasl.enabled -}}
{{- /* A new cluster gets SCRAM credentials for these users. Unlike KAFKA_CLIENT_PASSWORDS, their passwords may contain commas. */ -}}
{{- range list "INTER_BROKER" "CONTROLLER" -}}
{{- $_ := set $plain (printf "KAFKA_%s_USER" .) "admin" -}}
{{- $_ := set $plain (printf "KAFKA_%s_PASSWORD_FILE" .) "/etc/ottla/sasl/admin-password" -}}
{{- end -}}
{{- end -}}
{{- $secretConfig := deepCopy $values.secretConfig -}}
{{- with $values.tieredStorage.s3.secretName -}}
{{- $_ := set $secretConfig "rsm.config.storage.aws.access.key.id" (dict "name" . "key" "access-key-id") -}}
{{- $_ := set $secretConfig "rsm.config.storage.aws.secret.access.key" (dict "name" . "key" "secret-access-key") -}}
{{- end -}}
{{- range $key, $reference := $secretConfig -}}
{{- /* The node takes a provider's value literally, and hides it. */ -}}
{{- $variable := print "SECRET_" (include "ottla.variable" $key) -}}
{{- $_ := set $secrets $variable $reference -}}
{{- $_ := set $settings $key (printf "${env:%s}" $variable) -}}
{{- end -}}
{{- include "ottla.settings.providers" $context -}}
# The number at the end of the pod's name is the node id.
{{- range $name, $path := $fields }}
- name: {{ $name }}
  valueFrom:
    fieldRef:
      fieldPath: {{ $path }}
{{- end }}
{{- range $name, $reference := $secrets }}
- name: {{ $name }}
  valueFrom:
    secretKeyRef:
      name: {{ $reference.name | quote }}
      key: {{ $reference.key | quote }}
{{- end }}
{{- range $name, $value := $plain }}
- name: {{ $name }}
  value: {{ $value | quote }}
{{- end }}
{{- range $key, $value := $settings }}
- name: KAFKA_{{ include "ottla.variable" $key }}
  value: {{ $value | quote }}
{{- end }}
{{- with $values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* A setting's name as a variable's. */}}
{{- define "ottla.variable" -}}
{{- . | replace "_" "__" | replace "-" "___" | replace "." "_" | upper -}}
{{- end -}}

{{/* A user's value as that of a variable. Kubernetes expands $(NAME) and reads $$ as $. JSON prints 1000000, not 1e+06. */}}
{{- define "ottla.text" -}}
{{- if kindIs "slice" . -}}
{{- range $index, $item := . }}{{ if $index }},{{ end }}{{ include "ottla.text" $item }}{{ end -}}
{{- else if kindIs "string" . -}}
{{- replace "$" "$$" . -}}
{{- else -}}
{{- toJson . -}}
{{- end -}}
{{- end -}}

{{/* A placeholder for the pod's entry in nodes.properties. */}}
{{- define "ottla.ofPod" -}}
${file:/etc/ottla/cluster/nodes.properties:$(POD_NAME).{{ . }}}
{{- end -}}

{{/* Each "ottla.settings" template takes root and set, and adds to the dictionary `settings`. */}}
{{- define "ottla.settings.listeners" -}}
{{- $values := .root.Values -}}
{{- $clientProtocol := include "ottla.clientProtocol" .root -}}
{{- $nodeProtocol := include "ottla.nodeProtocol" .root -}}
{{- $isSecure := ne $nodeProtocol "PLAINTEXT" -}}
{{- $host := printf "$(POD_NAME).%s.$(NAMESPACE).svc" .set.service -}}
{{- $client := ternary "CLIENT" "PLAINTEXT" $isSecure -}}
{{- $roles := "broker" -}}
{{- $bound := printf "%s://:9092" $client -}}
{{- $advertised := printf "%s://%s:9092" $client $host -}}
{{- $protocols := printf "%s:%s,CONTROLLER:%s" $client $clientProtocol $nodeProtocol -}}
{{- if $isSecure -}}
{{- $bound = print $bound ",INTERNAL://:9094" -}}
{{- $advertised = printf "%s,INTERNAL://%s:9094" $advertised $host -}}
{{- $protocols = printf "%s,INTERNAL:%s" $protocols $nodeProtocol -}}
{{- end -}}
{{- if $values.external.enabled -}}
{{- $externalHost := $values.external.host | default "$(HOST_IP)" | replace "{pod}" "$(POD_NAME)" -}}
{{- $port := ternary (include "ottla.ofPod" "port") (int $values.external.port) (eq $values.external.type "NodePort") -}}
{{- $bound = print $bound ",EXTERNAL://:9095" -}}
{{- $advertised = printf "%s,EXTERNAL://%s:%v" $advertised $externalHost $port -}}
{{- $protocols = printf "%s,EXTERNAL:%s" $protocols $clientProtocol -}}
{{- end -}}
{{- if not .set.isBroker -}}
{{- $roles = "controller" -}}
{{- $bound = "CONTROLLER://:9093" -}}
{{- $advertised = printf "CONTROLLER://%s:9093" $host -}}
{{- else if include "ottla.hasMixedRoles" .root -}}
{{- $roles = include "ottla.ofPod" "roles" -}}
{{- $bound = print $bound (include "ottla.ofPod" "listeners") -}}
{{- $advertised = print $advertised (include "ottla.ofPod" "advertised") -}}
{{- else if not $values.controllers.dedicated -}}
{{- $roles = "broker,controller" -}}
{{- $bound = print $bound ",CONTROLLER://:9093" -}}
{{- end -}}
{{- $_ := set .settings "process.roles" $roles -}}
{{- $_ := set .settings "listeners" $bound -}}
{{- $_ := set .settings "advertised.listeners" $advertised -}}
{{- $_ := set .settings "listener.security.protocol.map" $protocols -}}
{{- $_ := set .settings "inter.broker.listener.name" (ternary "INTERNAL" $client $isSecure) -}}
{{- $_ := set .settings "ottla.admin.listener" "0.0.0.0:9644" -}}
{{- if and .set.isBroker ($values.schemaRegistry).enabled -}}
{{- $_ := set .settings "ottla.schema.registry.listener" "0.0.0.0:8081" -}}
{{- $_ := set .settings "ottla.schema.registry.security.listener.name" $client -}}
{{- end -}}
{{- end -}}

{{- define "ottla.settings.quorum" -}}
{{- $controllers := .root.Values.controllers -}}
{{- $isStatic := eq $controllers.quorum "static" -}}
{{- $entries := list -}}
{{- range include "ottla.voters" .root | fromYamlArray -}}
{{- $entries = append $entries (ternary (printf "%s@%s:9093" .id .host) (printf "%s.$(NAMESPACE).svc:9093" .host) $isStatic) -}}
{{- end -}}
{{- $_ := set .settings (ternary "controller.quorum.voters" "controller.quorum.bootstrap.servers" $isStatic) (join "," $entries) -}}
{{- /* With auto-join, a controller that lost its volume catches up as an observer and then replaces its old voter entry. */ -}}
{{- if not .set.isBroker -}}
{{- $_ := set .settings "controller.quorum.auto.join.enable" "true" -}}
{{- else if not (or $isStatic $controllers.dedicated) -}}
{{- $_ := set .settings "controller.quorum.auto.join.enable" (include "ottla.ofPod" "voter") -}}
{{- end -}}
{{- end -}}

{{- define "ottla.settings.storage" -}}
{{- $values := .root.Values -}}
{{- $directories := list -}}
{{- range include "ottla.volumes" . | fromYamlArray -}}
{{- $directories = append $directories (print "/var/lib/kafka/" .) -}}
{{- end -}}
{{- $_ := set .settings "log.dirs" (join "," $directories) -}}
{{- $factor := min 3 (include "ottla.brokerCount" .root) -}}
{{- $minIsr := ternary 2 1 (eq $factor 3) -}}
{{- $_ := set .settings "default.replication.factor" (toString $factor) -}}
{{- $_ := set .settings "min.insync.replicas" (toString $minIsr) -}}
{{- if lt $factor 3 -}}
{{- $_ := set .settings "offsets.topic.replication.factor" (toString $factor) -}}
{{- $topics := list "transaction.state.log" "share.coordinator.state.topic" -}}
{{- range ternary (append $topics "rlmm.config.remote.log.metadata.topic") $topics (ne $values.tieredStorage.url "") -}}
{{- $_ := set $.settings (print . ".replication.factor") (toString $factor) -}}
{{- $_ := set $.settings (print . ".min.isr") "1" -}}
{{- end -}}
{{- end -}}
{{- $tiered := $values.tieredStorage -}}
{{- range $key, $value := dict "ottla.remote.storage.url" $tiered.url "rsm.config.storage.s3.region" $tiered.s3.region "rsm.config.storage.s3.endpoint.url" $tiered.s3.endpoint -}}
{{- if $value -}}
{{- $_ := set $.settings $key (include "ottla.text" $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The names of a pod's data volumes, as a YAML list. Takes root and set. */}}
{{- define "ottla.volumes" -}}
- data
{{- if .set.isBroker }}
{{- range untilStep 1 (int .root.Values.brokers.storage.volumes) 1 }}
- data-{{ . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "ottla.settings.security" -}}
{{- $values := .root.Values -}}
{{- $clients := ternary (list "client" "external") (list "client") $values.external.enabled -}}
{{- $superUsers := list -}}
{{- if $values.tls.enabled -}}
{{- $_ := set .settings "ssl.keystore.type" "PEM" -}}
{{- if $values.tls.combinedKey -}}
{{- $_ := set .settings "ssl.keystore.location" "/etc/ottla/tls/node.pem" -}}
{{- else -}}
{{- $_ := set .settings "ssl.keystore.key" "${dir:/etc/ottla/tls:tls.key}" -}}
{{- $_ := set .settings "ssl.keystore.certificate.chain" "${dir:/etc/ottla/tls:tls.crt}" -}}
{{- end -}}
{{- $_ := set .settings "ssl.truststore.type" "PEM" -}}
{{- $_ := set .settings "ssl.truststore.location" "/etc/ottla/tls/ca.crt" -}}
{{- range concat (list "controller" "internal") (ternary $clients list (eq $values.tls.clientAuth "required")) -}}
{{- $_ := set $.settings (printf "listener.name.%s.ssl.client.auth" .) "required" -}}
{{- end -}}
{{- $superUsers = append $superUsers (print "User:" $values.tls.nodeSubject) -}}
{{- end -}}
{{- if $values.sasl.enabled -}}
{{- $mechanisms := join "," $values.sasl.mechanisms -}}
{{- $_ := set .settings "sasl.enabled.mechanisms" $mechanisms -}}
{{- if not $values.tls.enabled -}}
{{- /* SCRAM credentials are in the metadata, which a node can fetch only after it has authenticated. So nodes use PLAIN. */ -}}
{{- $_ := set .settings "sasl.enabled.mechanisms" (print $mechanisms ",PLAIN") -}}
{{- $_ := set .settings "sasl.mechanism.inter.broker.protocol" "PLAIN" -}}
{{- $_ := set .settings "sasl.mechanism.controller.protocol" "PLAIN" -}}
{{- range $clients -}}
{{- $_ := set $.settings (printf "listener.name.%s.sasl.enabled.mechanisms" .) $mechanisms -}}
{{- end -}}
{{- if $values.sasl.nodePasswordKey -}}
{{- /* These modules replace those that the container builds for `admin`, which thus has only SCRAM credentials. */ -}}
{{- $password := quote "${dir:/etc/ottla/sasl:node-password}" -}}
{{- $module := printf `org.apache.kafka.common.security.plain.PlainLoginModule required username="ottla-node" password=%s user_ottla-node=%s;` $password $password -}}
{{- range list "controller" "internal" -}}
{{- $_ := set $.settings (printf "listener.name.%s.plain.sasl.jaas.config" .) $module -}}
{{- end -}}
{{- $superUsers = append $superUsers "User:ottla-node" -}}
{{- end -}}
{{- end -}}
{{- $superUsers = append $superUsers "User:admin" -}}
{{- end -}}
{{- /* Without ACLs, any certificate of the CA or any user would have a node's rights. */ -}}
{{- if include "ottla.authenticates" .root -}}
{{- $_ := set .settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" -}}
{{- $_ := set .settings "super.users" (concat $superUsers $values.superUsers | join ";" | include "ottla.text") -}}
{{- end -}}
{{- end -}}

{{/* Declares the config providers that the settings use. */}}
{{- define "ottla.settings.providers" -}}
{{- $text := values .settings | join " " -}}
{{- $used := list -}}
{{- range $name, $class := dict "dir" "Directory" "env" "EnvVar" "file" "File" -}}
{{- if contains (printf "${%s:" $name) $text -}}
{{- $used = append $used $name -}}
{{- $_ := set $.settings (printf "config.providers.%s.class" $name) (printf "org.apache.kafka.common.config.provider.%sConfigProvider" $class) -}}
{{- end -}}
{{- end -}}
{{- with $used -}}
{{- $_ := set $.settings "config.providers" (join "," .) -}}
{{- end -}}
{{- end -}}
