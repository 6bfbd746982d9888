{{/*
The objects of one kind in the release's namespace, as JSON with the key `items`. Takes root, version and kind. With a name too, it
is that object, or an empty one. `helm template` finds none. scripts/check-chart replaces this file to test without a cluster.
*/}}
{{- define "ottla.lookup" -}}
{{- lookup .version .kind .root.Release.Namespace (.name | default "") | toJson -}}
{{- end -}}
