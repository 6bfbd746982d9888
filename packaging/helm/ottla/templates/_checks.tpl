{{/* Rejects values that are unsafe or would have no effect. values.schema.json checks each value alone. */}}
{{- define "ottla.check" -}}
{{- include "ottla.check.nodes" . -}}
{{- include "ottla.check.security" . -}}
{{- include "ottla.check.external" . -}}
{{- include "ottla.check.tiered" . -}}
{{- include "ottla.check.config" . -}}
{{- include "ottla.check.running" . -}}
{{- end -}}

{{/* Fails if one of `keys` is set in `values`. Also takes their `prefix`, and the `condition` under which they apply. */}}
{{- define "ottla.check.unused" -}}
{{- range $key := .keys -}}
{{- if get $.values $key -}}
{{- fail (printf "%s%s has no effect without %s; set that too, or remove the value" $.prefix $key $.condition) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.nodes" -}}
{{- $controllers := .Values.controllers -}}
{{- $count := include "ottla.brokerCount" . | int -}}
{{- if gt $count 1000 -}}
{{- fail (printf "%d brokers would reach the controllers' ids, which start at 1000; lower brokers.replicas" $count) -}}
{{- end -}}
{{- range .Values.brokers.drained -}}
{{- if lt (int .) $count -}}
{{- fail (printf "brokers.drained lists broker %d, which stays; remove it from the list, or lower brokers.replicas" (int .)) -}}
{{- end -}}
{{- end -}}
{{- if not $controllers.dedicated -}}
{{- if lt $count (int $controllers.replicas) -}}
{{- fail (printf "%d broker(s) cannot host %d controllers; raise brokers.replicas or, for a new cluster, lower controllers.replicas" $count (int $controllers.replicas)) -}}
{{- end -}}
{{- $keys := without (keys $controllers) "dedicated" "replicas" "bootstrap" "quorum" "storage" | sortAlpha -}}
{{- include "ottla.check.unused" (dict "values" $controllers "prefix" "controllers." "keys" $keys "condition" "controllers.dedicated=true") -}}
{{- include "ottla.check.unused" (dict "values" $controllers.storage "prefix" "controllers.storage." "keys" (list "size" "className") "condition" "controllers.dedicated=true") -}}
{{- end -}}
{{- if and (eq $controllers.quorum "static") (or $controllers.dedicated .Values.tls.enabled .Values.sasl.enabled (not $controllers.bootstrap)) -}}
{{- fail "controllers.quorum=static supports neither dedicated controllers, TLS, SASL nor controllers.bootstrap=false; use `dynamic` for a new cluster" -}}
{{- end -}}
{{- if and (eq (int $controllers.replicas) 1) (not $controllers.bootstrap) -}}
{{- fail "controllers.bootstrap=false has no effect with one controller, which creates a cluster whenever its volume is empty; remove the value" -}}
{{- end -}}
{{- if and $controllers.dedicated (get .Values.brokers.config "min.insync.replicas") -}}
{{- fail "brokers.config: min.insync.replicas has no effect, because the controllers set the cluster's default; move it to `config`" -}}
{{- end -}}
{{- $selector := (include "ottla.sets" . | fromYaml).brokers.selector -}}
{{- range $labels := list .Values.commonLabels .Values.brokers.podLabels $controllers.podLabels .Values.serviceMonitor.labels -}}
{{- range $key, $_ := $labels -}}
{{- if or (hasKey $selector $key) (eq $key "topology.kubernetes.io/zone") -}}
{{- fail (printf "the label %s selects or places the pods; remove it from commonLabels, podLabels and serviceMonitor.labels" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range .Values.extraEnv -}}
{{- if and (regexMatch "^(KAFKA_.*|CLUSTER_ID|IS_DYNAMIC_QUORUM|POD_NAME|NAMESPACE|HOST_IP|ZONE)$" .name) (not (has .name (list "KAFKA_OPTS" "KAFKA_CREATE_TOPICS"))) -}}
{{- fail (printf "extraEnv: %s would override the chart's settings; use `config` or `secretConfig`, or another name" .name) -}}
{{- end -}}
{{- end -}}
{{- if not .Values.networkPolicy.enabled -}}
{{- include "ottla.check.unused" (dict "values" .Values.networkPolicy "prefix" "networkPolicy." "keys" (list "clientsFrom" "adminFrom") "condition" "networkPolicy.enabled=true") -}}
{{- end -}}
{{- if not .Values.serviceAccount.create -}}
{{- include "ottla.check.unused" (dict "values" .Values.serviceAccount "prefix" "serviceAccount." "keys" (list "annotations") "condition" "serviceAccount.create=true") -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.security" -}}
{{- range $name, $keys := dict "tls" "tls.crt, tls.key and ca.crt" "sasl" "admin-password" -}}
{{- $own := get $.Values $name -}}
{{- if not $own.enabled -}}
{{- include "ottla.check.unused" (dict "values" $own "prefix" (print $name ".") "keys" (list "secretName" "combinedKey") "condition" (print $name ".enabled=true")) -}}
{{- else if not $own.secretName -}}
{{- fail (printf "%s.enabled needs %s.secretName; create a Secret with %s" $name $name $keys) -}}
{{- end -}}
{{- end -}}
{{- if and (eq .Values.tls.clientAuth "required") (not .Values.tls.enabled) -}}
{{- fail "tls.clientAuth=required has no effect without tls.enabled=true; set that too" -}}
{{- end -}}
{{- if not (include "ottla.authenticates" .) -}}
{{- include "ottla.check.unused" (dict "values" .Values "prefix" "" "keys" (list "superUsers") "condition" "sasl.enabled=true or tls.clientAuth=required") -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.external" -}}
{{- $external := .Values.external -}}
{{- if not $external.enabled -}}
{{- $keys := list "host" "annotations" "bootstrapAnnotations" "loadBalancerClass" "loadBalancerSourceRanges" -}}
{{- include "ottla.check.unused" (dict "values" $external "prefix" "external." "keys" $keys "condition" "external.enabled=true") -}}
{{- else if not (or $external.allowInsecure (and .Values.tls.enabled (include "ottla.authenticates" .))) -}}
{{- fail "an external listener needs TLS and authentication; set tls.enabled with sasl.enabled or tls.clientAuth=required, or accept the risk with external.allowInsecure=true" -}}
{{- else if eq $external.type "NodePort" -}}
{{- include "ottla.check.unused" (dict "values" $external "prefix" "external." "keys" (list "loadBalancerClass" "loadBalancerSourceRanges") "condition" "external.type=LoadBalancer") -}}
{{- else if not (contains "{pod}" $external.host) -}}
{{- fail "each broker's load balancer needs its own name; set external.host to a pattern such as {pod}.kafka.example.com" -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.tiered" -}}
{{- $tiered := .Values.tieredStorage -}}
{{- if not (hasPrefix "s3://" $tiered.url) -}}
{{- include "ottla.check.unused" (dict "values" $tiered.s3 "prefix" "tieredStorage.s3." "keys" (list "region" "endpoint" "secretName") "condition" "an s3:// URL in tieredStorage.url") -}}
{{- end -}}
{{- if hasPrefix "file://" $tiered.url -}}
{{- $isMounted := false -}}
{{- range .Values.extraVolumeMounts -}}
{{- $isMounted = or $isMounted (hasPrefix (printf "file://%s/" (clean .mountPath)) (print $tiered.url "/")) -}}
{{- end -}}
{{- if not $isMounted -}}
{{- fail (printf "tieredStorage.url=%s must be on a volume that all pods share; add it to extraVolumes and extraVolumeMounts" $tiered.url) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.config" -}}
{{- $values := .Values -}}
{{- $count := include "ottla.brokerCount" . | int -}}
{{- /* Patterns of the settings that the chart owns, and of names that the container reads as its own variables. */ -}}
{{- $owned := dict
  `(node|broker)\.id|process\.roles|controller\.(listener\.names|quorum\.(voters|bootstrap\.servers|auto\.join\.enable))|initial\.controllers.*` "`brokers` and `controllers`"
  `(kraft\.)?cluster\.id` "`clusterId`"
  `(advertised\.)?(listeners|host|host\.name|port)|listener\.security\.protocol\.map|inter\.broker\.listener\.name|security\.inter\.broker\.protocol` "`tls`, `sasl` and `external`"
  `(metadata\.)?log\.dirs?` "`brokers.storage`"
  `broker\.rack` "`racks.zones`"
  `ssl\.(keystore|truststore)\..*|(listener\.name\..*\.)?ssl\.client\.auth|tls\..*` "`tls`"
  `sasl\.enabled\.mechanisms|sasl\.mechanism\..*|listener\.name\.(controller|internal)\..*sasl\..*|(client|controller|inter\.broker)\.(user|password).*` "`sasl`"
  `authorizer\.class\.name|super\.users` "`sasl`, `tls.clientAuth` and `superUsers`"
  `ottla\.remote\.storage\.url|remote\.log\.storage\.system\.enable` "`tieredStorage`"
  `config\.providers.*` "the providers `env`, `file` and `dir`, which the chart declares"
  `cfg\..*` "the setting's own name" -}}
{{- $sensitive := `(password|secret|secret\.key|access\.key|account\.key|\.token|jaas\.config|keystore\.key|credentials\.json|connection\.string|registry\.login)$` -}}
{{- range $path, $config := dict "config" $values.config "brokers.config" $values.brokers.config "controllers.config" $values.controllers.config "secretConfig" $values.secretConfig -}}
{{- range $key, $value := $config -}}
{{- range $pattern, $remedy := $owned -}}
{{- if regexMatch (printf "^(%s)$" $pattern) $key -}}
{{- fail (printf "%s: the chart manages %s; remove it and use %s" $path $key $remedy) -}}
{{- end -}}
{{- end -}}
{{- if and (eq $key "ottla.admin.listener") (not (has (toString $value) (list "0.0.0.0:9644" "[::]:9644"))) -}}
{{- fail (printf "%s: the probes need %s on 0.0.0.0:9644 or, with IPv6, on [::]:9644; restrict it with networkPolicy.adminFrom" $path $key) -}}
{{- end -}}
{{- if and (ne $path "secretConfig") (not (kindIs "invalid" $value)) -}}
{{- $text := include "ottla.text" $value -}}
{{- if hasKey $values.secretConfig $key -}}
{{- fail (printf "%s is in both %s and secretConfig; remove one" $key $path) -}}
{{- end -}}
{{- if and (regexMatch $sensitive $key) (not (regexMatch `\$\{(env|file|dir):` $text)) -}}
{{- fail (printf "%s: %s would put a secret into the manifests; move it to a Secret and name that in secretConfig" $path $key) -}}
{{- end -}}
{{- if and (kindIs "float64" $value) (regexMatch `^-?([0-9]{16}|.*e\+)` $text) -}}
{{- fail (printf "%s: Helm rounds a number as large as that of %s; put it in quotes" $path $key) -}}
{{- end -}}
{{- if and (regexMatch `(replication\.factor|min\.insync\.replicas|min\.isr)$` $key) (gt (int $text) $count) -}}
{{- fail (printf "%s: %s=%s exceeds the %d broker(s); lower it, or raise brokers.replicas" $path $key $text $count) -}}
{{- end -}}
{{- if and (hasSuffix "sasl.enabled.mechanisms" $key) (contains "OAUTHBEARER" (upper $text)) -}}
{{- $url := "sasl.oauthbearer.jwks.endpoint.url" -}}
{{- if not (or (get $config $url) (get $values.config $url)) -}}
{{- fail (printf "%s: without %s, OAUTHBEARER accepts unsigned tokens; set it in `config`" $path $url) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Compares the values with the running cluster, which `helm template` cannot see. The API server then still rejects a change of the
annotations on the volume claim templates, which are immutable.
*/}}
{{- define "ottla.check.running" -}}
{{- $name := include "ottla.name" . -}}
{{- $drained := list -}}
{{- range .Values.brokers.drained -}}
{{- $drained = append $drained (int .) -}}
{{- end -}}
{{- range (include "ottla.lookup" (dict "root" . "version" "apps/v1" "kind" "StatefulSet") | fromJson).items -}}
{{- $isOwn := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
{{- $isOfChart := hasPrefix "ottla-" (dig "metadata" "labels" "helm.sh/chart" "" .) -}}
{{- if eq .metadata.name $name -}}
{{- include "ottla.check.statefulSet" (dict "root" $ "running" . "drained" $drained) -}}
{{- else if and $isOwn $isOfChart (ne .metadata.name (print $name "-controller")) -}}
{{- fail (printf "the name %s would replace the StatefulSet %s with an empty cluster; restore fullnameOverride" $name .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- range (include "ottla.lookup" (dict "root" . "version" "v1" "kind" "PersistentVolumeClaim") | fromJson).items -}}
{{- if regexMatch (printf "^data-([0-9]+-)?%s-[0-9]+$" $name) .metadata.name -}}
{{- include "ottla.check.claim" (dict "root" $ "claim" . "drained" $drained) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.controllers.bootstrap (eq .Values.controllers.quorum "dynamic") -}}
{{- range (include "ottla.lookup" (dict "root" . "version" "v1" "kind" "ConfigMap") | fromJson).items -}}
{{- if and (eq .metadata.name $name) (eq (dig "data" "initial-controllers" "absent" .) "") -}}
{{- fail "controllers.bootstrap=true would let empty controllers create the cluster again; keep it false or, if the cluster never started, uninstall the release and install it again" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes root, the brokers' StatefulSet as `running`, and the `drained` ids. */}}
{{- define "ottla.check.statefulSet" -}}
{{- $name := .running.metadata.name -}}
{{- $spec := .running.spec -}}
{{- $before := dig "metadata" "annotations" "ottla/node-protocol" "" (first $spec.volumeClaimTemplates) -}}
{{- $after := include "ottla.nodeProtocol" .root -}}
{{- if and (not $before) (ne .root.Values.controllers.quorum "static") -}}
{{- fail (printf "the StatefulSet %s has a static quorum; keep controllers.quorum=static" $name) -}}
{{- else if and $before (ne $before $after) -}}
{{- fail (printf "nodes that use %s cannot reach those that use %s, so a rolling update would stall; restore `tls` and `sasl`, or uninstall the release, which keeps the volumes, and install it again" $after $before) -}}
{{- end -}}
{{- /* The API server rejects the StatefulSet too, but only after Helm has changed the Services. */ -}}
{{- if ne (toJson $spec.selector.matchLabels) (toJson (include "ottla.sets" .root | fromYaml).brokers.selector) -}}
{{- fail (printf "the Services would lose the pods of the StatefulSet %s, which selects %s; restore selectorLabels and controllers.dedicated" $name (toJson $spec.selector.matchLabels)) -}}
{{- end -}}
{{- range untilStep (include "ottla.brokerCount" .root | int) (int $spec.replicas) 1 -}}
{{- if not (has . $.drained) -}}
{{- fail (printf "scaling down removes broker %d and its replicas; run `ottla cluster drain %d --execute`, then add %d to brokers.drained" . . .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes root, a broker's `claim`, and the `drained` ids. Claims outlive the StatefulSet, so this also checks a reinstallation. */}}
{{- define "ottla.check.claim" -}}
{{- $values := .root.Values -}}
{{- $claim := .claim.metadata.name -}}
{{- $parts := splitList "-" $claim -}}
{{- $id := last $parts | int -}}
{{- with dig "metadata" "annotations" "ottla/identity" "" .claim -}}
{{- if or (eq $values.controllers.quorum "static") (ne . (include "ottla.identity" $.root)) -}}
{{- fail (printf "the claim %s belongs to a cluster with controllers.quorum=dynamic %s; restore these values, or install a new release and copy the topics" $claim .) -}}
{{- end -}}
{{- end -}}
{{- if ge $id (include "ottla.brokerCount" .root | int) -}}
{{- if not (has $id .drained) -}}
{{- fail (printf "no pod would use the claim %s; raise brokers.replicas or, if broker %d has no replicas, add %d to brokers.drained" $claim $id $id) -}}
{{- end -}}
{{- else if ge (index $parts 1 | atoi) (int $values.brokers.storage.volumes) -}}
{{- fail (printf "brokers.storage.volumes=%d would drop the replicas on the claim %s; restore the value" (int $values.brokers.storage.volumes) $claim) -}}
{{- end -}}
{{- end -}}
