{{- define "shop.secret" -}}
{{ .Values.existingSecret | default "payments" }}
{{- end }}

{{/* A pod template. Takes Values, the workload's name, and the program's mode. */}}
{{- define "shop.pod" -}}
metadata:
  labels: {app: {{ .name }}, build: {{ quote .Values.build }}}
  {{- with (get .Values .name).podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: shop
  {{- if eq .mode "once" }}
  restartPolicy: Never
  {{- end }}
  containers:
    - name: app
      image: {{ .Values.image }}
      command: [/bin/shop, {{ .mode }}]
      env:
        - {name: API_KEY, valueFrom: {secretKeyRef: {name: {{ include "shop.secret" . }}, key: value}}}
        - {name: PROVIDER_HOST, value: {{ quote .Values.provider.host }}}
        - {name: PROVIDER_PORT, value: {{ quote .Values.provider.port }}}
        - {name: WORKLOAD, value: {{ .name }}}
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
      resources:
        requests: {cpu: 10m, memory: 8Mi}
      volumeMounts: [{name: starts, mountPath: /starts}]
      {{- if eq .mode "web" }}
      ports: [{containerPort: 8080}]
      readinessProbe:
        httpGet: {path: /healthz, port: 8080}
        # Well below `within`, so that a pod with a wrong key would get requests unless it is held.
        periodSeconds: 2
        timeoutSeconds: 5
      {{- end }}
  volumes:
    - {name: starts, hostPath: {path: {{ quote .Values.starts }}}}
{{- end }}
