{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ include "tenure.name" . }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tenure.memberSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Members may use all ports, so that an upgrade that changes one does not cut off the old pods.
    - from:
        - podSelector:
            matchLabels: {{- include "tenure.memberSelector" . | nindent 14 }}
    - ports:
        - port: {{ .Values.ports.client }}
        {{- if .Values.zookeeper.enabled }}
        - port: {{ .Values.ports.zookeeper }}
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        # The snapshot jobs.
        - podSelector:
            matchLabels: {{- include "tenure.selector" $ | nindent 14 }}
        {{- include "tenure.items" . | indent 8 }}
      {{- end }}
    - ports:
        - port: {{ .Values.ports.metrics }}
      {{- include "tenure.fields" (dict "from" .Values.networkPolicy.metricsFrom) | indent 6 }}
{{- end }}
