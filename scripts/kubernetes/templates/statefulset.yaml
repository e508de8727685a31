{{- include "kraft.removeNulls" .Values }}
{{- $scheme := include "kraft.scheme" . }}
{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/scheme" $scheme "prometheus.io/port" "8082" "prometheus.io/path" "/metrics" }}
{{- range $key, $value := .Values.podAnnotations }}
  {{- $_ := set $annotations $key $value }}
{{- end }}
{{- $_ := set $annotations "checksum/settings" (include "kraft.settings" . | sha256sum) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "kraft.name" . | quote }}
  labels: {{- include "kraft.selector" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "kraft.name" . }}-nodes
  # The first voter is not ready without the others, so they can't wait for it. Upgrades still go pod by pod.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "kraft.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kraft.selector" . | nindent 8 }}
        {{- include "kraft.texts" .Values.podLabels | indent 8 }}
      annotations: {{- include "kraft.texts" $annotations | indent 8 }}
    spec:
      {{- $defaults := printf "%s\n%s" (include "kraft.podDefaults" .) (include "kraft.spreading" .) }}
      {{- include "kraft.podFields" (list $defaults (include "kraft.nodeFields" . | fromYaml)) | nindent 6 }}
      containers:
        - name: kraft
          {{- include "kraft.container" . | nindent 10 }}
          {{- if .Values.zones }}
          command: [sh, -c, 'KAFKA_BROKER_RACK=`cat /mnt/zone/name` && export KAFKA_BROKER_RACK && exec /etc/kafka/docker/run']
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: peer, containerPort: 9093}
            - {name: {{ $scheme }}, containerPort: 8082}
          env:
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              valueFrom:
                configMapKeyRef: {name: {{ include "kraft.name" . | quote }}, key: voters}
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: KRAFT_BOOTSTRAP_SERVER
              value: {{ $scheme }}://$(POD_NAME).{{ include "kraft.domain" . }}:8082
            {{- include "kraft.login" . | indent 12 }}
          {{- with compact (list .Values.store.secret .Values.settingsSecret) }}
          envFrom:
            {{- range . }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          startupProbe:
            httpGet: {path: /healthz, port: 8082, scheme: {{ upper $scheme }}}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: 8082, scheme: {{ upper $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Upgrades and evictions wait for this probe. Its failures must outlast an election, which all nodes report.
          readinessProbe:
            httpGet: {path: /caughtupz, port: 8082, scheme: {{ upper $scheme }}}
            # The other nodes must know the pod's new address before the next pod hands over its leaderships.
            # minReadySeconds would not do: evictions ignore it, and so do parallel pods on older Kubernetes.
            initialDelaySeconds: {{ int .Values.dnsCacheSeconds }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 5
          lifecycle:
            # The Service goes on sending new connections to a deleted pod until every proxy has noticed.
            preStop:
              exec: {command: [sleep, "3"]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: settings, mountPath: /mnt/shared/config, readOnly: true}
            {{- if .Values.zones }}
            - {name: zone, mountPath: /mnt/zone, readOnly: true}
            {{- end }}
            {{- include "kraft.mounts" . | nindent 12 }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: settings
          configMap: {name: {{ include "kraft.name" . | quote }}}
        {{- if .Values.zones }}
        - {name: zone, emptyDir: {}}
        - name: zone-account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- include "kraft.volumes" . | nindent 8 }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size | quote }}}
