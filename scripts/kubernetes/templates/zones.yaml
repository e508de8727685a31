{{- /* The right of files/zone.py. Nodes belong to no namespace, so it takes a ClusterRole. */}}
{{- if .Values.zones }}
{{- $role := printf "kraft-zone:%s:%s" .Release.Namespace (include "kraft.name" .) }}
{{- if not (.Values.pod).serviceAccountName }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "kraft.zoneAccount" . | quote }}
automountServiceAccountToken: false
---
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $role }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "kraft.zoneAccount" . | quote }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
