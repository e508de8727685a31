{{/* Refuses what the schema can't express, or can't explain. */}}
{{- define "kraft.check" -}}
{{- if not .Values.image }}
  {{- fail "image is not set: build scripts/container/Dockerfile, push the image to your registry, and add --set image=NAME:TAG" }}
{{- end }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,45}[a-z0-9])?$" .Release.Name) }}
  {{- fail "the release's name becomes part of host names: begin it with a letter, and use up to 47 letters, digits and hyphens" }}
{{- end }}
{{- if eq (int .Values.replicas) 2 }}
  {{- fail "replicas=2: two nodes have one voter, so they outlast no more failures than one node; use 1, or 3 and more" }}
{{- end }}
{{- if ne (empty .Values.tls.secret) (empty .Values.tls.adminSecret) }}
  {{- fail "tls.secret and tls.adminSecret belong together: with TLS every client logs in, so the cluster needs a first user" }}
{{- end }}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data }}
{{- if and $installed $installed.scheme (ne $installed.scheme (include "kraft.scheme" .)) }}
  {{- fail "an upgrade can't turn TLS on or off, because restarted nodes would not reach the others: keep the values of tls, or install a second release and restore a backup there" }}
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
