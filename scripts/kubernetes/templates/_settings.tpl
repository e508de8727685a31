{{/*
The server.properties of all nodes. A change of it restarts the pods, so nothing here may depend on `replicas`: a
single node that restarted as the cluster grows would refuse writes meanwhile.
*/}}
{{- define "kraft.settings" -}}
{{- $name := include "kraft.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $host := printf "{hostname}.%s" (include "kraft.domain" .) }}
{{- $scheme := include "kraft.scheme" . }}

{{- /* The id is computed, not drawn, so it is the same after an upgrade and after a new installation on kept volumes. */}}
{{- $settings := dict
  "cluster.id" (printf "%s/%s" $namespace $name | sha256sum | trunc 21 | printf "%sA")
  "node.id" "{ordinal}"
  "process.roles" "broker,controller"
  "log.dirs" "/var/lib/kafka/data/logs"
  "listeners" "CLIENTS://:9092,CONTROLLER://:9093"
  "advertised.listeners" (printf "CLIENTS://%s:9092,CONTROLLER://%s:9093" $host $host)
  "listener.security.protocol.map" "CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT"
  "controller.listener.names" "CONTROLLER"
  "inter.broker.listener.name" "CLIENTS"
  "http.listeners" (printf "%s://:8082" $scheme)
  "advertised.http.listeners" (printf "%s://%s:8082" $scheme $host)
  "http.allowed.hosts" (printf "%s.%s,%s-nodes.%s" $name $namespace $name $namespace)
  "controller.quorum.wanted.voters" "3"
  "default.replication.factor" "-1"
  "auto.replica.moves" "balance"
  "auto.create.topics.enable" "false"
}}
{{- with .Values.storage.sharedPercent }}
  {{- $_ := set $settings "log.dir.shared.percent" (toString .) }}
{{- end }}
{{- with .Values.store.url }}
  {{- $_ := set $settings "remote.storage.url" . }}
{{- end }}
{{- if .Values.tls.secret }}
  {{- $_ := set $settings "insecure.listeners" "false" }}
  {{- $_ := set $settings "listener.security.protocol.map" "CLIENTS:SASL_SSL,CONTROLLER:SSL" }}
  {{- $_ := set $settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
  {{- $_ := set $settings "first.users.directory" "/etc/kafka/secrets/users" }}
  {{- $_ := set $settings "super.users" "User:admin" }}
  {{- range list "http" "kafka" "peer" }}
    {{- $_ := set $settings (printf "%s.ssl.certificate" .) "/etc/kafka/secrets/tls/tls.crt" }}
    {{- $_ := set $settings (printf "%s.ssl.key" .) "/etc/kafka/secrets/tls/tls.key" }}
    {{- $_ := set $settings (printf "%s.ssl.authorities" .) "/etc/kafka/secrets/tls/ca.crt" }}
  {{- end }}
{{- else if regexMatch "SASL|SSL" (print (get (.Values.settings | default dict) "listeners") (get (.Values.settings | default dict) "listener.security.protocol.map")) }}
  {{- /* Beside a secure listener, the image asks for a login over HTTP. But the Jobs have none, and `allowFrom` guards the port. */}}
  {{- if ne (print (get .Values.settings "http.anonymous")) "any" }}
    {{- fail "A listener in `settings` has SASL or TLS, but without `tls` the clients in `allowFrom` may do everything over HTTP. Set `tls`, or accept that with `http.anonymous: any` in `settings`." }}
  {{- end }}
{{- end }}

{{- /* The user's settings replace the chart's, except that they extend these lists. */}}
{{- $separators := dict "listeners" "," "advertised.listeners" "," "listener.security.protocol.map" "," "http.allowed.hosts" "," "super.users" ";" }}
{{- range $key, $value := .Values.settings }}
  {{- /* YAML's numbers are floats here, which toString would write as 1e+09. */}}
  {{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
  {{- if and (hasKey $separators $key) (hasKey $settings $key) }}
    {{- $text = print (get $settings $key) (get $separators $key) $text }}
  {{- end }}
  {{- $_ := set $settings $key $text }}
{{- end }}
{{- range $key, $text := $settings -}}
{{ $key }}={{ replace "\\" "\\\\" $text }}
{{ end }}
{{- end }}
