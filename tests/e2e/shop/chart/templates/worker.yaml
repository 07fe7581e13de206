apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: {{ .Values.worker.replicas }}
  selector:
    matchLabels: {app: worker}
  template: {{- include "shop.pod" (dict "Values" .Values "name" "worker" "mode" "worker") | nindent 4 }}
