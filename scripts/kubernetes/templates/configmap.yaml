{{- include "kraft.removeNulls" .Values }}
{{- include "kraft.check" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kraft.name" . | quote }}
  labels: {{- include "kraft.selector" . | nindent 4 }}
data:
  server.properties: | {{- include "kraft.settings" . | nindent 4 }}
  # For the command `kraft` in the pods. SSL_CERT_FILE would also replace the authorities that a node trusts for S3.
  client.properties: |
    security.protocol=SSL
    ssl.ca.location=/etc/kafka/secrets/tls/ca.crt
  # A pod reads the voters at each start, but does not restart when they change.
  voters: {{ include "kraft.voters" . | quote }}
  # The next upgrade compares its values with these. One release can have several clusters, as subcharts with aliases.
  chart: {{ .Chart.Name | quote }}
  replicas: {{ .Values.replicas | quote }}
  scheme: {{ include "kraft.scheme" . }}
