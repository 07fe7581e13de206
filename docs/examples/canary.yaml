# A sample application with a health check, for the guide to canary rollouts.
# It stands in for one whose database accepts the passwords "first" and "second".
apiVersion: v1
kind: Namespace
metadata: {name: example}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: example}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: example}
spec:
  replicas: 5
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/secrets: db
        raftsafe.io/verify: http GET http://127.0.0.1:8080/healthz within=5
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          # Any image with Python works. This one is already in the cluster.
          image: localhost/raftsafe/node:0.7.0
          command:
            - python3
            - -c
            - |
              from http.server import BaseHTTPRequestHandler, HTTPServer
              from pathlib import Path

              class Health(BaseHTTPRequestHandler):
                  def do_GET(self):
                      password = Path("/run/secrets/raftsafe/db").read_text()
                      self.send_response(200 if password in ("first", "second") else 503)
                      self.end_headers()

              HTTPServer(("127.0.0.1", 8080), Health).serve_forever()
