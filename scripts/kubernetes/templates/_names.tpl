{{/* Every object is named after the release, and its pods are RELEASE-0, RELEASE-1 and so on. */}}

{{- define "kraft.selector" -}}
app.kubernetes.io/name: kraft
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: node
{{- end }}

{{/* The domain of the pods' names. The search path of a pod completes it, whatever the cluster's domain is. */}}
{{- define "kraft.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "kraft.scheme" -}}
{{ if .Values.tls.secret }}https{{ else }}http{{ end }}
{{- end }}

{{/*
The voters that form a new cluster, and at which a node without data looks for the running one. With more than one in
the list, a first pod that has lost its volume can't form a cluster alone.
*/}}
{{- define "kraft.voters" -}}
{{- range $id := until (min 3 .Values.replicas | int) -}}
{{ if $id }},{{ end }}{{ $id }}@{{ $.Release.Name }}-{{ $id }}.{{ include "kraft.domain" $ }}:9093
{{- end }}
{{- end }}
