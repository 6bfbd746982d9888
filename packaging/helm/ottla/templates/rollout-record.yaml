{{- /* The values of the last successful revision. They are unknown after a bypass, and after a chart that kept no record. */}}
{{- $hashes := include "ottla.record.hashes" . | fromJson }}
{{- $base := dict }}
{{- if .Release.IsInstall }}
{{- $base = $hashes }}
{{- else if not (include "ottla.skipsRolloutCheck" .) }}
{{- $previous := include "ottla.record.previous" . | fromJson }}
{{- $base = ($previous.hasFailed | empty | ternary $previous.values $previous.base) | default dict }}
{{- end }}
# Hashes of the values, with which the next upgrade checks that it does not undo this one. No pod reads them.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (dict "root" . "name" (include "ottla.record.name" .)) | nindent 2 }}
data:
  record.json: {{ dict "revision" .Release.Revision "values" $hashes "base" $base | toJson | quote }}

{{- /* No release's own ConfigMap has a dot in its name. */}}
{{- define "ottla.record.name" -}}
{{ include "ottla.name" . }}.rollout
{{- end }}

{{- /* The running record as JSON, with `hasFailed` from Helm's own record of that revision. Empty if there is none. */}}
{{- define "ottla.record.previous" -}}
{{- $record := dict -}}
{{- if .Release.IsUpgrade -}}
{{- $running := include "ottla.lookup" (dict "root" . "version" "v1" "kind" "ConfigMap" "name" (include "ottla.record.name" .)) | fromJson -}}
{{- $record = dig "data" "record.json" "{}" $running | mustFromJson -}}
{{- end -}}
{{- if $record -}}
{{- /* ConfigMaps come first, because with HELM_DRIVER=configmap the user may not be allowed to read Secrets. */ -}}
{{- $name := printf "sh.helm.release.v1.%s.v%d" .Release.Name (int $record.revision) -}}
{{- $status := "" -}}
{{- range $kind := list "ConfigMap" "Secret" -}}
{{- if not $status -}}
{{- $status = include "ottla.lookup" (dict "root" $ "version" "v1" "kind" $kind "name" $name) | fromJson | dig "metadata" "labels" "status" "" -}}
{{- end -}}
{{- end -}}
{{- /* Helm uses a number again after a user has deleted the record of an interrupted upgrade. */ -}}
{{- $wasInterrupted := or (hasPrefix "pending" $status) (and (not $status) (eq (int $record.revision) .Release.Revision)) -}}
{{- $_ := set $record "hasFailed" (or (eq $status "failed") $wasInterrupted) -}}
{{- end -}}
{{- toJson $record -}}
{{- end }}

{{- /* A hash of each value that is set, by its path, as JSON. No upgrade can enable bootstrapping again, so that value has none. */}}
{{- define "ottla.record.hashes" -}}
{{- $hashes := dict -}}
{{- include "ottla.record.addHashes" (dict "hashes" $hashes "prefix" "" "values" (omit .Values "global" "skipRolloutCheck")) -}}
{{- omit $hashes "controllers.bootstrap" | toJson -}}
{{- end }}

{{- /* Adds the mapping `values` to `hashes`, under `prefix`. A value that is empty counts as absent, as it is in an earlier chart. */}}
{{- define "ottla.record.addHashes" -}}
{{- range $key, $value := .values -}}
{{- if kindIs "map" $value -}}
{{- include "ottla.record.addHashes" (dict "hashes" $.hashes "prefix" (print $.prefix $key ".") "values" $value) -}}
{{- else if not (has (toJson $value) (list "null" `""` "[]")) -}}
{{- $_ := set $.hashes (print $.prefix $key) (toJson $value | sha256sum | trunc 8) -}}
{{- end -}}
{{- end -}}
{{- end }}
