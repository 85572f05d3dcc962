{{- $name := include "tenure.name" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ include "tenure.serviceAccount" . }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
  {{- include "tenure.fields" (pick .Values.serviceAccount "annotations") | indent 2 }}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get] }
  # Before a bootstrap, pod 0 looks for the volumes of an earlier cluster.
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - kind: ServiceAccount
    name: {{ include "tenure.serviceAccount" . }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
