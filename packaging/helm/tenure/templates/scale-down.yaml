# Removes members from the cluster before their pods are deleted, so that the quorum shrinks with
# them. This job itself needs a quorum: use `--no-hooks` to upgrade a cluster that has none.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tenure.name" . }}-scale-down
  labels: {{- include "tenure.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "tenure.labels" . | nindent 8 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: retain
          {{- include "tenure.container" . | nindent 10 }}
          args:
            - member
            - retain
            - {{ include "tenure.list" (dict "root" . "format" (include "tenure.peerUrl" .)) }}
          env:
            - { name: ETCDCTL_ENDPOINTS, value: {{ include "tenure.endpoints" . | quote }} }
            {{- include "tenure.adminEnv" (dict "root" . "prefix" "ETCDCTL_") | nindent 12 }}
          volumeMounts:
            {{- include "tenure.secrets" (dict "root" . "kinds" (list "admin") "mounts" true) | nindent 12 }}
      volumes:
        {{- include "tenure.secrets" (dict "root" . "kinds" (list "admin")) | nindent 8 }}
