{{/* The running pods that the selector of a StatefulSet matches, as JSON: by name, `isReady`, `labels` and `volumes`. Takes root and set. */}}
{{- define "ottla.podStates" -}}
{{- $states := dict -}}
{{- range $pod := (include "ottla.lookup" (dict "root" .root "version" "v1" "kind" "Pod") | fromJson).items -}}
{{- $labels := $pod.metadata.labels | default dict -}}
{{- $isOwn := true -}}
{{- range $key, $value := $.set.selector -}}
{{- $isOwn = and $isOwn (eq (get $labels $key) $value) -}}
{{- end -}}
{{- $isReady := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) -}}
{{- $isReady = true -}}
{{- end -}}
{{- end -}}
{{- $volumes := list -}}
{{- range $pod.spec.volumes -}}
{{- $volumes = append $volumes .name -}}
{{- end -}}
{{- if $isOwn -}}
{{- $_ := set $states $pod.metadata.name (dict "isReady" $isReady "labels" $labels "volumes" $volumes) -}}
{{- end -}}
{{- end -}}
{{- toJson $states -}}
{{- end -}}

{{/*
Not empty if controllers on empty volumes may create the cluster. Unless controllers.bootstrap decides, that ends for good once an
upgrade finds a ready broker. Claims prove nothing, because they exist before the cluster does. Nor does a dedicated controller, which
gets ready without a quorum, or a pod that an installation finds, which belongs to an uninstalled release.
*/}}
{{- define "ottla.bootstraps" -}}
{{- $controllers := .Values.controllers -}}
{{- $bootstraps := true -}}
{{- if kindIs "bool" $controllers.bootstrap -}}
{{- $bootstraps = $controllers.bootstrap -}}
{{- else if and (eq $controllers.quorum "dynamic") (gt (int $controllers.replicas) 1) -}}
{{- if include "ottla.hasStoppedBootstrapping" . -}}
{{- $bootstraps = false -}}
{{- else if .Release.IsUpgrade -}}
{{- $sets := include "ottla.sets" . | fromYaml -}}
{{- range include "ottla.podStates" (dict "root" . "set" $sets.brokers) | fromJson -}}
{{- $bootstraps = and $bootstraps (not .isReady) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $bootstraps }}true{{ end -}}
{{- end -}}

{{/* Not empty if the running ConfigMap names no initial controllers. */}}
{{- define "ottla.hasStoppedBootstrapping" -}}
{{- $running := include "ottla.lookup" (dict "root" . "version" "v1" "kind" "ConfigMap" "name" (include "ottla.name" .)) | fromJson -}}
{{- if eq (dig "data" "initial-controllers" "absent" $running) "" }}true{{ end -}}
{{- end -}}
