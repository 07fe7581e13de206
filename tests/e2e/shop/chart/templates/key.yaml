{{- if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata: {name: payments}
data:
  value: {{ required "set apiKey or existingSecret" .Values.apiKey | b64enc }}
{{- end }}
{{- with .Values.safeSecret }}
---
apiVersion: raftsafe.io/v1alpha1
kind: SafeSecret
metadata: {name: {{ include "shop.secret" $ }}}
spec: {{- toYaml . | nindent 2 }}
{{- end }}
