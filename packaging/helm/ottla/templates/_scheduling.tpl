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
{{- if include "ottla.hasMixedRoles" $.root -}}
{{- /* A pod can have one strict constraint per topology key. The voters get it, or one zone could hold their majority. */ -}}
{{- $names := list -}}
{{- range include "ottla.voters" $.root | fromYamlArray -}}
{{- $names = append $names .pod -}}
{{- end -}}
{{- $voters := dict "matchExpressions" (list (dict "key" "statefulset.kubernetes.io/pod-name" "operator" "In" "values" $names)) -}}
{{- $spread = list (merge (dict "labelSelector" $voters) (omit $even "labelSelector")) (merge (dict "whenUnsatisfiable" "ScheduleAnyway") $even) -}}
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
