{{/*
The objects of one kind in the release's namespace, as JSON with the key `items`. Takes root, version and kind.
`helm template` finds none. scripts/check-chart replaces this file to test without a cluster.
*/}}
{{- define "ottla.lookup" -}}
{{- lookup .version .kind .root.Release.Namespace "" | toJson -}}
{{- end -}}
