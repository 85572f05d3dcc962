apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  selector: {{- include "tenure.memberLabels" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.ports.client }}, targetPort: client }
    {{- if .Values.zookeeper.enabled }}
    - { name: zookeeper, port: {{ .Values.ports.zookeeper }}, targetPort: zookeeper }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}-headless
  labels: {{- include "tenure.memberLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members must be able to resolve each other's names before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "tenure.memberLabels" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.ports.client }}, targetPort: client }
    - { name: peer, port: {{ .Values.ports.peer }}, targetPort: peer }
    - { name: metrics, port: {{ .Values.ports.metrics }}, targetPort: metrics }
    {{- if .Values.zookeeper.enabled }}
    - { name: zookeeper, port: {{ .Values.ports.zookeeper }}, targetPort: zookeeper }
    {{- end }}
