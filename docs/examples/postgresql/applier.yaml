apiVersion: v1
kind: ServiceAccount
metadata: {name: applier}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: applier}
spec:
  strategy: {type: Recreate}  # two appliers with different versions would undo each other's work
  selector:
    matchLabels: {app: applier}
  template:
    metadata:
      labels: {app: applier}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/secrets: db, applier
        raftsafe.io/verify: http POST http://127.0.0.1:8080/ within=30 timeout=20
    spec:
      serviceAccountName: applier
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: applier
          image: localhost/raftsafe/applier:0.12.0
          env:
            - {name: PGHOST, value: database}
            - {name: PGDATABASE, value: shop}
            - {name: TLS_MODE, value: insecure}  # the sample database has no TLS
            - {name: OWNER, value: shop}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 128Mi}
          startupProbe:
            exec: {command: [python, -c, "import socket; exit(socket.socket().connect_ex(('127.0.0.1', 8080)))"]}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 60
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
