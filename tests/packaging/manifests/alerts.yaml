# For `promtool test rules`. The rules are those of the store in the namespace raftsafe; other namespaces are other stores.
# The clock starts in 1970. The series "1+2x5" starts at 1 and grows by 2 five times.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy store
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_quorum{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_leader{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_ready{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_disk_ok{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_disk_trouble{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_disk_losses_total{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_volume_full{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_volume_bytes{namespace="raftsafe", pod="safe-0"}', values: '100x400'}
      - {series: 'raftsafe_volume_needed_bytes{namespace="raftsafe", pod="safe-0"}', values: '90x400'}
      - {series: 'raftsafe_snapshot_failing{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_disk_repairing{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_disk_damage_timestamp_seconds{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_commit_index{namespace="raftsafe", pod="safe-0"}', values: '0+100x400'}
      - {series: 'raftsafe_applied_index{namespace="raftsafe", pod="safe-0"}', values: '0+100x400'}
      - {series: 'raftsafe_learners{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_term{namespace="raftsafe", pod="safe-0"}', values: '3x400'}
      - {series: 'raftsafe_refusals_total{namespace="raftsafe", pod="safe-0", event="e", code="c"}', values: '0+6x400'}
      - {series: 'raftsafe_kms_enabled{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_kms_healthy{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_restart_trouble{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_audit_stuck{namespace="raftsafe", pod="safe-0", to="file"}', values: '0x400'}
      - {series: 'raftsafe_audit_dropped_total{namespace="raftsafe", pod="safe-0", to="file"}', values: '0x400'}
      - {series: 'raftsafe_canaries{namespace="raftsafe", pod="safe-0", state="running"}', values: '1x400'}
      - {series: 'raftsafe_canaries{namespace="raftsafe", pod="safe-0", state="undone"}', values: '0x400'}
      - {series: 'raftsafe_canaries_blocked{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_canaries_paused{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_canary_waves{namespace="raftsafe", pod="safe-0", wave="1"}', values: '1x400'}
      - {series: 'raftsafe_rotations{namespace="raftsafe", pod="safe-0", state="running"}', values: '1x400'}
      - {series: 'raftsafe_rotations{namespace="raftsafe", pod="safe-0", state="overdue"}', values: '0x400'}
      - {series: 'raftsafe_logins_at_risk{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_appliers_failing{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_expiries{namespace="raftsafe", pod="safe-0", kind="certificate", state="expiring"}', values: '0x400'}
      - {series: 'raftsafe_backup_made_timestamp_seconds{namespace="raftsafe", pod="safe-0"}', values: '60x400'}
      - {series: 'raftsafe_stored_bytes{namespace="raftsafe", pod="safe-0"}', values: '10x400'}
      - {series: 'raftsafe_stored_bytes_limit{namespace="raftsafe", pod="safe-0"}', values: '100x400'}
      - {series: 'raftsafe_secrets{namespace="raftsafe", pod="safe-0"}', values: '10x400'}
      - {series: 'raftsafe_secrets_limit{namespace="raftsafe", pod="safe-0"}', values: '100x400'}
      - {series: 'raftsafe_certificate_expires_timestamp_seconds{namespace="raftsafe", pod="safe-0", certificate="node"}', values: '86400x400'}
      - {series: 'raftsafe_certificate_expires_timestamp_seconds{namespace="raftsafe", pod="safe-0", certificate="peer-ca"}', values: '315360000x400'}
      - {series: 'raftsafe_write_seconds_bucket{namespace="raftsafe", pod="safe-0", le="0.5"}', values: '0+60x400'}
      - {series: 'raftsafe_write_seconds_bucket{namespace="raftsafe", pod="safe-0", le="+Inf"}', values: '0+60x400'}
      - {series: 'raftsafe_delivery_seconds_bucket{namespace="raftsafe", pod="safe-0", le="0.5"}', values: '0+60x400'}
      - {series: 'raftsafe_delivery_seconds_bucket{namespace="raftsafe", pod="safe-0", le="+Inf"}', values: '0+60x400'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1m, exp_samples: []}
      - {expr: ALERTS, eval_time: 6h, exp_samples: []}

  - name: every failure at once
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '0x400'}
      - {series: 'raftsafe_namespace_used{namespace="raftsafe", pod="safe-0", secret_namespace="lab", resource="bytes"}', values: '80x400'}
      - {series: 'raftsafe_namespace_limit{namespace="raftsafe", pod="safe-0", secret_namespace="lab", resource="bytes"}', values: '100x400'}
      - {series: 'raftsafe_namespace_used{namespace="raftsafe", pod="safe-0", secret_namespace="shop", resource="bytes"}', values: '10x400'}
      - {series: 'raftsafe_namespace_limit{namespace="raftsafe", pod="safe-0", secret_namespace="shop", resource="bytes"}', values: '100x400'}
      - {series: 'raftsafe_quorum{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_leader{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_ready{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_disk_ok{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_disk_losses_total{namespace="raftsafe", pod="safe-0"}', values: '0+1x400'}
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_volume_full{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_volume_bytes{namespace="raftsafe", pod="safe-0"}', values: '100x400'}
      - {series: 'raftsafe_volume_needed_bytes{namespace="raftsafe", pod="safe-0"}', values: '110x400'}
      - {series: 'raftsafe_snapshot_failing{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_disk_damage_timestamp_seconds{namespace="raftsafe", pod="safe-0"}', values: '60x400'}
      - {series: 'raftsafe_commit_index{namespace="raftsafe", pod="safe-1"}', values: '20000x400'}
      - {series: 'raftsafe_applied_index{namespace="raftsafe", pod="safe-0"}', values: '5x400'}
      - {series: 'raftsafe_learners{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_term{namespace="raftsafe", pod="safe-0"}', values: '3+1x400'}
      - {series: 'raftsafe_refusals_total{namespace="raftsafe", pod="safe-0", event="e", code="c"}', values: '0+600x400'}
      - {series: 'raftsafe_kms_enabled{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_kms_healthy{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_restart_trouble{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_audit_dropped_total{namespace="raftsafe", pod="safe-0", to="file"}', values: '0+1x400'}
      - {series: 'raftsafe_canaries{namespace="raftsafe", pod="safe-0", state="undone"}', values: '1x400'}
      - {series: 'raftsafe_canaries_blocked{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_rotations{namespace="raftsafe", pod="safe-0", state="failed"}', values: '1x400'}
      - {series: 'raftsafe_rotations{namespace="raftsafe", pod="safe-0", state="overdue"}', values: '1x400'}
      - {series: 'raftsafe_logins_at_risk{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_appliers_failing{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_expiries{namespace="raftsafe", pod="safe-0", kind="certificate", state="expiring"}', values: '1x400'}
      - {series: 'raftsafe_backup_made_timestamp_seconds{namespace="raftsafe", pod="safe-0"}', values: '0x400'}
      - {series: 'raftsafe_secrets{namespace="raftsafe", pod="safe-0"}', values: '90x400'}
      - {series: 'raftsafe_secrets_limit{namespace="raftsafe", pod="safe-0"}', values: '100x400'}
      - {series: 'raftsafe_certificate_expires_timestamp_seconds{namespace="raftsafe", pod="safe-0", certificate="peer-ca"}', values: '6000000x400'}
      - {series: 'raftsafe_write_seconds_bucket{namespace="raftsafe", pod="safe-0", le="1.0"}', values: '0x400'}
      - {series: 'raftsafe_write_seconds_bucket{namespace="raftsafe", pod="safe-0", le="2.5"}', values: '0+60x400'}
      - {series: 'raftsafe_write_seconds_bucket{namespace="raftsafe", pod="safe-0", le="+Inf"}', values: '0+60x400'}
      - {series: 'raftsafe_delivery_seconds_bucket{namespace="raftsafe", pod="safe-0", le="5.0"}', values: '0x400'}
      - {series: 'raftsafe_delivery_seconds_bucket{namespace="raftsafe", pod="safe-0", le="10.0"}', values: '0+60x400'}
      - {series: 'raftsafe_delivery_seconds_bucket{namespace="raftsafe", pod="safe-0", le="+Inf"}', values: '0+60x400'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftsafeNoQuorum"}', value: 1}
          - {labels: '{alertname="RaftsafeNoLeader"}', value: 1}
          - {labels: '{alertname="RaftsafeDiskSlow"}', value: 1}
          - {labels: '{alertname="RaftsafeFilesGone"}', value: 1}
          - {labels: '{alertname="RaftsafeVolumesFull"}', value: 1}
          - {labels: '{alertname="RaftsafeAuditNotWritten"}', value: 1}
          - {labels: '{alertname="RaftsafeKmsUnavailable"}', value: 1}
          - {labels: '{alertname="RaftsafeCannotRestart"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="warning"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="RaftsafeNodeDown"}', value: 1}
          - {labels: '{alertname="RaftsafeNodeNotReady"}', value: 1}
          - {labels: '{alertname="RaftsafeVolumeTooSmall"}', value: 1}
          - {labels: '{alertname="RaftsafeSnapshotsFail"}', value: 1}
          - {labels: '{alertname="RaftsafeDiskDamage"}', value: 1}
          - {labels: '{alertname="RaftsafeNodeBehind"}', value: 1}
          - {labels: '{alertname="RaftsafeLearnerStays"}', value: 1}
          - {labels: '{alertname="RaftsafeElections"}', value: 1}
          - {labels: '{alertname="RaftsafeRefusals"}', value: 1}
          - {labels: '{alertname="RaftsafeCanaryUndone"}', value: 1}
          - {labels: '{alertname="RaftsafeCanaryBlocked"}', value: 1}
          - {labels: '{alertname="RaftsafeRotationFailed"}', value: 1}
          - {labels: '{alertname="RaftsafeRotationOverdue"}', value: 1}
          - {labels: '{alertname="RaftsafeLoginsAtRisk"}', value: 1}
          - {labels: '{alertname="RaftsafeApplierFailing"}', value: 1}
          - {labels: '{alertname="RaftsafeSecretExpires"}', value: 1}
          - {labels: '{alertname="RaftsafeNoBackup"}', value: 1}
          - {labels: '{alertname="RaftsafeStoreFull"}', value: 1}
          - {labels: '{alertname="RaftsafeNamespaceFull"}', value: 1}
          - {labels: '{alertname="RaftsafeCertificateEnds"}', value: 1}
          - {labels: '{alertname="RaftsafeWritesSlow"}', value: 1}
          - {labels: '{alertname="RaftsafeDeliverySlow"}', value: 1}
    alert_rule_test:
      - alertname: RaftsafeStoreFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, namespace: raftsafe}
            exp_annotations:
              summary: The store in raftsafe is 90% full. At its limit, it rejects writes.
              remedy: "Purge secrets, and limit namespaces with safe quota set. The largest: lab (80 bytes) shop (10 bytes)"

  - name: a voter's pod is evicted after five minutes, and is not scraped any more
    interval: 1m
    input_series:
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x60'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x60'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '1x60'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2"}', values: '1x10 0x5 stale'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="RaftsafeMemberMissing"}', value: 1}]

  - name: two voters share m1; m3 is NotReady, then cordoned, then free. The store "apart" has a machine for each
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x120'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '1x120'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="raftsafe", pod="safe-0", node="m1"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="raftsafe", pod="safe-1", node="m1"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="raftsafe", pod="safe-2", node="m2"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="raftsafe", pod="safe-control-x", node="m2"}', values: '1x120'}
      - {series: 'up{job="safe-admin", namespace="apart", pod="safe-0"}', values: '1x120'}
      - {series: 'up{job="safe-admin", namespace="apart", pod="safe-1"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="apart", pod="safe-0", node="m1"}', values: '1x120'}
      - {series: 'kube_pod_info{namespace="apart", pod="safe-1", node="m2"}', values: '1x120'}
      - {series: 'kube_node_status_condition{node="m1", condition="Ready", status="true"}', values: '1x120'}
      - {series: 'kube_node_status_condition{node="m2", condition="Ready", status="true"}', values: '1x120'}
      - {series: 'kube_node_status_condition{node="m3", condition="Ready", status="true"}', values: '0x30 1x90'}
      - {series: 'kube_node_spec_taint{node="m3", key="node.kubernetes.io/unschedulable", effect="NoSchedule"}', values: '_x30 1x30 stale'}
    alert_rule_test:
      - {alertname: RaftsafeVotersShareMachine, eval_time: 29m}
      - {alertname: RaftsafeVotersShareMachine, eval_time: 59m}
      - alertname: RaftsafeVotersShareMachine
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: raftsafe, node: m1}
            exp_annotations:
              summary: 2 voters in raftsafe share the Kubernetes node m1 while another is free.
              remedy: Move one of these voters with safe replace, because losing that node may cost the quorum. safe --store-namespace raftsafe doctor prints the command.

  - name: a zone holds a majority from minute 10 until it is repaired in minute 40
    interval: 1m
    input_series:
      - {series: 'raftsafe_zone_majority{namespace="raftsafe", pod="safe-0"}', values: '0x9 1x30 0x20'}
      - {series: 'raftsafe_zone_majority{namespace="raftsafe", pod="safe-1"}', values: '0x10 1x29 0x20'}
    alert_rule_test:
      - {alertname: RaftsafeZoneHoldsMajority, eval_time: 20m}
      - alertname: RaftsafeZoneHoldsMajority
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: raftsafe}
            exp_annotations:
              summary: One zone holds a majority of the voters in raftsafe while another zone is available.
              remedy: Move one of that zone's voters with safe replace, because losing the zone would cost the quorum. safe --store-namespace raftsafe doctor prints the command.
      - {alertname: RaftsafeZoneHoldsMajority, eval_time: 45m}

  - name: one full volume of three and a repair wake nobody
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x400'}
      - {series: 'raftsafe_volume_full{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_disk_trouble{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
      - {series: 'raftsafe_disk_repairing{namespace="raftsafe", pod="safe-0"}', values: '1x400'}
    promql_expr_test:
      - {expr: 'ALERTS{severity="critical"}', eval_time: 1h, exp_samples: []}

  - name: two pods disappear, then the third, while another store stays healthy
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x30 stale _x29 1x20'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '1x10 stale _x49 1x20'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2"}', values: '1x10 stale _x49 1x20'}
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x30 stale _x29 3x20'}
      - {series: 'raftsafe_quorum{namespace="raftsafe", pod="safe-0"}', values: '1x10 0x19 stale _x29 1x20'}
      - {series: 'up{job="safe-admin", namespace="other", pod="safe-0"}', values: '1x80'}
      - {series: 'raftsafe_quorum{namespace="other", pod="safe-0"}', values: '1x80'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsafeNoQuorum", namespace="raftsafe"}', value: 1}
          - {labels: '{alertname="RaftsafeMemberMissing", namespace="raftsafe"}', value: 1}
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="RaftsafeNoQuorum", namespace="raftsafe"}', value: 1}
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="RaftsafeNoQuorum", namespace="raftsafe"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 62m, exp_samples: []}

  - name: no pod was ever discovered
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="other", pod="safe-0"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RaftsafeNoQuorum", namespace="raftsafe"}', value: 1}

  - name: a rolling update in which each pod is gone for three minutes, and returns with a new address
    interval: 1m
    input_series:
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2", instance="old"}', values: '1x9 stale'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2", instance="new"}', values: '_x13 1x30'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1", instance="old"}', values: '1x12 stale'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1", instance="new"}', values: '_x16 1x30'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0", instance="old"}', values: '1x15 stale'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0", instance="new"}', values: '_x19 1x30'}
      - {series: 'kube_statefulset_replicas{namespace="raftsafe", statefulset="safe"}', values: '3x40'}
      - {series: 'kube_deployment_status_replicas_available{namespace="raftsafe", deployment="safe-control"}', values: '2x9 1x9 2x20'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 40m, exp_samples: []}

  - name: a pod is recreated every four minutes and never starts
    interval: 1m
    input_series:
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '1x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2", instance="0"}', values: '_x1 0x2 stale'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2", instance="1"}', values: '_x5 0x2 stale'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2", instance="2"}', values: '_x9 0x2 stale'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="RaftsafeMemberMissing", namespace="raftsafe"}', value: 1}

  - name: the leader cannot be scraped, but its followers are in contact with it
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-1"}', values: '1x40'}
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-2"}', values: '1x10 0x30'}
      - {series: 'raftsafe_voters{namespace="raftsafe", pod="safe-0"}', values: '3x40'}
      - {series: 'raftsafe_quorum{namespace="raftsafe", pod="safe-0"}', values: '1x40'}
      - {series: 'raftsafe_leader{namespace="raftsafe", pod="safe-0"}', values: '0x40'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsafeNodeDown", namespace="raftsafe"}', value: 1}

  - name: safe-control has no replica in one store and is deleted in another; a StatefulSet elsewhere only shares the name
    interval: 1m
    input_series:
      - {series: 'up{job="safe-admin", namespace="raftsafe", pod="safe-0"}', values: '1x40'}
      - {series: 'kube_statefulset_replicas{namespace="raftsafe", statefulset="safe"}', values: '3x40'}
      - {series: 'kube_deployment_status_replicas_available{namespace="raftsafe", deployment="safe-control"}', values: '2x10 0x10 1x10'}
      - {series: 'up{job="safe-admin", namespace="other", pod="safe-0"}', values: '1x40'}
      - {series: 'kube_statefulset_replicas{namespace="other", statefulset="safe"}', values: '3x40'}
      - {series: 'kube_deployment_status_replicas_available{namespace="other", deployment="safe-control"}', values: '2x10 stale'}
      - {series: 'kube_statefulset_replicas{namespace="unrelated", statefulset="safe"}', values: '1x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="RaftsafeControlDown", namespace="raftsafe"}', value: 1}
          - {labels: '{alertname="RaftsafeControlDown", namespace="other"}', value: 1}
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RaftsafeControlDown", namespace="other"}', value: 1}
---
# A longer interval, because evaluating two days minute by minute is slow.
rule_files: [rules.yaml]
evaluation_interval: 30m
tests:
  - name: no backup for two days
    interval: 1m
    input_series:
      - {series: 'raftsafe_backup_made_timestamp_seconds{namespace="old", pod="safe-0"}', values: '3600x3200'}
      - {series: 'raftsafe_backup_made_timestamp_seconds{namespace="old", pod="safe-1"}', values: '60x3200'}
    alert_rule_test:
      - {alertname: RaftsafeBackupOld, eval_time: 48h}
      - alertname: RaftsafeBackupOld
        eval_time: 51h
        exp_alerts:
          - exp_labels: {severity: warning, namespace: old}
            exp_annotations:
              summary: The latest verified backup of the store in old is 2d 2h 0m 0s old.
              remedy: Take a backup now with safe --store-namespace old backup save FILE --verify. Then read the log of the failed backup Job, which you can find with kubectl -n old get jobs,pods -l app.kubernetes.io/component=backup.
