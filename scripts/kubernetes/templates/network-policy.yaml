{{- with .Values.allowFrom }}
# Only these clients and the release's own pods reach the nodes. Clients do not reach the quorum's port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kraft.name" $ | quote }}
  labels: {{- include "kraft.selector" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "kraft.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kraft
              app.kubernetes.io/instance: {{ include "kraft.name" $ | quote }}
    - from: {{ toJson . }}
      ports:
        - port: 9092
        - port: 8082
        {{- range regexFindAll ":[0-9]+ *(,|$)" (get ($.Values.settings | default dict) "listeners" | toString) -1 }}
        - port: {{ regexFind "[0-9]+" . }}
        {{- end }}
{{- end }}
