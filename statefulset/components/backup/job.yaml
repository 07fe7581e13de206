# A backup on the same storage as the nodes is lost with them: choose a separate class, or copy the files elsewhere.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: safe-backup
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: backup
    app.kubernetes.io/part-of: raftsafe
  # Helm, Argo CD and Flux must keep the backups when the job is removed.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      # This is enough for 14 backups of about 500 MiB. A full store needs 18Gi.
      storage: 8Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: safe-backup
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: backup
    app.kubernetes.io/part-of: raftsafe
spec:
  schedule: 17 3 * * *
  concurrencyPolicy: Forbid
  # A run that was missed during an outage starts late, within one day.
  startingDeadlineSeconds: 43200
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 7200
      template:
        metadata:
          labels:
            app.kubernetes.io/name: raftsafe
            app.kubernetes.io/component: backup
            app.kubernetes.io/part-of: raftsafe
            raftsafe.io/inject: "false"
        spec:
          restartPolicy: Never
          serviceAccountName: safe-backup
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: localhost/raftsafe/node:0.12.0
              imagePullPolicy: IfNotPresent
              command: [safe, backup, save, --into, /backups, --verify, --keep, "14", --timeout, "300"]
              env:
                - name: SAFE_SERVER
                  value: https://safe-admin:8500
                - name: SAFE_CA_FILE
                  value: /run/raftsafe/store/ca.crt
                - name: SAFE_TOKEN_FILE
                  value: /run/raftsafe/store/token
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              resources:
                requests:
                  cpu: 20m
                  memory: 64Mi
                limits:
                  memory: 256Mi
              terminationMessagePolicy: FallbackToLogsOnError
              volumeMounts:
                - name: backups
                  mountPath: /backups
                - name: store
                  mountPath: /run/raftsafe/store
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: safe-backup
            - name: store
              projected:
                sources:
                  - serviceAccountToken:
                      path: token
                      audience: raftsafe-admin
                      expirationSeconds: 3600
                  - configMap:
                      name: raftsafe-identity
                      items:
                        - key: ca.crt
                          path: ca.crt
