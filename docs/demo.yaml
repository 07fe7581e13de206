# A workload that reads a secret from a file. It waits until demo/db is given to it:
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
          # Any image will do. This one is in the cluster already.
          image: localhost/raftsafe/node:0.3.0
          command: [sleep, infinity]
