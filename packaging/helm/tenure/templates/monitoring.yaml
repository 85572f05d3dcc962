{{- $name := include "tenure.name" . }}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | fromYaml | merge (deepCopy .Values.monitoring.labels) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "tenure.memberSelector" . | nindent 6 }}
  endpoints:
    - port: metrics
      relabelings:
        - { targetLabel: job, replacement: {{ $job }} }
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | fromYaml | merge (deepCopy .Values.monitoring.labels) | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "tenure.rules.yml" | replace "job=\"tenure\"" (printf "job=%q" $job) | nindent 2 }}
{{- end }}
