{{- if .Values.report.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: {{ quote .Values.report.schedule }}
  jobTemplate:
    spec:
      backoffLimit: 0
      template: {{- include "shop.pod" (dict "Values" .Values "name" "report" "mode" "once") | nindent 8 }}
{{- end }}
