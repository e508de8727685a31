{{/*
Removes each key whose value is null from a map and from the maps in it. Helm does that itself only for the keys that the
defaults or the installed release have, so it passes the null on when an upgrade is repeated. Each template that reads a
map of the values calls this first.
*/}}
{{- define "kraft.removeNulls" -}}
{{- $map := . }}
{{- range $key, $value := $map }}
  {{- if kindIs "invalid" $value }}
    {{- $_ := unset $map $key }}
  {{- else if kindIs "map" $value }}
    {{- include "kraft.removeNulls" $value }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses what the schema can't express, or can't explain. */}}
{{- define "kraft.check" -}}
{{- if not .Values.image }}
  {{- fail "image is not set: build scripts/container/Dockerfile, push the image to your registry, and add --set image=NAME:TAG" }}
{{- end }}
{{- $name := include "kraft.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,45}[a-z0-9])?$" $name) }}
  {{- fail (printf "the name %s becomes part of host names: choose a release name or a fullnameOverride that begins with a letter, and has up to 47 small letters, digits and hyphens" $name) }}
{{- end }}
{{- with include "kraft.installedName" . }}
  {{- if ne . $name }}
    {{- fail (printf "an upgrade can't rename the cluster from %s to %s, because the new pods would get empty volumes: set fullnameOverride=%s" . $name .) }}
  {{- end }}
{{- end }}
{{- include "kraft.checkStorage" . }}
{{- include "kraft.checkBackup" . }}
{{- if eq (int .Values.replicas) 2 }}
  {{- fail "replicas=2: two nodes have one voter, so they outlast no more failures than one node; use 1, or 3 and more" }}
{{- end }}
{{- if ne (empty .Values.tls.secret) (empty .Values.tls.adminSecret) }}
  {{- fail "tls.secret and tls.adminSecret belong together: with TLS every client logs in, so the cluster needs a first user" }}
{{- end }}
{{- if not (or .Values.tls.secret .Values.allowFrom) }}
  {{- fail `without logins, every pod that reaches the cluster could read and delete all records: set tls.secret and tls.adminSecret, or say who may connect, such as the pods of this namespace with --set-json 'allowFrom=[{"podSelector":{}}]'` }}
{{- end }}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
{{- if and $installed $installed.scheme (ne $installed.scheme (include "kraft.scheme" .)) }}
  {{- fail "an upgrade can't turn TLS on or off, because restarted nodes would not reach the others: keep the values of tls, or install a second release and restore a backup there" }}
{{- end }}
{{- range $key, $_ := .Values.podLabels }}
  {{- if hasKey (include "kraft.selector" $ | fromYaml) $key }}
    {{- fail (printf "podLabels: the chart sets %s itself, and finds its pods by that label: remove it" $key) }}
  {{- end }}
{{- end }}
{{- if and .Values.zones (hasKey (.Values.settings | default dict) "broker.rack") }}
  {{- fail "zones gives each node its zone as broker.rack: remove broker.rack from settings" }}
{{- end }}
{{- if and .Values.zones (.Values.pod).automountServiceAccountToken }}
  {{- fail "with zones, the pods' account may get nodes, and Kraft's container must not have its token: remove pod.automountServiceAccountToken" }}
{{- end }}
{{- range .Values.extraVolumes }}
  {{- if or (has .name (list "data" "settings" "tmp" "tls" "users" "backup")) (and $.Values.zones (has .name (list "zone" "zone-account"))) }}
    {{- fail (printf "extraVolumes: the chart has a volume named %s itself: choose another name" .name) }}
  {{- end }}
{{- end }}
{{- if contains "@" .Values.store.url }}
  {{- fail "store.url must have no keys, because it is stored in a ConfigMap: put them into the Secret of store.secret" }}
{{- end }}
{{- range $key, $value := .Values.settings }}
  {{- $isSecret := regexMatch "\\.(password|secret|jaas\\.config|keystore\\.key|secret\\.key|master\\.key)$" $key }}
  {{- if or $isSecret (regexMatch "://[^/]*@" (toString $value)) }}
    {{- fail (printf "settings: %s has a secret, and settings are stored in a ConfigMap: put it into the Secret of settingsSecret, as KAFKA_%s" $key ($key | upper | replace "." "_")) }}
  {{- end }}
  {{- /* Helm reads numbers as floats, also those that it reuses, and a float rounds what has more than 15 digits. */}}
  {{- if and (not (kindIs "string" $value)) (regexMatch "^-?[0-9]{16}|e\\+" (toJson $value)) }}
    {{- fail (printf "settings: Helm would round the large number of %s: put it in quotes, or use --set-string" $key) }}
  {{- end }}
  {{- if regexMatch "^((node|broker)\\.id|log\\.dirs?|node\\.directory|metadata\\.log\\.dir|process\\.roles|controller\\.quorum\\.voters|controller\\.listener\\.names|(advertised\\.)?(http|peer)\\.listeners)$" $key }}
    {{- fail (printf "settings: the chart sets %s itself, and its pods and Services depend on that: remove it" $key) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Kubernetes refuses to change the claims of a StatefulSet. But Helm would learn that only after it has run the hooks and
changed the ConfigMap, and the next pod that starts would read the settings of an upgrade that has failed.
*/}}
{{- define "kraft.checkStorage" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kraft.name" .) }}
{{- range dig "spec" "volumeClaimTemplates" list $installed }}
  {{- $size := .spec.resources.requests.storage }}
  {{- $class := .spec.storageClassName | default "" }}
  {{- $wanted := $.Values.storage }}
  {{- if ne (include "kraft.bytes" $size) (include "kraft.bytes" $wanted.size) }}
    {{- fail (printf "storage.size is %s, and an upgrade alone can't change it to %s. Nothing was changed. Keep storage.size=%s, or follow \"Enlarge the volumes\" in docs/operate/kubernetes.md" $size $wanted.size $size) }}
  {{- end }}
  {{- if ne $class ($wanted.className | default "") }}
    {{- fail (printf "storage.className is %q, and an upgrade alone can't change it to %q. Nothing was changed. Keep the class, or follow \"Move to other volumes\" in docs/operate/kubernetes.md" $class ($wanted.className | default "")) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The bytes of a quantity. The API server stores a quantity in its own spelling, such as 1536Mi for 1.5Gi. */}}
{{- define "kraft.bytes" -}}
{{- $number := regexFind "^[0-9.]+" . }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf $number (get $units (trimPrefix $number .)) | printf "%.0f" }}
{{- end }}

{{- define "kraft.checkBackup" -}}
{{- with .Values.backup }}
  {{- if and .url .claim }}
    {{- fail "backup.url and backup.claim each name a place for the backup: set only one of them" }}
  {{- end }}
  {{- if contains "@" (.url | default "") }}
    {{- fail "backup.url must have no keys, because it is stored in a CronJob: put them into the Secret of backup.secret" }}
  {{- end }}
  {{- if and .url (eq .url $.Values.store.url) }}
    {{- fail "backup.url is the same as store.url, but a backup needs a place of its own: choose another prefix or bucket" }}
  {{- end }}
{{- end }}
{{- end }}
