{{/* Rejects values that are unsafe or would have no effect. values.schema.json checks each value alone. */}}
{{- define "ottla.check" -}}
{{- if eq (toString .Values.enabled) "false" -}}
{{- fail "enabled=false has no effect in this chart; name the value in the `condition` of the parent chart's dependency" -}}
{{- end -}}
{{- include "ottla.check.nodes" . -}}
{{- include "ottla.check.security" . -}}
{{- include "ottla.check.external" . -}}
{{- include "ottla.check.tiered" . -}}
{{- include "ottla.check.config" . -}}
{{- include "ottla.check.provisioning" . -}}
{{- include "ottla.check.running" . -}}
{{- include "ottla.check.rollout" . -}}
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
{{- $forbidsBootstrap := eq (toString $controllers.bootstrap) "false" -}}
{{- if and (eq $controllers.quorum "static") (or $controllers.dedicated .Values.tls.enabled .Values.sasl.enabled $forbidsBootstrap) -}}
{{- fail "controllers.quorum=static supports neither dedicated controllers, TLS, SASL nor controllers.bootstrap=false; use `dynamic` for a new cluster" -}}
{{- end -}}
{{- if and (eq (int $controllers.replicas) 1) $forbidsBootstrap -}}
{{- fail "controllers.bootstrap=false has no effect with one controller, which creates a cluster whenever its volume is empty; remove the value" -}}
{{- end -}}
{{- if and $controllers.dedicated (get .Values.brokers.config "min.insync.replicas") -}}
{{- fail "brokers.config: min.insync.replicas has no effect, because the controllers set the cluster's default; move it to `config`" -}}
{{- end -}}
{{- $selector := (include "ottla.sets" . | fromYaml).brokers.selector -}}
{{- range $labels := list .Values.commonLabels .Values.brokers.podLabels $controllers.podLabels (.Values.provisioning).podLabels .Values.serviceMonitor.labels -}}
{{- range $key, $_ := $labels -}}
{{- if or (hasKey $selector $key) (has $key (list "topology.kubernetes.io/zone" "ottla/revision" "ottla/hook")) -}}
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
{{- include "ottla.check.unused" (dict "values" .Values.networkPolicy "prefix" "networkPolicy." "keys" (list "allow" "clientsFrom" "adminFrom") "condition" "networkPolicy.enabled=true") -}}
{{- else if and (eq (toString .Values.networkPolicy.allow) "all") .Values.networkPolicy.clientsFrom -}}
{{- fail "networkPolicy.allow=all contradicts networkPolicy.clientsFrom; remove one of them" -}}
{{- else if not (or (include "ottla.authenticates" .) .Values.networkPolicy.allow .Values.networkPolicy.clientsFrom) -}}
{{- fail "clients do not authenticate, so choose who may connect: networkPolicy.allow=namespace, networkPolicy.allow=all, or networkPolicy.clientsFrom. An existing cluster keeps its clients with networkPolicy.allow=all" -}}
{{- end -}}
{{- if not .Values.serviceAccount.create -}}
{{- include "ottla.check.unused" (dict "values" .Values.serviceAccount "prefix" "serviceAccount." "keys" (list "annotations") "condition" "serviceAccount.create=true") -}}
{{- end -}}
{{- end -}}

