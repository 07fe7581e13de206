apiVersion: batch/v1
kind: Job
metadata:
  name: migration
  annotations:
    # Before the first installation, neither the service account nor the key exists.
    helm.sh/hook: post-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template: {{- include "shop.pod" (dict "Values" .Values "name" "migration" "mode" "once") | nindent 4 }}
