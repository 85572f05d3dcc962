{{- if and .Values.backup.url .Values.backup.verify.schedule }}
{{- $secrets := include "tenure.backupSecrets" . | fromJson }}
apiVersion: batch/v1
kind: CronJob
metadata:
  namespace: {{ quote $.Release.Namespace }}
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
        metadata: {{- include "tenure.podMetadata" (dict "root" . "component" "verify") | nindent 10 }}
        spec:
          {{- include "tenure.pod" . | nindent 10 }}
          serviceAccountName: {{ include "tenure.serviceAccount" . }}
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: verify
              {{- include "tenure.container" . | nindent 14 }}
              args: [backup, verify, --record]
              {{- include "tenure.environment" . | nindent 14 }}
              resources: {{ .Values.backup.verify.resources | default .Values.resources | toJson }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                {{- include "tenure.secretMounts" $secrets | indent 16 }}
                {{- include "tenure.items" .Values.extraVolumeMounts | indent 16 }}
          volumes:
            - { name: tmp, emptyDir: {} }
            {{- include "tenure.secretVolumes" (dict "root" . "secrets" $secrets) | indent 12 }}
            {{- include "tenure.items" .Values.extraVolumes | indent 12 }}
{{- end }}