{{- define "ottla.check.security" -}}
{{- range $name, $keys := dict "tls" "tls.crt, tls.key and ca.crt" "sasl" "admin-password" -}}
{{- $own := get $.Values $name -}}
{{- if not $own.enabled -}}
{{- include "ottla.check.unused" (dict "values" $own "prefix" (print $name ".") "keys" (list "secretName" "combinedKey" "nodePasswordKey" "nodesUseAdmin") "condition" (print $name ".enabled=true")) -}}
{{- else if not $own.secretName -}}
{{- fail (printf "%s.enabled needs %s.secretName; create a Secret with %s" $name $name $keys) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.sasl.nodePasswordKey .Values.tls.enabled -}}
{{- fail "sasl.nodePasswordKey has no effect with tls.enabled=true, because nodes then authenticate with their certificate; remove the value" -}}
{{- else if eq (toString .Values.sasl.nodePasswordKey) "admin-password" -}}
{{- fail "sasl.nodePasswordKey names the password of admin; add another key with another password to the Secret" -}}
{{- end -}}
{{- if and .Values.sasl.nodesUseAdmin (or .Values.tls.enabled .Values.sasl.nodePasswordKey) -}}
{{- fail "sasl.nodesUseAdmin has no effect with tls.enabled=true or sasl.nodePasswordKey; remove the value" -}}
{{- else if and .Values.sasl.enabled (not (or .Values.tls.enabled .Values.sasl.nodePasswordKey .Values.sasl.nodesUseAdmin)) -}}
{{- fail "without TLS, nodes authenticate with a password. For a new cluster, add a second password to the Secret, and name its key in sasl.nodePasswordKey. For an existing cluster, set sasl.nodesUseAdmin=true, which keeps the initial password of admin valid between nodes" -}}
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
  `sasl\.enabled\.mechanisms|sasl\.mechanism\..*|listener\.name\.(controller|internal)\..*sasl\..*|(client|controller|inter\.broker)\.(user|password).*|users\.dir.*` "`sasl`"
  `authorizer\.class\.name|super\.users` "`sasl`, `tls.clientAuth` and `superUsers`"
  `ottla\.remote\.storage\.url|remote\.log\.storage\.system\.enable` "`tieredStorage`"
  `config\.providers.*` "the providers `env`, `file` and `dir`, which the chart declares"
  `cfg\..*` "the setting's own name" -}}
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
{{- if and (regexMatch `^listener\.name\.[^.]+\.ssl\.keystore\.key$` $key) $values.tls.combinedKey -}}
{{- $location := print (trimSuffix "key" $key) "location" -}}
{{- if not (or (hasKey $values.config $location) (hasKey $values.brokers.config $location)) -}}
{{- fail (printf "%s: %s conflicts with the file of tls.combinedKey; mount a PEM file, and name it in %s" $path $key $location) -}}
{{- end -}}
{{- end -}}
{{- if and (ne $path "secretConfig") (not (kindIs "invalid" $value)) -}}
{{- $text := include "ottla.text" $value -}}
{{- if hasKey $values.secretConfig $key -}}
{{- fail (printf "%s is in both %s and secretConfig; remove one" $key $path) -}}
{{- end -}}
{{- if include "ottla.check.isSecret" (dict "key" $key "value" $text) -}}
{{- fail (printf "%s: %s would put a secret into the manifests; move it to a Secret and name that in secretConfig" $path $key) -}}
{{- end -}}
{{- if and (kindIs "float64" $value) (regexMatch `^-?([0-9]{16}|.*e\+)` $text) -}}
{{- fail (printf "%s: Helm rounds a number as large as that of %s; put it in quotes" $path $key) -}}
{{- end -}}
{{- if and (regexMatch `(replication\.factor|min\.insync\.replicas|min\.isr)$` $key) (gt (int $text) $count) -}}
{{- fail (printf "%s: %s=%s exceeds the %d broker(s); lower it, or raise brokers.replicas" $path $key $text $count) -}}
{{- end -}}
{{- if and (regexMatch `^listener\.name\.[^.]+\.ssl\.keystore\.location$` $key) $values.tls.enabled (not $values.tls.combinedKey) -}}
{{- $prefix := trimSuffix "location" $key -}}
{{- if not (hasKey $config (print $prefix "key")) -}}
{{- fail (printf "%s: %s conflicts with the chart's inline PEM; set %skey and %scertificate.chain in secretConfig, or use tls.combinedKey" $path $key $prefix $prefix) -}}
{{- end -}}
{{- end -}}
{{- if and (hasSuffix "sasl.enabled.mechanisms" $key) (contains "OAUTHBEARER" (upper $text)) -}}
{{- $url := "sasl.oauthbearer.jwks.endpoint.url" -}}
{{- $own := printf "%soauthbearer.%s" (trimSuffix "sasl.enabled.mechanisms" $key) $url -}}
{{- if not (or (get $config $url) (get $values.config $url) (get $config $own) (get $values.config $own)) -}}
{{- fail (printf "%s: without %s, OAUTHBEARER accepts unsigned tokens; set it in `config`" $path $url) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the setting `key` is sensitive, and `value` is not a reference to a config provider. */}}
{{- define "ottla.check.isSecret" -}}
{{- $sensitive := `(password|secret|secret\.key|access\.key|account\.key|\.token|jaas\.config|keystore\.key|credentials\.json|connection\.string|registry\.login)$` -}}
{{- if and (regexMatch $sensitive .key) (not (regexMatch `\$\{(env|file|dir):` .value)) -}}true{{- end -}}
{{- end -}}

