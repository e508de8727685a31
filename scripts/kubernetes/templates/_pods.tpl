{{/* What the pods of the nodes and those of the Jobs have in common. */}}

{{/* The entries of a map with their values as text, because `--set` makes a boolean of false and a number of 1. */}}
{{- define "kraft.texts" -}}
{{- range $key, $value := . }}
{{ quote $key }}: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
{{- end }}
{{- end }}

{{- define "kraft.podDefaults" -}}
automountServiceAccountToken: false
# The variables of a Service named kafka would begin with KAFKA_, as settings do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.platformChoosesUid }}
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The defaults in the first argument, where each field of the second replaces the field of that name. */}}
{{- define "kraft.podFields" -}}
{{- $fields := index . 0 | fromYaml }}
{{- range $name, $value := index . 1 }}
  {{- $_ := set $fields $name $value }}
{{- end }}
{{- toYaml $fields }}
{{- end }}

{{- define "kraft.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "kraft.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.secret }}
- {name: tls, mountPath: /etc/kafka/secrets/tls, readOnly: true}
- {name: users, mountPath: /etc/kafka/secrets/users, readOnly: true}
{{- end }}
{{- end }}

{{- define "kraft.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- if .Values.tls.secret }}
- name: tls
  secret: {secretName: {{ .Values.tls.secret | quote }}, defaultMode: 288}  # 0440
- name: users
  secret:
    secretName: {{ .Values.tls.adminSecret | quote }}
    defaultMode: 288
    items: [{key: password, path: admin}]
{{- end }}
{{- end }}

{{/* With these, the command `kraft` logs in as admin. */}}
{{- define "kraft.login" -}}
{{- if .Values.tls.secret }}
- {name: KRAFT_USER, value: admin}
- {name: KRAFT_PASSWORD_FILE, value: /etc/kafka/secrets/users/admin}
- {name: KRAFT_COMMAND_CONFIG, value: /mnt/shared/config/client.properties}
{{- end }}
{{- end }}

{{/*
By default both rules are preferences. The chart then also runs on one machine, and a restarted pod, which its volume ties
to a zone, finds its machine although zones have come or gone.
*/}}
{{- define "kraft.spreading" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "kraft.selector" . | nindent 14 }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ if .Values.requireZoneSpread }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
    {{- if or .Values.zones .Values.requireZoneSpread }}
    # The machines of a lost zone are tainted. If they counted, a pod of another zone could not start again.
    nodeTaintsPolicy: Honor
    {{- end }}
    labelSelector:
      matchLabels: {{- include "kraft.selector" . | nindent 8 }}
{{- end }}

{{- define "kraft.zoneAccount" -}}
{{ (.Values.pod).serviceAccountName | default (printf "%s-zone" (include "kraft.name" .)) }}
{{- end }}

{{/* The value `pod`, with what a node's pod needs to learn its zone. The user's init containers stay. */}}
{{- define "kraft.nodeFields" -}}
{{- $fields := deepCopy (.Values.pod | default dict) }}
{{- if .Values.zones }}
  {{- $_ := set $fields "serviceAccountName" (include "kraft.zoneAccount" .) }}
  {{- $_ := set $fields "initContainers" (prepend ($fields.initContainers | default list) (include "kraft.zoneContainer" . | fromYaml)) }}
{{- end }}
{{- toYaml $fields }}
{{- end }}

{{- define "kraft.zoneContainer" -}}
name: zone
{{ include "kraft.container" . }}
command: [/opt/kraft/bin/python, -c, {{ .Files.Get "files/zone.py" | toJson }}]
args: [/mnt/account, /mnt/zone/name]
env:
  - name: NODE_NAME
    valueFrom:
      fieldRef: {fieldPath: spec.nodeName}
# The same resources as the node's container keep the pod in its class of service, and reserve nothing more.
resources: {{ toJson .Values.resources }}
volumeMounts:
  - {name: zone, mountPath: /mnt/zone}
  - {name: zone-account, mountPath: /mnt/account, readOnly: true}
{{- end }}
