{{- if and .Values.backup.url .Values.backup.verify.schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "tenure.name" . }}-verify
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.verify.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Each attempt downloads the whole backup.
      backoffLimit: 1
      activeDeadlineSeconds: 72000
      template:
        metadata:
          labels: {{- include "tenure.labels" . | nindent 12 }}
        spec:
          {{- include "tenure.pod" . | nindent 10 }}
          {{- with .Values.backup.serviceAccount }}
          serviceAccountName: {{ . }}
          {{- end }}
          restartPolicy: Never
          containers:
            - name: verify
              {{- include "tenure.container" . | nindent 14 }}
              args:
                - backup
                - verify
                - --record
                - --work-dir=/replay
                - --backup-url={{ .Values.backup.url }}
                {{- if .Values.backup.keySecret }}
                - --backup-key-file=/etc/tenure/backup/key
                {{- end }}
              {{- with .Values.backup.envSecret }}
              envFrom:
                - secretRef: { name: {{ . }} }
              {{- end }}
              resources: {{ .Values.backup.verify.resources | default .Values.resources | toJson }}
              volumeMounts:
                - { name: replay, mountPath: /replay }
                {{- if .Values.backup.keySecret }}
                - { name: backup, mountPath: /etc/tenure/backup, readOnly: true }
                {{- end }}
          volumes:
            - { name: replay, emptyDir: {} }
            {{- with .Values.backup.keySecret }}
            - { name: backup, secret: { secretName: {{ . }} } }
            {{- end }}
{{- end }}
