# Copies the scheduled backups to object storage: see backup.md. Apply it in the store's namespace.
# It shares a ReadWriteOnce volume with the backup job, so one may wait for the other. It skips an unfinished backup.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup-copy
spec:
  schedule: 47 3 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs must release the volume before the next backup.
      activeDeadlineSeconds: 7200
      template:
        metadata:
          labels: {app.kubernetes.io/name: backup-copy}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            # The owner of the backups. Remove both if the platform assigns user IDs.
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: rclone
              image: docker.io/rclone/rclone:1.73.3
              command: [rclone, copy, /backups, "offsite:", --config, /config/rclone.conf, --include, /raftsafe-*.backup,
                --immutable, --checksum, --transfers, "1", --verbose]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 20m, memory: 64Mi}
                limits: {memory: 256Mi}
              volumeMounts:
                - {name: backups, mountPath: /backups, readOnly: true}
                - {name: config, mountPath: /config, readOnly: true}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: safe-backup}}
            - {name: config, secret: {secretName: backup-copy}}
---
# The store's namespace denies all traffic by default. Add your endpoint's port if it is not 443.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: backup-copy
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backup-copy}
  policyTypes: [Egress]
  egress:
    - ports: [{port: 443}, {port: 53}, {port: 53, protocol: UDP}, {port: 5353}, {port: 5353, protocol: UDP}]
