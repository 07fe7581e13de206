{{- if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata: {name: payments}
data:
  value: {{ required "set apiKey or existingSecret" .Values.apiKey | b64enc }}
{{- end }}
