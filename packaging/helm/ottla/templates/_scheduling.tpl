{{/* Where a StatefulSet's pods run. Takes root, role and set. */}}
{{- define "ottla.scheduling" -}}
{{- $values := .root.Values -}}
{{- $own := get $values .role -}}
{{- $zoneLabel := "topology.kubernetes.io/zone" -}}
{{- $pods := dict "matchLabels" .set.selector -}}
{{- $affinity := deepCopy $own.affinity -}}
{{- if not (hasKey $affinity "podAntiAffinity") -}}
{{- $term := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods) -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- end -}}
{{- $spread := list -}}
{{- with $values.racks.zones -}}
{{- /* A machine must match one term and all of its expressions, so each of the user's terms gets the zones. */ -}}
{{- $inZones := dict "key" $zoneLabel "operator" "In" "values" . -}}
{{- $nodes := $affinity.nodeAffinity | default dict -}}
{{- $terms := dig "requiredDuringSchedulingIgnoredDuringExecution" "nodeSelectorTerms" (list dict) $nodes -}}
{{- range $terms -}}
{{- $_ := set . "matchExpressions" (append (.matchExpressions | default list) $inZones) -}}
{{- end -}}
{{- $_ := set $nodes "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
{{- $_ := set $affinity "nodeAffinity" $nodes -}}
{{- $even := dict "maxSkew" 1 "topologyKey" $zoneLabel "whenUnsatisfiable" "DoNotSchedule" "labelSelector" $pods -}}
{{- $spread = list $even -}}
{{- if $.set.isBroker -}}
{{- /*
Only the voters, or else the first three brokers, spread strictly. While one zone is down, a strict constraint on all brokers
would keep a restarted broker of another zone pending.
*/ -}}
{{- $names := list -}}
{{- range until (ternary (min 3 (len .)) $values.controllers.replicas $values.controllers.dedicated | int) -}}
{{- $names = append $names (printf "%s-%d" $.set.name .) -}}
{{- end -}}
{{- $first := dict "matchExpressions" (list (dict "key" "statefulset.kubernetes.io/pod-name" "operator" "In" "values" $names)) -}}
{{- $spread = list (merge (dict "labelSelector" $first) (omit $even "labelSelector")) (merge (dict "whenUnsatisfiable" "ScheduleAnyway") $even) -}}
{{- end -}}
{{- end -}}
{{- $fields := dict "affinity" $affinity -}}
{{- range $key, $value := set (pick $own "nodeSelector" "tolerations" "priorityClassName") "topologySpreadConstraints" (concat $spread $own.topologySpreadConstraints) -}}
{{- if $value -}}
{{- $_ := set $fields $key $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $fields -}}
{{- end -}}
