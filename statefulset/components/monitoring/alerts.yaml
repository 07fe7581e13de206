# Critical alerts should page someone; warnings can wait until morning. `job` is the name of the scraped Service.
# The rules cover every scraped store, by namespace, and Alertmanager merges the identical alerts of several installations.
# Only absent() must name its own namespace: `safe install` and the chart set it, and a Kustomize overlay must patch it.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: safe
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
spec:
  groups:
    - name: raftsafe
      rules:
        - alert: RaftsafeNoQuorum
          expr: >-
            max by (namespace) (raftsafe_quorum) == 0
            or max by (namespace) (up{job="safe-admin"}) == 0
            or max by (namespace) (absent(up{job="safe-admin", namespace="raftsafe"}))
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: The store in {{ $labels.namespace }} has no quorum, or none of its nodes can be scraped.
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor. Writes fail until a majority is back. If the store is healthy, check the targets in Prometheus.
        # A follower with a quorum is in contact with a leader, even if Prometheus cannot scrape that leader.
        - alert: RaftsafeNoLeader
          expr: sum by (namespace) (raftsafe_leader) == 0 unless max by (namespace) (raftsafe_quorum) == 1
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: The store in {{ $labels.namespace }} has no leader. Writes fail, but delivery continues.
            remedy: Run safe --store-namespace {{ $labels.namespace }} status, and check the nodes' logs for failed elections.
        # Needs kube-state-metrics. It also fires if the Deployment is deleted.
        - alert: RaftsafeControlDown
          expr: >-
            group by (namespace) (kube_statefulset_replicas{statefulset="safe"})
            and on (namespace) up{job="safe-admin"}
            unless on (namespace) kube_deployment_status_replicas_available{deployment="safe-control"} > 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: safe-control in {{ $labels.namespace }} has no available replica. Pods that request secrets cannot be created.
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor, or kubectl -n {{ $labels.namespace }} describe deployment safe-control.
        - alert: RaftsafeNodeDown
          expr: up{job="safe-admin"} == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot be scraped. Another failure may cost the quorum."
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor, or kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}.
        # A pod that is Terminating, Pending or deleted has no `up` that could be 0. Each pod gets its own five minutes,
        # so the gaps of a rolling update do not add up. A target that stays down is left to RaftsafeNodeDown.
        - alert: RaftsafeMemberMissing
          expr: |-
            max by (namespace) (raftsafe_voters) - count by (namespace) (group by (namespace, pod) (
              max_over_time(up{job="safe-admin"}[5m]) == 1 or (up{job="safe-admin"} and up{job="safe-admin"} offset 5m)
            )) > 0
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} has no running pod for {{ $value }} of its voters. Another failure may cost the quorum.
            remedy: safe --store-namespace {{ $labels.namespace }} doctor names the member, and says when safe-control will replace it or why it cannot.
        # Needs kube-state-metrics. A Kubernetes node counts as free if it is Ready and has no taint and no member.
        - alert: RaftsafeVotersShareMachine
          expr: |-
            count by (namespace, node) (
              group by (namespace, pod, node) (kube_pod_info{node!=""}) and on (namespace, pod) up{job="safe-admin"}
            ) > 1
            and on (namespace)
            count by (namespace) (
              group by (namespace, node) (kube_pod_info{node!=""} and on (namespace, pod) up{job="safe-admin"})
              and on (node) kube_node_status_condition{condition="Ready", status="true"} == 1
              unless on (node) kube_node_spec_taint{effect!="PreferNoSchedule"}
            ) < scalar(count(
              group by (node) (kube_node_status_condition{condition="Ready", status="true"} == 1)
              unless on (node) kube_node_spec_taint{effect!="PreferNoSchedule"}
            ))
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} voters in {{ $labels.namespace }} share the Kubernetes node {{ $labels.node }} while another is free."
            remedy: Losing that node may cost the quorum. safe --store-namespace {{ $labels.namespace }} doctor names the member to move with safe replace.
        - alert: RaftsafeZoneHoldsMajority
          expr: max by (namespace) (raftsafe_zone_majority) == 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: One zone holds a majority of the voters in {{ $labels.namespace }} while another zone is available.
            remedy: Losing that zone would cost the quorum. safe --store-namespace {{ $labels.namespace }} doctor names the member to move with safe replace.
        - alert: RaftsafeNodeNotReady
          expr: raftsafe_ready == 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is not ready. It has not joined, has not caught up, or has a slow disk."
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor.
        - alert: RaftsafeDiskSlow
          expr: raftsafe_disk_ok == 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: Disk writes on {{ $labels.namespace }}/{{ $labels.pod }} are stalling.
            remedy: Check the volume and its Kubernetes node. The store keeps working while a majority is healthy.
        - alert: RaftsafeFilesGone
          expr: >-
            (raftsafe_disk_trouble == 1 unless raftsafe_disk_repairing == 1)
            or increase(raftsafe_disk_losses_total[15m]) > 0
          labels: {severity: critical}
          annotations:
            summary: Files of {{ $labels.namespace }}/{{ $labels.pod }} were deleted while it was running, or its volume is not writable.
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor. Do not restart the pod until it has rewritten the files.
        - alert: RaftsafeVolumesFull
          expr: 2 * sum by (namespace) (raftsafe_volume_full) >= max by (namespace) (raftsafe_voters > 0)
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: Too many volumes in {{ $labels.namespace }} are full. Writes are rejected, except revoke, delete and purge.
            remedy: safe --store-namespace {{ $labels.namespace }} doctor reports the size needed. Writes resume automatically when there is space.
        - alert: RaftsafeVolumeTooSmall
          expr: raftsafe_volume_needed_bytes > raftsafe_volume_bytes
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The volume of {{ $labels.namespace }}/{{ $labels.pod }} needs {{ $value | humanize1024 }}B, and is full or soon will be.
            remedy: Expand its PVC, remove files that do not belong to the store, or purge secrets.
        - alert: RaftsafeSnapshotsFail
          expr: raftsafe_snapshot_failing == 1 or increase(raftsafe_snapshot_failures_total[15m]) > 3
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Snapshots are failing on {{ $labels.namespace }}/{{ $labels.pod }}. Its log grows, and purged values stay on its volume.
            remedy: safe --store-namespace {{ $labels.namespace }} doctor shows the cause.
        - alert: RaftsafeDiskDamage
          expr: >-
            raftsafe_disk_repairing == 1 or raftsafe_set_aside_bytes > 0
            or time() - (raftsafe_disk_damage_timestamp_seconds > 0) < 86400
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} found corrupted data on its volume in the last day. Repair is automatic."
            remedy: safe --store-namespace {{ $labels.namespace }} doctor shows whether the repair is complete. Check the disk.
        - alert: RaftsafeNodeBehind
          expr: >-
            max by (namespace) (raftsafe_commit_index) - on (namespace) group_right () raftsafe_applied_index > 10000
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is {{ $value }} log entries behind."
            remedy: Check its disk and network. Its sidecars receive new versions late.
        - alert: RaftsafeLearnerStays
          expr: max by (namespace) (raftsafe_learners) > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: A member in {{ $labels.namespace }} has been joining or leaving for 30 minutes.
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor, and check that its pod is running.
        - alert: RaftsafeElections
          expr: max by (namespace) (changes(raftsafe_term[15m])) > 5
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} held {{ $value }} leader elections in 15 minutes.
            remedy: Heartbeats are arriving late. Check the network, the disks and CPU contention.
        - alert: RaftsafeRefusals
          expr: sum by (namespace, event, code) (rate(raftsafe_refusals_total[10m])) > 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} rejects {{ $value | humanize }} requests per second ({{ $labels.event }} {{ $labels.code }}).
            remedy: The audit log shows who is rejected. For a workload, safe explain NAMESPACE/SERVICEACCOUNT shows why.
        - alert: RaftsafeCanaryUndone
          expr: max by (namespace) (raftsafe_canaries{state="undone"}) > 0
          labels: {severity: warning}
          annotations:
            summary: The canaries of {{ $value }} secrets in the store in {{ $labels.namespace }} were undone. Pods have the previous values.
            remedy: safe list shows which, and safe get NAME shows why. Write a new value, or run safe rollback NAME.
        - alert: RaftsafeRotationFailed
          expr: max by (namespace) (raftsafe_rotations{state="failed"}) > 0
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} has failed. Pods keep the old values.
            remedy: safe doctor shows which and why. Correct the cause, then run safe rotate NAME.
        - alert: RaftsafeRotationOverdue
          expr: max by (namespace) (raftsafe_rotations{state="overdue"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} is overdue.
            remedy: safe doctor names what it waits for. Repair or delete those pods.
        - alert: RaftsafeLoginsAtRisk
          expr: max by (namespace) (raftsafe_logins_at_risk) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} may end logins that are still in use.
            remedy: safe doctor names the pods and fields. Set raftsafe.io/notify on the pods, and build connection URLs in the pod.
        - alert: RaftsafeApplierFailing
          expr: sum by (namespace) (raftsafe_appliers_failing) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: The applier of {{ $value }} secrets in the store in {{ $labels.namespace }} fails, so a database may refuse the current login or accept a retired one.
            remedy: safe doctor names the pod, whose log has the cause.
        - alert: RaftsafeSecretExpires
          expr: max by (namespace, kind) (sum without (state) (raftsafe_expiries)) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: The {{ $labels.kind }} of {{ $value }} secrets in the store in {{ $labels.namespace }} ends soon or has ended.
            remedy: safe doctor shows which and when. Put new values, or delete the secrets that are no longer used.
        - alert: RaftsafeNoBackup
          expr: max by (namespace) (raftsafe_backup_made_timestamp_seconds) == 0
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} has no verified backup.
            remedy: Run safe backup keygen, and schedule backups with safe install --backup.
        - alert: RaftsafeBackupOld
          expr: time() - (max by (namespace) (raftsafe_backup_made_timestamp_seconds) > 0) > 2 * 86400
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: The latest verified backup of the store in {{ $labels.namespace }} is {{ $value | humanizeDuration }} old.
            remedy: Run kubectl -n {{ $labels.namespace }} get jobs,pods -l app.kubernetes.io/component=backup.
        - alert: RaftsafeStoreFull
          expr: >-
            max by (namespace) (raftsafe_stored_bytes / raftsafe_stored_bytes_limit) > 0.8
            or max by (namespace) ((raftsafe_stored_secrets or raftsafe_secrets) / raftsafe_secrets_limit) > 0.8
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} is {{ $value | humanizePercentage }} full. At its limit, it rejects writes.
            remedy: >-
              Purge secrets, and limit namespaces with safe quota set. The largest:{{ range
              printf "sort_desc(topk by (resource) (3, max by (secret_namespace, resource) (raftsafe_namespace_used{namespace=%q})))"
              $labels.namespace | query }} {{ .Labels.secret_namespace }} ({{ .Value | humanize }} {{ .Labels.resource }}){{ end }}
        - alert: RaftsafeNamespaceFull
          expr: max by (namespace, secret_namespace, resource) (raftsafe_namespace_used / raftsafe_namespace_limit) >= 0.8
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The namespace {{ $labels.secret_namespace }} uses {{ $value | humanizePercentage }} of its quota of {{ $labels.resource }}.
            remedy: Purge unused secrets, or raise the quota with safe quota set {{ $labels.secret_namespace }}.
        - alert: RaftsafeCertificateEnds
          expr: >-
            raftsafe_certificate_expires_timestamp_seconds{certificate="node"} - time() < 8 * 3600
            or raftsafe_certificate_expires_timestamp_seconds{certificate!="node"} - time() < 90 * 86400
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires in {{ $value | humanizeDuration }}.
            remedy: The pod's log shows why renewal failed. A CA is renewed a year before it expires.
        - alert: RaftsafeWritesSlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, le) (rate(raftsafe_write_seconds_bucket[10m]))) > 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The p99 write latency of the store in {{ $labels.namespace }} is {{ $value | humanizeDuration }}.
            remedy: Compare raftsafe_sync_seconds across the nodes. A write waits for the disks of a majority.
        - alert: RaftsafeDeliverySlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, le) (rate(raftsafe_delivery_seconds_bucket[10m]))) > 5
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The p99 delivery latency of the store in {{ $labels.namespace }} is {{ $value | humanizeDuration }}.
            remedy: safe rollout status NAMESPACE/NAME lists the slow pods. They may be short of CPU.
        - alert: RaftsafeKmsUnavailable
          expr: raftsafe_kms_healthy == 0 and raftsafe_kms_enabled == 1
          for: 3m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot use its KMS. The store works, but a new pod cannot start."
            remedy: Do not restart the store's pods. safe doctor gives the plugin's error.
        - alert: RaftsafeCannotRestart
          expr: max by (namespace) (raftsafe_restart_trouble) == 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: The store in {{ $labels.namespace }} could not start again. Its keys or its volumes may be available only to its running pods.
            remedy: Do not restart the store's pods. safe --store-namespace {{ $labels.namespace }} doctor shows what is missing, and how to keep it.
        - alert: RaftsafeAuditNotWritten
          expr: raftsafe_audit_stuck == 1 or increase(raftsafe_audit_dropped_total[15m]) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot write its audit log ({{ $labels.to }})."
            remedy: Check the log collector and the free space on the volume. Lines are dropped when the queue is full.
