{{- define "shop.secret" -}}
{{ .Values.existingSecret | default "payments" }}
{{- end }}

{{- define "shop.variables" -}}
- {name: API_KEY, valueFrom: {secretKeyRef: {name: {{ include "shop.secret" . }}, key: {{ .Values.field }} }}}
{{- with .Values.secondSecret }}
- {name: API_KEY_END, valueFrom: {secretKeyRef: {name: {{ . }}, key: value}}}
{{- end }}
- {name: PROVIDER_HOST, value: {{ quote .Values.provider.host }}}
- {name: PROVIDER_PORT, value: {{ quote .Values.provider.port }}}
- {name: WARM_UP_SECONDS, value: {{ get .Values .name | dig "warmUpSeconds" 0 | quote }}}
- {name: WORKLOAD, value: {{ .name }}}
- {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
- {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
{{- end }}

{{/* A pod template. Takes Values, the workload's name, its mode (an argument of shop.c), and optionally its account. */}}
{{- define "shop.pod" -}}
{{- $own := get .Values .name -}}
metadata:
  labels: {app: {{ .name }}, build: {{ quote .Values.build }}}
  {{- with $own.annotations | default .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ .account | default "shop" }}
  {{- if eq .mode "once" }}
  restartPolicy: Never
  {{- end }}
  {{- if $own.checksKey }}
  initContainers:
    - name: check-key
      image: {{ .Values.image }}
      command: [/bin/shop, check]
      env: {{- include "shop.variables" . | nindent 8 }}
  {{- end }}
  containers:
    - name: app
      env: {{- include "shop.variables" . | nindent 8 }}
      resources:
        # The CPU request is also a weight. With less, a busy host starves the web server until its probe fails.
        requests: {cpu: {{ eq .mode "web" | ternary "100m" "10m" }}, memory: 8Mi}
      {{- if $own.image }}
      image: {{ $own.image }}
      # The shell reports the key, so that the server needs no code for that.
      command: [/bin/sh, -c, 'echo "$POD_UID $WORKLOAD $API_KEY" >> "/starts/$NAMESPACE/log" && exec "$@"', sh]
      args: {{ toJson $own.command }}
      {{- else }}
      image: {{ .Values.image }}
      command: [/bin/shop, {{ .mode }}]
      {{- end }}
      {{- if eq .mode "web" }}
      {{- if $own.declaresPort }}
      ports: [{containerPort: 8080}]
      {{- end }}
      readinessProbe:
        httpGet: {path: /healthz, port: 8080, httpHeaders: {{ toJson $own.probeHeaders }}}
        # Well below `within`, so that a pod with a wrong key would get requests unless it is held.
        periodSeconds: 2
        timeoutSeconds: 5
      lifecycle:
        preStop:
          sleep: {seconds: 5}  # keep serving until the Service has stopped sending requests
      {{- end }}
      volumeMounts:
        - {name: starts, mountPath: /starts}
        {{- if $own.image }}
        - {name: django, mountPath: /django}
        {{- end }}
  volumes:
    - {name: starts, hostPath: {path: {{ quote .Values.starts }}}}
    {{- if $own.image }}
    - {name: django, configMap: {name: django}}
    {{- end }}
{{- end }}
