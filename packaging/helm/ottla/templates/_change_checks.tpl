{{/*
Compares the values with the running cluster, which `helm template` cannot see. The API server then still rejects a change of the
annotations on the volume claim templates, which are immutable.
*/}}
{{- define "ottla.check.running" -}}
{{- $name := include "ottla.name" . -}}
{{- $isInstalled := false -}}
{{- $drained := list -}}
{{- range .Values.brokers.drained -}}
{{- $drained = append $drained (int .) -}}
{{- end -}}
{{- range (include "ottla.lookup" (dict "root" . "version" "apps/v1" "kind" "StatefulSet") | fromJson).items -}}
{{- $isOwn := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
{{- $isOfChart := hasPrefix "ottla-" (dig "metadata" "labels" "helm.sh/chart" "" .) -}}
{{- if eq .metadata.name $name -}}
{{- $isInstalled = true -}}
{{- include "ottla.check.statefulSet" (dict "root" $ "running" . "drained" $drained) -}}
{{- else if and $isOwn $isOfChart (ne .metadata.name (print $name "-controller")) -}}
{{- fail (printf "the name %s would replace the StatefulSet %s with an empty cluster; restore fullnameOverride" $name .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- $claims := dict -}}
{{- range (include "ottla.lookup" (dict "root" . "version" "v1" "kind" "PersistentVolumeClaim") | fromJson).items -}}
{{- if regexMatch (printf "^data-%s-(controller-)?[0-9]+$" $name) .metadata.name -}}
{{- $_ := set $claims .metadata.name (dig "metadata" "annotations" "ottla/identity" "" .) -}}
{{- end -}}
{{- if regexMatch (printf "^data-([0-9]+-)?%s-[0-9]+$" $name) .metadata.name -}}
{{- include "ottla.check.claim" (dict "root" $ "claim" . "drained" $drained) -}}
{{- end -}}
{{- end -}}
{{- if and $claims (not $isInstalled) (eq .Values.controllers.quorum "dynamic") -}}
{{- include "ottla.check.reinstallation" (dict "root" . "claims" $claims) -}}
{{- end -}}
{{- if and .Values.controllers.bootstrap (eq .Values.controllers.quorum "dynamic") (include "ottla.hasStoppedBootstrapping" .) -}}
{{- fail "controllers.bootstrap=true would let empty controllers create the cluster again; set it to false or, if the cluster never started, uninstall the release and install it again" -}}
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
{{- $hadNodeUser := false -}}
{{- range (first $spec.template.spec.containers).env -}}
{{- $hadNodeUser = or $hadNodeUser (eq .name "KAFKA_LISTENER_NAME_CONTROLLER_PLAIN_SASL_JAAS_CONFIG") -}}
{{- end -}}
{{- if eq $hadNodeUser (empty .root.Values.sasl.nodePasswordKey) -}}
{{- fail "nodes with and without sasl.nodePasswordKey reject each other, so a rolling update would stall; restore the value, or uninstall the release, which keeps the volumes, and install it again" -}}
{{- end -}}
{{- /* The claims of a static quorum have no identity to compare. */ -}}
{{- range ternary list (first $spec.template.spec.containers).env (ne $before "") -}}
{{- $value := toString .value -}}
{{- if and (eq .name "CLUSTER_ID") (ne $value (include "ottla.clusterId" $.root)) -}}
{{- fail (printf "the StatefulSet %s runs another cluster; keep clusterId=%s" $name $value) -}}
{{- else if and (eq .name "KAFKA_CONTROLLER_QUORUM_VOTERS") (ne (splitList "," $value | len) (int $.root.Values.controllers.replicas)) -}}
{{- fail (printf "the voters of the StatefulSet %s cannot change; keep controllers.replicas=%d" $name (splitList "," $value | len)) -}}
{{- end -}}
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

{{/* Keeps a new dynamic quorum away from an earlier cluster's volumes. Takes root, and `claims` with the identity of each claim. */}}
{{- define "ottla.check.reinstallation" -}}
{{- $controllers := .root.Values.controllers -}}
{{- range $claim, $identity := .claims -}}
{{- if not $identity -}}
{{- fail (printf "the claim %s may belong to a static quorum; keep controllers.quorum=static or, if you created the claim for this cluster, annotate it with ottla/identity=%q" $claim (include "ottla.identity" $.root)) -}}
{{- end -}}
{{- end -}}
{{- $bootstraps := include "ottla.bootstraps" .root -}}
{{- range include "ottla.voters" .root | fromYamlArray -}}
{{- if and $bootstraps (not (hasKey $.claims (print "data-" .pod))) -}}
{{- $remedy := ternary "restore that claim" "set controllers.bootstrap=false" (eq (int $controllers.replicas) 1) -}}
{{- fail (printf "the claim data-%s is missing, so its controller could create an empty cluster beside the data on the other claims; %s or, for a new cluster, delete the others" .pod $remedy) -}}
{{- end -}}
{{- end -}}
{{- end -}}
