{{- define "shop.secret" -}}
{{ .Values.existingSecret | default "payments" }}
{{- end }}

{{/* A pod template. Takes Values, the workload's name, its mode (web, or an argument of jobs.c), and optionally its account. */}}
{{- define "shop.pod" -}}
{{- $annotations := deepCopy .Values.podAnnotations }}
{{- if and (eq .mode "web") .Values.web.checkWithoutHold }}
{{- $_ := set $annotations "raftsafe.io/verify" .Values.web.checkWithoutHold }}
{{- end -}}
metadata:
  labels: {app: {{ .name }}, build: {{ quote .Values.build }}}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ .account | default "shop" }}
  {{- if eq .mode "once" }}
  restartPolicy: Never
  {{- end }}
  containers:
    - name: app
      env:
        - {name: API_KEY, valueFrom: {secretKeyRef: {name: {{ include "shop.secret" . }}, key: {{ .Values.field }} }}}
        - {name: PROVIDER_HOST, value: {{ quote .Values.provider.host }}}
        - {name: PROVIDER_PORT, value: {{ quote .Values.provider.port }}}
        - {name: WARM_UP_SECONDS, value: {{ quote .Values.web.warmUpSeconds }}}
        - {name: WORKLOAD, value: {{ .name }}}
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
      resources:
        # The CPU request is also a weight. With less, a busy host starves the web server until its probe fails.
        requests: {cpu: {{ eq .mode "web" | ternary "100m" "10m" }}, memory: 8Mi}
      {{- if eq .mode "web" }}
      image: {{ .Values.web.image }}
      # The shell reports the key, so that the server needs no code for that.
      command: [/bin/sh, -c, 'echo "$POD_UID $WORKLOAD $API_KEY" >> "/starts/$NAMESPACE/log" && exec "$@"', sh]
      args: {{ toJson .Values.web.command }}
      ports: [{containerPort: 8080}]
      readinessProbe:
        httpGet: {path: /healthz, port: 8080, httpHeaders: {{ toJson .Values.web.probeHeaders }}}
        # Well below `within`, so that a pod with a wrong key would get requests unless it is held.
        periodSeconds: 2
        timeoutSeconds: 5
      lifecycle:
        preStop:
          sleep: {seconds: 5}  # keep serving until the Service has stopped sending requests
      {{- else }}
      image: {{ .Values.image }}
      command: [/bin/shop, {{ .mode }}]
      {{- end }}
      volumeMounts:
        - {name: starts, mountPath: /starts}
        {{- if eq .mode "web" }}
        - {name: django, mountPath: /django}
        {{- end }}
  volumes:
    - {name: starts, hostPath: {path: {{ quote .Values.starts }}}}
    {{- if eq .mode "web" }}
    - {name: django, configMap: {name: django}}
    {{- end }}
{{- end }}
