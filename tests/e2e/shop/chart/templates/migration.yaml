{{- if .Values.migration.enabled }}
{{- $account := "shop" }}
{{- if .Values.migration.preInstall }}
{{- $account = "migration" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: migration
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: migration
  annotations:
    helm.sh/hook: {{ ternary "pre-install" "post-install" .Values.migration.preInstall }},pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template: {{- include "shop.pod" (dict "Values" .Values "name" "migration" "mode" "once" "account" $account) | nindent 4 }}
{{- end }}
