{{- if .Values.ledger.replicas }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger}
spec:
  replicas: {{ .Values.ledger.replicas }}
  selector:
    matchLabels: {app: ledger}
  template: {{- include "shop.pod" (dict "Values" .Values "name" "ledger" "mode" "ledger") | nindent 4 }}
{{- end }}
