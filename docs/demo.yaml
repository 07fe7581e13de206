# A sample workload that reads a secret from a file. It starts once demo/db is granted to it:
#   safe put demo/db --for demo/web
apiVersion: v1
kind: Namespace
metadata:
  name: demo
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
  namespace: demo
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: demo
spec:
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/secrets: db
        kubectl.kubernetes.io/default-container: web
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          # Any image works. This one is already in the cluster.
          image: localhost/raftsafe/node:0.12.0
          command: [sleep, infinity]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
