# A worker for canary.yaml. It shares the web server's key, and has no port, so an init container tests the key.
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker, namespace: example}
spec:
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/replace-secrets: payments
        raftsafe.io/verify: container check-key
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: check-key
          image: localhost/raftsafe/node:0.12.0
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          command:
            - sh
            - -c
            - |
              test ! -e /run/secrets/raftsafe/.trial || python3 -c '
              import os
              from urllib.request import Request, urlopen
              urlopen(Request("http://payments:8080/", headers={"X-Key": os.environ["API_KEY"]}), timeout=15)'
          env:
            - name: API_KEY
              valueFrom:
                secretKeyRef: {name: payments, key: value}
      containers:
        - name: worker
          image: localhost/raftsafe/node:0.12.0
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          command: [python3, -c, "import signal; signal.pause()"]
          env:
            - name: API_KEY
              valueFrom:
                secretKeyRef: {name: payments, key: value}
