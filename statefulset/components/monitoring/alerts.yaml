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
            summary: The store in {{ $labels.namespace }} has no quorum, or none of its nodes can be scraped. Without a quorum, writes fail.
            remedy: Get a majority of the store's pods running again, and keep their volumes. safe --store-namespace {{ $labels.namespace }} doctor shows what the pods are waiting for. If the store is healthy, check the targets in Prometheus.
        # A follower with a quorum is in contact with a leader, even if Prometheus cannot scrape that leader.
        - alert: RaftsafeNoLeader
          expr: sum by (namespace) (raftsafe_leader) == 0 unless max by (namespace) (raftsafe_quorum) == 1
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: The store in {{ $labels.namespace }} has no leader. Writes fail, but delivery continues.
            remedy: Check that the store's pods can reach each other on port 8300, and that their disks are not stalling. safe --store-namespace {{ $labels.namespace }} status shows the state of each pod.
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
            remedy: Postpone deployments and drains, because evicted pods that use secrets would not be replaced. To see why safe-control is down, run kubectl -n {{ $labels.namespace }} describe deployment safe-control.
        - alert: RaftsafeNodeDown
          expr: up{job="safe-admin"} == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot be scraped. Another failure may cost the quorum."
            remedy: Do not restart or drain the store's other pods until this pod is back. To see why it is down, run kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}.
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
            remedy: Bring the pod's Kubernetes node back, or provide a free Kubernetes node for a replacement. safe --store-namespace {{ $labels.namespace }} doctor says when safe-control will replace the member, or why it cannot.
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
            remedy: Move one of these voters with safe replace, because losing that node may cost the quorum. safe --store-namespace {{ $labels.namespace }} doctor prints the command.
        - alert: RaftsafeZoneHoldsMajority
          expr: max by (namespace) (raftsafe_zone_majority) == 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: One zone holds a majority of the voters in {{ $labels.namespace }} while another zone is available.
            remedy: Move one of that zone's voters with safe replace, because losing the zone would cost the quorum. safe --store-namespace {{ $labels.namespace }} doctor prints the command.
        - alert: RaftsafeNodeNotReady
          expr: raftsafe_ready == 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is not ready. It has not joined, has not caught up, or has a slow disk."
            remedy: Check the pod's log, its disk and its connection to the store's other pods. Do not restart those pods meanwhile. If the pod's volume is lost, run safe --store-namespace {{ $labels.namespace }} replace {{ $labels.pod }}.
        - alert: RaftsafeDiskSlow
          expr: raftsafe_disk_ok == 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: Disk writes on {{ $labels.namespace }}/{{ $labels.pod }} are stalling.
            remedy: Check the volume and its Kubernetes node. If the disks of most store nodes are slow, writes fail. In that case, raise SAFE_DISK_STALL until you have faster storage.
        - alert: RaftsafeFilesGone
          expr: >-
            (raftsafe_disk_trouble == 1 unless raftsafe_disk_repairing == 1)
            or increase(raftsafe_disk_losses_total[15m]) > 0
          labels: {severity: critical}
          annotations:
            summary: Files of {{ $labels.namespace }}/{{ $labels.pod }} were deleted while it was running, or its volume is not writable.
            remedy: Do not restart the pod until safe --store-namespace {{ $labels.namespace }} doctor says that the files were rewritten. Remount the volume if it is read-only. Otherwise, find and stop whatever deletes the files.
        - alert: RaftsafeVolumesFull
          expr: 2 * sum by (namespace) (raftsafe_volume_full) >= max by (namespace) (raftsafe_voters > 0)
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: Too many volumes in {{ $labels.namespace }} are full. Writes are rejected, except revoke, delete and purge.
            remedy: Expand the store's PVCs to the size that safe --store-namespace {{ $labels.namespace }} doctor reports, or free space with safe purge. Deleting a secret frees no space. Writes resume by themselves.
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
            remedy: Run safe --store-namespace {{ $labels.namespace }} doctor to see the error. If the volume lacks space, expand its PVC. The pod retries the snapshot by itself.
        - alert: RaftsafeDiskDamage
          expr: >-
            raftsafe_disk_repairing == 1 or raftsafe_set_aside_bytes > 0
            or time() - (raftsafe_disk_damage_timestamp_seconds > 0) < 86400
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} found corrupted data on its volume in the last day. Repair is automatic."
            remedy: Do not restart the store's other pods until safe --store-namespace {{ $labels.namespace }} doctor says that the damage is repaired. If the alert fires again, replace the disk.
        - alert: RaftsafeNodeBehind
          expr: >-
            max by (namespace) (raftsafe_commit_index) - on (namespace) group_right () raftsafe_applied_index > 10000
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is {{ $value }} log entries behind."
            remedy: Check the pod's disk and its network connection to the leader. Until the pod has caught up, its sidecars receive new versions late.
        - alert: RaftsafeLearnerStays
          expr: max by (namespace) (raftsafe_learners) > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: A member in {{ $labels.namespace }} has been joining or leaving for 30 minutes.
            remedy: Find the member with safe --store-namespace {{ $labels.namespace }} status. Check that its pod is running, and that it can reach the store's other pods on port 8300.
        - alert: RaftsafeElections
          expr: max by (namespace) (changes(raftsafe_term[15m])) > 5
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} held {{ $value }} leader elections in 15 minutes.
            remedy: Remove any CPU limit from the store's pods, and check their disks and network. If the network between them is slow, raise SAFE_ELECTION.
        - alert: RaftsafeRefusals
          expr: sum by (namespace, event, code) (rate(raftsafe_refusals_total[10m])) > 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: The store in {{ $labels.namespace }} rejects {{ $value | humanize }} requests per second ({{ $labels.event }} {{ $labels.code }}).
            remedy: Find the caller in the audit log, and correct its token or permissions, or stop it. For a workload, safe explain NAMESPACE/SERVICEACCOUNT shows which secrets it may get.
        - alert: RaftsafeCanaryUndone
          expr: max by (namespace) (raftsafe_canaries{state="undone"}) > 0
          labels: {severity: warning}
          annotations:
            summary: The canaries of {{ $value }} secrets in the store in {{ $labels.namespace }} were undone. Pods have the previous values.
            remedy: Keep the previous values valid at their providers. Find the secrets with safe list, and read the cause with safe get NAME. Then write a corrected value, or run safe rollback NAME.
        - alert: RaftsafeCanaryBlocked
          expr: max by (namespace) (raftsafe_canaries_blocked) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: The canaries of {{ $value }} secrets in the store in {{ $labels.namespace }} are blocked. Pods keep the previous values.
            remedy: Keep the previous values valid at their providers. Find the secrets with safe list, and the obstacle with safe rollout status NAME. Remove the obstacle, or run safe rollout promote NAME or safe rollout undo NAME.
        - alert: RaftsafeRotationFailed
          expr: max by (namespace) (raftsafe_rotations{state="failed"}) > 0
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} has failed. Pods keep the old values.
            remedy: Run safe doctor to see which secrets failed, and why. Correct the cause, and then run safe rotate NAME.
        - alert: RaftsafeRotationOverdue
          expr: max by (namespace) (raftsafe_rotations{state="overdue"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} is overdue.
            remedy: Repair or delete the pods that the rotation is waiting for. To find those pods, run safe doctor.
        - alert: RaftsafeLoginsAtRisk
          expr: max by (namespace) (raftsafe_logins_at_risk) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The rotation of {{ $value }} secrets in the store in {{ $labels.namespace }} may end logins that are still in use.
            remedy: If a field contains a connection URL, build that URL in the pod instead. safe doctor names the fields.
        - alert: RaftsafeApplierFailing
          expr: sum by (namespace) (raftsafe_appliers_failing) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: The applier of {{ $value }} secrets in the store in {{ $labels.namespace }} fails, so a database may refuse the current login or accept a retired one.
            remedy: Find the applier's pod with safe doctor, and apply the remedy in that pod's log. Do not force the rotation, because pods could get a password that does not work.
        - alert: RaftsafeSecretExpires
          expr: max by (namespace, kind) (sum without (state) (raftsafe_expiries)) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: The {{ $labels.kind }} of {{ $value }} secrets in the store in {{ $labels.namespace }} ends soon or has ended.
            remedy: Write new values, or delete the secrets that are no longer used. safe doctor lists the secrets and their expiry times.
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
            remedy: Take a backup now with safe --store-namespace {{ $labels.namespace }} backup save FILE --verify. Then read the log of the failed backup Job, which you can find with kubectl -n {{ $labels.namespace }} get jobs,pods -l app.kubernetes.io/component=backup.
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
            remedy: Automatic renewal has failed, so correct the cause that the pod's log gives. If a node certificate is still not renewed, delete the pod.
        - alert: RaftsafeWritesSlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, le) (rate(raftsafe_write_seconds_bucket[10m]))) > 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The p99 write latency of the store in {{ $labels.namespace }} is {{ $value | humanizeDuration }}.
            remedy: Compare raftsafe_sync_seconds across the store's pods. If most of their disks are slow, move to a faster StorageClass. Otherwise, check the pods' CPU and network.
        - alert: RaftsafeDeliverySlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, le) (rate(raftsafe_delivery_seconds_bucket[10m]))) > 5
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The p99 delivery latency of the store in {{ $labels.namespace }} is {{ $value | humanizeDuration }}.
            remedy: After a write, find the slow pods with safe rollout status NAMESPACE/NAME. Raise their sidecars' CPU request with the annotation raftsafe.io/resources. If all pods are slow, raise the store nodes' CPU request instead.
        - alert: RaftsafeKmsUnavailable
          expr: raftsafe_kms_healthy == 0 and raftsafe_kms_enabled == 1
          for: 3m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot use its KMS. The store works, but a new pod cannot start."
            remedy: Do not restart the store's pods. Restore the plugin's access to the KMS key. safe doctor gives the plugin's error.
        - alert: RaftsafeCannotRestart
          expr: max by (namespace) (raftsafe_restart_trouble) == 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: The store in {{ $labels.namespace }} is running, but would not survive a restart. New pods would lack its keys, or most of its volumes.
            remedy: Do not restart the store's pods. Take a backup with safe --store-namespace {{ $labels.namespace }} backup save FILE --verify. Then run safe --store-namespace {{ $labels.namespace }} doctor, and follow its steps to repair the keys or the volumes.
        - alert: RaftsafeAuditNotWritten
          expr: raftsafe_audit_stuck == 1 or increase(raftsafe_audit_dropped_total[15m]) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot write its audit log ({{ $labels.to }})."
            remedy: Check the container runtime's logging on that Kubernetes node, and the free space on the disk that holds the log. Requests are still served, so their audit lines are lost once the queue is full.
