apiVersion: v1
kind: Service
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ include "tenure.name" . }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
  {{- include "tenure.fields" (pick .Values.service "annotations") | indent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- include "tenure.fields" (pick .Values.service "ipFamilyPolicy" "ipFamilies") | indent 2 }}
  selector: {{- include "tenure.memberSelector" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.ports.client }}, targetPort: client }
    {{- if .Values.zookeeper.enabled }}
    - { name: zookeeper, port: {{ .Values.ports.zookeeper }}, targetPort: zookeeper }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ include "tenure.name" . }}-headless
  labels: {{- include "tenure.labels" . | nindent 4 }}
    app.kubernetes.io/component: member
spec:
  clusterIP: None
  {{- include "tenure.fields" (pick .Values.service "ipFamilyPolicy" "ipFamilies") | indent 2 }}
  # Members must be able to resolve each other's names before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "tenure.memberSelector" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.ports.client }}, targetPort: client }
    - { name: peer, port: {{ .Values.ports.peer }}, targetPort: peer }
    - { name: status, port: {{ .Values.ports.status }}, targetPort: status }
    - { name: metrics, port: {{ .Values.ports.metrics }}, targetPort: metrics }
    {{- if .Values.zookeeper.enabled }}
    - { name: zookeeper, port: {{ .Values.ports.zookeeper }}, targetPort: zookeeper }
    {{- end }}