{{- define "ottla.check.provisioning" -}}
{{- $own := .Values.provisioning | default dict -}}
{{- $isSecure := ne (include "ottla.clientProtocol" .) "PLAINTEXT" -}}
{{- if not $own.enabled -}}
{{- $keys := list "commands" "clientSecretName" "passwordSecretNames" -}}
{{- include "ottla.check.unused" (dict "values" $own "prefix" "provisioning." "keys" $keys "condition" "provisioning.enabled=true") -}}
{{- else if and $own.commands $isSecure (not $own.clientSecretName) -}}
{{- fail "with tls or sasl, provisioning needs provisioning.clientSecretName, a Secret with client.properties" -}}
{{- end -}}
{{- $allowed := list "topic create" "topic alter" "config set" "user add" "acl add" "quota set" -}}
{{- range $index, $words := $own.commands -}}
{{- $command := slice $words 0 2 | join " " -}}
{{- $place := printf "provisioning.commands[%d]" $index -}}
{{- if not (has $command $allowed) -}}
{{- fail (printf "%s: `%s` is not allowed, because it is not a repeatable command that creates or sets; use one of: %s" $place $command (join ", " $allowed)) -}}
{{- else if and (eq $command "topic create") (not (has "--if-not-exists" $words)) -}}
{{- fail (printf "%s: `topic create` would fail in the next upgrade; add --if-not-exists" $place) -}}
{{- end -}}
{{- $passwordFile := "" -}}
{{- $previous := "" -}}
{{- range $position, $value := $words -}}
{{- $word := toString $value -}}
{{- if or (eq $previous "--password-file") (hasPrefix "--password-file=" $word) -}}
{{- $passwordFile = trimPrefix "--password-file=" $word -}}
{{- end -}}
{{- $isBrokerId := and (eq $command "config set") (eq $position 3) (hasPrefix "broker" $previous) -}}
{{- $isCount := has $previous (list "-p" "--partitions" "-r" "--replicas" "-i" "--iterations" "--timeout-ms") -}}
{{- $setting := trimPrefix "--config=" $word | splitn "=" 2 -}}
{{- if not (or (kindIs "string" $value) $isBrokerId $isCount) -}}
{{- fail (printf "%s: YAML has read an argument as the number %s, which may have changed it; put it in quotes" $place $word) -}}
{{- else if eq $word "--dry-run" -}}
{{- fail (printf "%s: with --dry-run, the Job would succeed without doing anything; remove it" $place) -}}
{{- else if regexMatch "^--allow-loss(=|$)" $word -}}
{{- fail (printf "%s: --allow-loss would consent to a loss in every later upgrade too; remove it, and add the --replaces option that the Job's error prints" $place) -}}
{{- else if and (eq $command "topic alter") (regexMatch "^(-u|--unset)" $word) -}}
{{- fail (printf "%s: %s deletes a setting; set the wanted value instead" $place $word) -}}
{{- else if and (has $word (list "compact" "delete")) (contains "cleanup.policy=" $previous) -}}
{{- fail (printf "%s: YAML has split the cleanup.policy at its comma, so %s would be a topic; put the setting in quotes" $place $word) -}}
{{- else if and $setting._1 (include "ottla.check.isSecret" (dict "key" $setting._0 "value" $setting._1)) -}}
{{- fail (printf "%s would put a secret into the manifests; set it with secretConfig" $place) -}}
{{- end -}}
{{- $previous = $word -}}
{{- end -}}
{{- $secret := dir $passwordFile | trimPrefix "/etc/ottla/passwords/" -}}
{{- if and (eq $command "user add") (not (has $secret ($own.passwordSecretNames | default list))) -}}
{{- fail (printf "%s: `user add` needs --password-file /etc/ottla/passwords/SECRET/KEY, with SECRET in provisioning.passwordSecretNames" $place) -}}
{{- end -}}
{{- end -}}
{{- end -}}
