{{/*
The name of the cluster. Every object is named after it, its pods are NAME-0, NAME-1 and so on, and its id is computed
from it. It is the release's name. A subchart adds its own name, because its parent's objects often have the release's
name too. A cluster that is installed already keeps the name that it has.
*/}}
{{- define "kraft.name" -}}
{{- $own := .Chart.IsRoot | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) }}
{{- .Values.fullnameOverride | default (include "kraft.installedName" .) | default $own }}
{{- end }}

{{/*
The name under which this release has installed this chart. It is empty at an installation, and where Helm does not ask
the API server, as in `helm template`. The answer is kept in the chart's context, because every name depends on it.
*/}}
{{- define "kraft.installedName" -}}
{{- if not (hasKey . "kraftInstalledName") }}
  {{- $_ := set . "kraftInstalledName" "" }}
  {{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
    {{- $isOfKraft := and (eq "kraft" (dig "metadata" "labels" "app.kubernetes.io/name" "" .)) (dig "data" "voters" "" .) }}
    {{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" . }}
    {{- /* A stored ConfigMap may lack the key `chart`. It is then of a release that has the chart only once. */}}
    {{- $chart := dig "data" "chart" $.Chart.Name . }}
    {{- if and $isOfKraft (eq $release $.Release.Name) (eq $chart $.Chart.Name) }}
      {{- $_ := set $ "kraftInstalledName" .metadata.name }}
    {{- end }}
  {{- end }}
{{- end }}
{{- .kraftInstalledName }}
{{- end }}

{{- define "kraft.selector" -}}
app.kubernetes.io/name: kraft
app.kubernetes.io/instance: {{ include "kraft.name" . | quote }}
app.kubernetes.io/component: node
{{- end }}

{{/* The domain of the pods' names. The search path of a pod completes it, whatever the cluster's domain is. */}}
{{- define "kraft.domain" -}}
{{ include "kraft.name" . }}-nodes.{{ .Release.Namespace }}.svc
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
{{ if $id }},{{ end }}{{ $id }}@{{ include "kraft.name" $ }}-{{ $id }}.{{ include "kraft.domain" $ }}:9093
{{- end }}
{{- end }}
