apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/env: signing  # KEY, KEY_PREVIOUS and KEY_NEXT
        raftsafe.io/notify: restart
    spec:
      serviceAccountName: web
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      containers:
        - name: web
          image: localhost/raftsafe/examples:1
          # This user has no home directory, where gunicorn would create its control socket.
          command: [gunicorn, --no-control-socket, --bind=:8080, --chdir=/code, "django.core.wsgi:get_wsgi_application()"]
          env: [{name: DJANGO_SETTINGS_MODULE, value: settings}]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          readinessProbe:
            httpGet: {path: /sign, port: 8080}  # a page that uses the key
            periodSeconds: 1
            timeoutSeconds: 5
          lifecycle:
            preStop:
              sleep: {seconds: 3}  # keep serving until the Service has stopped sending requests
          volumeMounts: [{name: code, mountPath: /code}]
      volumes:
        - name: code
          configMap: {name: web}
