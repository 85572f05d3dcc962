{{- if .Values.snapshots.enabled }}
{{- $name := include "tenure.name" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-snapshots
  labels: {{- include "tenure.labels" . | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ .Values.snapshots.size }} } }
  {{- with .Values.snapshots.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
{{- range $file, $schedule := .Values.snapshots.schedules }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-{{ $file }}
  labels: {{- include "tenure.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote $schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels: {{- include "tenure.labels" $ | nindent 12 }}
        spec:
          {{- include "tenure.pod" $ | nindent 10 }}
          restartPolicy: OnFailure
          containers:
            - name: snapshot
              {{- include "tenure.container" $ | nindent 14 }}
              args: [snapshot, save, /snapshots/{{ $file }}.db]
              env:
                # The service routes only to members that are ready.
                - name: ETCDCTL_ENDPOINTS
                  value: {{ include "tenure.clientScheme" $ }}://{{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:{{ $.Values.ports.client }}
                {{- include "tenure.adminEnv" (dict "root" $ "prefix" "ETCDCTL_") | nindent 16 }}
              volumeMounts:
                - { name: snapshots, mountPath: /snapshots }
                {{- include "tenure.secrets" (dict "root" $ "kinds" (list "admin") "mounts" true) | nindent 16 }}
          volumes:
            - { name: snapshots, persistentVolumeClaim: { claimName: {{ $name }}-snapshots } }
            {{- include "tenure.secrets" (dict "root" $ "kinds" (list "admin")) | nindent 12 }}
{{- end }}
{{- end }}
