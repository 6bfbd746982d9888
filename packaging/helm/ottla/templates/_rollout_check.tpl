{{/*
Rejects an upgrade that would stop a second node, or undo a failed upgrade. One error names all problems, because the bypass covers
them all. `helm template` finds no objects, and a rollback renders nothing, so neither is checked.
*/}}
{{- define "ottla.check.rollout" -}}
{{- if not (include "ottla.skipsRolloutCheck" .) -}}
{{- $problems := list -}}
{{- range $role, $set := include "ottla.sets" . | fromYaml -}}
{{- $problems = append $problems (include "ottla.rollout.secondNode" (dict "root" $ "role" $role "set" $set)) -}}
{{- end -}}
{{- with append $problems (include "ottla.rollout.undoing" .) | compact -}}
{{- fail (printf "%s. To proceed anyway, add --set skipRolloutCheck=%d, which applies to this revision only" (join ". Also, " .) $.Release.Revision) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The bypass names one revision, because --reuse-values and values files would keep a boolean forever. */}}
{{- define "ottla.skipsRolloutCheck" -}}
{{- if eq (int .Values.skipRolloutCheck) .Release.Revision }}true{{ end -}}
{{- end -}}

{{/*
The problem, if a ready pod of one StatefulSet would restart while another is down. Takes root, role and set.

Kubernetes updates from the highest ordinal, and waits for each pod before it stops a lower one. So only a pod below a ready one is a
problem, and an upgrade can repair an update that has stalled at its first pod.
*/}}
{{- define "ottla.rollout.secondNode" -}}
{{- $set := .set -}}
{{- $running := include "ottla.lookup" (dict "root" .root "version" "apps/v1" "kind" "StatefulSet" "name" $set.name) | fromJson -}}
{{- $revision := include "ottla.revision" . -}}
{{- $label := dig "spec" "template" "metadata" "labels" "ottla/revision" "" $running -}}
{{- $annotation := dig "metadata" "annotations" "ottla/unlabelled-revision" "" $running -}}
{{- $keepsTemplate := ternary (eq $label $revision) (eq $annotation $revision) (not (empty (include "ottla.hasRevisionLabel" .root))) -}}
{{- $rolls := eq (dig "spec" "updateStrategy" "type" "RollingUpdate" $running) "RollingUpdate" -}}
{{- if and (or $running .root.Release.IsUpgrade) $rolls (not $keepsTemplate) -}}
{{- $pods := include "ottla.podStates" . | fromJson -}}
{{- $count := min $set.replicas (dig "spec" "replicas" $set.replicas $running) | int -}}
{{- $partition := dig "spec" "updateStrategy" "rollingUpdate" "partition" 0 $running | int -}}
{{- /* An unfinished update can stop its next pod before Helm has applied this one. */ -}}
{{- $target := dig "status" "updateRevision" "" $running -}}
{{- $next := "" -}}
{{- range untilStep $partition $count 1 -}}
{{- $name := printf "%s-%d" $set.name (add $set.firstId .) -}}
{{- if and $target (ne (dig $name "labels" "controller-revision-hash" $target $pods) $target) -}}
{{- $next = $name -}}
{{- end -}}
{{- end -}}
{{- $lastVolume := include "ottla.volumes" . | fromYamlArray | last -}}
{{- $obstacle := "" -}}
{{- $problem := "" -}}
{{- range until $count -}}
{{- $name := printf "%s-%d" $set.name (add $set.firstId .) -}}
{{- $pod := get $pods $name | default dict -}}
{{- $restarts := and $pod.isReady (ge . $partition) -}}
{{- if and $restarts (not $running) -}}
{{- /* After `kubectl delete --cascade=orphan`, the new StatefulSet restarts neither a current pod nor one that lacks a new volume. */ -}}
{{- $restarts = and (ne (get $pod.labels "ottla/revision") $revision) (has $lastVolume $pod.volumes) -}}
{{- end -}}
{{- if and $restarts $obstacle -}}
{{- $problem = printf "the upgrade would restart the ready pod %s while %s" $name $obstacle -}}
{{- end -}}
{{- if not $pod.isReady -}}
{{- $obstacle = printf "%s is down" $name -}}
{{- else if and (eq $name $next) (not $obstacle) -}}
{{- $obstacle = printf "an unfinished update restarts %s" $name -}}
{{- end -}}
{{- end -}}
{{- with $problem -}}
{{ . }}; wait for `kubectl -n {{ $.root.Release.Namespace }} rollout status statefulset/{{ $set.name }}`, repair that pod, or follow "A stalled update" in the Kubernetes guide
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The problem, if a value of a failed upgrade would return to what it was before. Helm applies the objects of an upgrade whose hook or
wait then fails, but --reuse-values starts from the last successful one.
*/}}
{{- define "ottla.rollout.undoing" -}}
{{- $previous := include "ottla.record.previous" . | fromJson -}}
{{- if $previous.hasFailed -}}
{{- $hashes := include "ottla.record.hashes" . | fromJson -}}
{{- $undone := list -}}
{{- range $path := keys $hashes $previous.values | uniq | sortAlpha -}}
{{- $hash := get $hashes $path -}}
{{- /* Without the earlier values, any change may be a return, except the correction of a failed hook and a newer chart's default. */ -}}
{{- $mayBeNewDefault := not (or (hasKey $previous.values $path) (regexMatch `^(config|secretConfig|[a-z]+\.config)\.` $path)) -}}
{{- $isEarlier := not (or (hasPrefix "provisioning." $path) $mayBeNewDefault) -}}
{{- if $previous.base -}}
{{- $isEarlier = eq $hash (get $previous.base $path) -}}
{{- end -}}
{{- if and $isEarlier (ne $hash (get $previous.values $path)) -}}
{{- $undone = append $undone $path -}}
{{- end -}}
{{- end -}}
{{- with $undone -}}
{{- $save := printf "helm -n %s get values %s --revision %d -o yaml > failed.yaml" $.Release.Namespace $.Release.Name (int $previous.revision) -}}
revision {{ int $previous.revision }} failed after Helm had begun to apply it, and the upgrade {{ ternary "may" "would" (empty $previous.base) }} undo its values of {{ join ", " . }}; to keep them, run `{{ $save }}`, and upgrade with `-f failed.yaml` instead of --reuse-values
{{- end -}}
{{- end -}}
{{- end -}}
