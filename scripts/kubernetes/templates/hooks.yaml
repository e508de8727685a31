{{- /*
The two steps of files/shrink.py. They run at every upgrade, because a rollback uses hooks as they were rendered for
the earlier revision, when the number of nodes to come was not known.
*/}}
{{- include "kraft.removeNulls" .Values }}
{{- range $step, $when := dict "drain" "pre" "remove" "post" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kraft.name" . }}-{{ $step }}
  annotations:
    helm.sh/hook: {{ $when }}-upgrade,{{ $when }}-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "kraft.jobMetadata" (list . $step) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "kraft.jobFields" . | nindent 6 }}
      containers:
        - name: {{ $step }}
          {{- include "kraft.container" . | nindent 10 }}
          command:
            - /opt/kraft/bin/python
            - -c
            - | {{- .Files.Get "files/shrink.py" | nindent 14 }}
          args: [{{ $step }}, {{ .Values.replicas | quote }}]
          env:
            - name: INSTALLED_REPLICAS
              valueFrom:
                configMapKeyRef: {name: {{ include "kraft.name" . | quote }}, key: replicas, optional: true}
            {{- include "kraft.jobVariables" . | nindent 12 }}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: settings, mountPath: /mnt/shared/config, readOnly: true}
            {{- include "kraft.mounts" . | nindent 12 }}
      volumes:
        - name: settings
          configMap: {name: {{ include "kraft.name" . | quote }}, optional: true}
        {{- include "kraft.volumes" . | nindent 8 }}
{{- end }}
{{- end }}
