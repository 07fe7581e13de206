# A worker for canary.yaml. It shares the web server's key, and has no port that a check could reach.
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
        raftsafe.io/notify: restart
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      containers:
        - name: worker
          image: localhost/raftsafe/node:0.11.0
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          command: [python3, -c, "import signal; signal.pause()"]
          env:
            - name: API_KEY
              valueFrom:
                secretKeyRef: {name: payments, key: value}
