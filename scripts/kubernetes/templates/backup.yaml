{{- /*
The nightly backup. `helm upgrade --reuse-values` uses the defaults of the installed chart, which may lack a key of
`backup`. So the defaults are repeated here.
*/}}
{{- include "kraft.removeNulls" .Values }}
{{- $backup := .Values.backup | default dict }}
{{- if or $backup.url $backup.claim }}
{{- $name := include "kraft.name" . }}
{{- $keep := $backup.keep | default "30d" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob may have 52 characters.
  name: {{ $name | trunc 45 }}-backup
  labels:
    app.kubernetes.io/name: kraft
    app.kubernetes.io/instance: {{ quote $name }}
    app.kubernetes.io/component: backup
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  timeZone: {{ $backup.timeZone | default "Etc/UTC" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A pod that never starts would otherwise keep all later backups from running. The next run continues the work.
      activeDeadlineSeconds: 82800  # 23 hours
      template:
        metadata: {{- include "kraft.jobMetadata" (list . "backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "kraft.jobFields" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "kraft.container" . | nindent 14 }}
              command: [/opt/kraft/bin/kraft]
              args: [backup, $(BACKUP_URL), --keep, {{ kindIs "string" $keep | ternary $keep (toJson $keep) | quote }}]
              env:
                - {name: BACKUP_URL, value: {{ $backup.url | default "/mnt/backup/kraft" | quote }}}
                {{- include "kraft.jobVariables" . | nindent 16 }}
              {{- with and $backup.url ($backup.secret | default .Values.store.secret) }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              {{- $resources := dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "memory" "1Gi") }}
              resources: {{- $backup.resources | default $resources | toYaml | nindent 16 }}
              volumeMounts:
                - {name: settings, mountPath: /mnt/shared/config, readOnly: true}
                {{- if $backup.claim }}
                - {name: backup, mountPath: /mnt/backup}
                {{- end }}
                {{- include "kraft.mounts" . | nindent 16 }}
                {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 16 }}{{ end }}
          volumes:
            - name: settings
              configMap: {name: {{ quote $name }}}
            {{- with $backup.claim }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ quote . }}}
            {{- end }}
            {{- include "kraft.volumes" . | nindent 12 }}
            {{- with .Values.extraVolumes }}{{ toYaml . | nindent 12 }}{{ end }}
{{- end }}
