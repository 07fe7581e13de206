{{- if .Values.web.replicas }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: {{ .Values.web.replicas }}
  {{- with .Values.web.strategy }}
  strategy: {{ toJson . }}
  {{- end }}
  selector:
    matchLabels: {app: web}
  template: {{- include "shop.pod" (dict "Values" .Values "name" "web" "mode" "web") | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 8080}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: django}
data:
  shop.py: {{ .Files.Get "files/shop.py" | toJson }}
{{- end }}
