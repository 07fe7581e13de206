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
        raftsafe.io/verify: http POST http://127.0.0.1:8080/ within=300 timeout=20
    spec:
      serviceAccountName: applier
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 2
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: applier
          image: localhost/raftsafe/mysql-applier:1
          command: [python3, /code/applier.py]
          env:
            - {name: MYSQL_HOST, value: database}
            - {name: GRANTS, value: ALL ON shop.*}
            - {name: ORIGINAL_USER, value: app}
            - {name: USER_PREFIX, value: shop_login_}
          resources:
            requests: {cpu: 10m, memory: 48Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: code, mountPath: /code}]
      volumes:
        - name: code
          configMap: {name: applier}
