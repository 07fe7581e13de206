# The sample of the README and of the guide to canaries: an application with three replicas and a key in a variable.
# Its code knows nothing about raftsafe. Any image with Python works, and this one is already in the cluster.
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
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/replace-secrets: payments
        raftsafe.io/verify: ":8080/checkout"
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: localhost/raftsafe/node:0.12.0
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          command:
            - python3
            - -c
            - |
              import os
              from http.server import BaseHTTPRequestHandler, HTTPServer
              from urllib.request import Request, urlopen

              class Shop(BaseHTTPRequestHandler):
                  def do_GET(self):
                      try:
                          if self.path == "/checkout":
                              urlopen(Request("http://payments:8080/", headers={"X-Key": os.environ["API_KEY"]})).close()
                          self.send_response(200)
                      except OSError:
                          self.send_response(500)
                      self.end_headers()

              HTTPServer(("", 8080), Shop).serve_forever()
          ports: [{containerPort: 8080}]
          env:
            - name: API_KEY
              valueFrom:
                secretKeyRef: {name: payments, key: value}
          # As in most applications, the readiness probe does not use the key.
          readinessProbe:
            httpGet: {path: /healthz, port: 8080}
            periodSeconds: 5
            timeoutSeconds: 10
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: example}
spec:
  selector: {app: web}
  ports: [{port: 8080}]
---
# The rest stands in for a provider's API, which accepts the keys "first" and "second".
apiVersion: v1
kind: Service
metadata: {name: payments, namespace: example}
spec:
  selector: {app: payments}
  ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments, namespace: example}
spec:
  selector:
    matchLabels: {app: payments}
  template:
    metadata:
      labels: {app: payments}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: payments
          image: localhost/raftsafe/node:0.12.0
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          command:
            - python3
            - -c
            - |
              from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

              class Payments(BaseHTTPRequestHandler):
                  def do_GET(self):
                      self.send_response(200 if self.headers["X-Key"] in ("first", "second") else 401)
                      self.end_headers()

              ThreadingHTTPServer(("", 8080), Payments).serve_forever()
