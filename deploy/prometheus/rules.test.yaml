# promtool test rules deploy/prometheus/rules.test.yaml
rule_files: [rules.yaml, host-rules.yaml]
evaluation_interval: 1m

tests:
  - name: A healthy cluster behind a proxy that checks it alarms nobody
    interval: 1m
    input_series:
      - {series: 'up{job="volstore", instance="s1"}', values: 1x240}
      - {series: 'up{job="volstore", instance="s2"}', values: 1x240}
      - {series: 'volstore_raft_is_leader{job="volstore", instance="s1"}', values: 1x240}
      - {series: 'volstore_raft_is_leader{job="volstore", instance="s2"}', values: 0x240}
      - {series: 'volstore_raft_fault{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_log_fault{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_raft_has_reserve{job="volstore", instance="s1"}', values: 1x240}
      - {series: 'volstore_raft_peer_lag_entries{job="volstore", instance="s1", peer="s2"}', values: 12x240}
      - {series: 'volstore_raft_term{job="volstore", instance="s1"}', values: 3x240}
      - {series: 'volstore_disk_free_bytes{job="volstore", instance="s1"}', values: 8e10x240}
      - {series: 'volstore_disk_bytes{job="volstore", instance="s1"}', values: 1e11x240}
      - {series: 'volstore_disk_free_inodes{job="volstore", instance="s1"}', values: 900x240}
      - {series: 'volstore_disk_inodes{job="volstore", instance="s1"}', values: 1000x240}
      - {series: 'volstore_tls_certificate_expires{job="volstore", instance="s1"}', values: 31536000x240}
      - {series: 'volstore_last_backup_seconds{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_raft_sync_seconds_bucket{job="volstore", instance="s1", le="0.01"}', values: 0+40x240}
      - {series: 'volstore_raft_sync_seconds_bucket{job="volstore", instance="s1", le="+Inf"}', values: 0+40x240}
      - {series: 'volstore_host_mounts_broken{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_host_mounts_missing{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_host_volumes_unavailable{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_host_down_with_volumes{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_plugins_unhealthy{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_host_teardowns_stuck{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_host_operations_failing{job="volstore", instance="s1"}', values: 0x240}
      # HAProxy asks twice a second who leads, and Nomad's command line for what isn't done here.
      - {series: 'volstore_http_requests_total{job="volstore", instance="s2", code="503", route="/v1/agent/health/leader"}', values: 0+120x240}
      - {series: 'volstore_http_requests_total{job="volstore", instance="s2", code="501", route="/v1/volumes/snapshot"}', values: 0+120x240}
    promql_expr_test: [{expr: 'ALERTS{alertstate="firing"}', eval_time: 4h}]

  - name: What goes wrong is said
    interval: 1m
    input_series:
      - {series: 'up{job="volstore", instance="s2"}', values: 0x240}
      - {series: 'volstore_raft_is_leader{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_raft_fault{job="volstore", instance="s1"}', values: 1x240}
      - {series: 'volstore_log_fault{job="volstore", instance="s1"}', values: 1x240}
      - {series: 'volstore_raft_has_reserve{job="volstore", instance="s1"}', values: 0x240}
      - {series: 'volstore_raft_peer_lag_entries{job="volstore", instance="s1", peer="s2"}', values: 20000x240}
      - {series: 'volstore_raft_peer_lag_seconds{job="volstore", instance="s1", peer="s4"}', values: 30x240}
      - {series: 'volstore_raft_peer_learner{job="volstore", instance="s1", peer="s4", site="dc2"}', values: 1x240}
      - {series: 'volstore_raft_term{job="volstore", instance="s1"}', values: 0+1x240}
      - {series: 'volstore_tls_certificate_expires{job="volstore", instance="s1"}', values: 864000x240}
      - {series: 'volstore_raft_sync_seconds_bucket{job="volstore", instance="s1", le="0.1"}', values: 0x240}
      - {series: 'volstore_raft_sync_seconds_bucket{job="volstore", instance="s1", le="0.4"}', values: 0+40x240}
      - {series: 'volstore_raft_sync_seconds_bucket{job="volstore", instance="s1", le="+Inf"}', values: 0+40x240}
      - {series: 'volstore_http_requests_total{job="volstore", instance="s1", code="500", route="/v1/volumes"}', values: 0+120x240}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="VolstoreCertificateExpires"}', value: 1}
          - {labels: '{alertname="VolstoreDiskSpace"}', value: 1}
          - {labels: '{alertname="VolstoreErrors"}', value: 1}
          - {labels: '{alertname="VolstoreLag"}', value: 1}
          - {labels: '{alertname="VolstoreLearnerBehind"}', value: 1}
          - {labels: '{alertname="VolstoreLeaderFlaps"}', value: 1}
          - {labels: '{alertname="VolstoreLogNotWritten"}', value: 1}
          - {labels: '{alertname="VolstoreNoBackup"}', value: 1}
          - {labels: '{alertname="VolstoreNoLeader"}', value: 1}
          - {labels: '{alertname="VolstoreServerDown"}', value: 1}
          - {labels: '{alertname="VolstoreNotAcknowledging"}', value: 1}
          - {labels: '{alertname="VolstoreSlowSync"}', value: 1}

  - name: A problem of volumes alarms once, whichever servers count it, and only while it lasts
    interval: 1m
    input_series:
      - {series: 'volstore_host_mounts_broken{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_host_mounts_broken{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_host_mounts_missing{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_host_mounts_missing{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_host_starts_refused{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_host_volumes_unavailable{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_host_down_with_volumes{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_host_down_with_volumes{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_snapshot_schedules_failing{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_plugins_unhealthy{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_plugins_unhealthy{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_host_teardowns_stuck{instance="s1"}', values: 1x19 0x10}
      - {series: 'volstore_host_teardowns_stuck{instance="s2"}', values: 1x19 0x10}
      - {series: 'volstore_host_operations_failing{instance="s1"}', values: 0x30}
      - {series: 'volstore_host_operations_failing{instance="s2"}', values: 0x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="VolstoreMountBroken"}', value: 1}
          - {labels: '{alertname="VolstoreNodeDownWithVolumes"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="VolstoreMountBroken"}', value: 1}
          - {labels: '{alertname="VolstoreNodeDownWithVolumes"}', value: 1}
          - {labels: '{alertname="VolstorePluginUnhealthy"}', value: 1}
          - {labels: '{alertname="VolstoreVolumeNotMounted"}', value: 1}
          - {labels: '{alertname="VolstoreStartRefused"}', value: 1}
          - {labels: '{alertname="VolstoreHostVolumeUnavailable"}', value: 1}
          - {labels: '{alertname="VolstoreVolumeStuck"}', value: 1}
          - {labels: '{alertname="VolstoreSnapshotsFailing"}', value: 1}
      - expr: ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"}
        eval_time: 22m

  - name: Overdue and damaged backups of volumes alarm soon, and doubtful ones after an hour
    interval: 1m
    input_series:
      - {series: 'volstore_volume_backups_overdue{instance="s1"}', values: 1x70}
      - {series: 'volstore_volume_backups_damaged{instance="s1"}', values: 1x70}
      - {series: 'volstore_volume_backups_doubtful{instance="s1"}', values: 1x70}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~"VolstoreVolumeBackup.*"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="VolstoreVolumeBackupOverdue"}', value: 1}
          - {labels: '{alertname="VolstoreVolumeBackupDamaged"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="VolstoreVolumeBackupDoubtful"})
        eval_time: 62m
        exp_samples:
          - {labels: '{alertname="VolstoreVolumeBackupDoubtful"}', value: 1}

  - name: A storage that all servers find nearly full or faulty alarms once
    interval: 1m
    input_series:
      - {series: 'volstore_storage_nearly_full{instance="s1"}', values: 1x10}
      - {series: 'volstore_storage_nearly_full{instance="s2"}', values: 1x10}
      - {series: 'volstore_storage_faults{instance="s1"}', values: 2x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~"VolstoreStorage.*"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="VolstoreStorageNearlyFull"}', value: 1}
          - {labels: '{alertname="VolstoreStorageFault"}', value: 1}

  - name: A nearly full volume alarms once by its name, and so does an abnormal one
    interval: 1m
    input_series:
      - {series: 'volstore_volume_nearly_full{instance="s1", namespace="default", volume="db1"}', values: 1x10}
      - {series: 'volstore_volume_nearly_full{instance="s2", namespace="default", volume="db1"}', values: 1x10}
      - {series: 'volstore_volume_nearly_full{instance="s1", namespace="default", volume="db2"}', values: 0x10}
      - {series: 'volstore_volumes_abnormal{instance="s1"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname, volume) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="VolstoreVolumeNearlyFull", volume="db1"}', value: 1}
          - {labels: '{alertname="VolstoreVolumeAbnormal"}', value: 1}

  - name: A service that is down or keeps failing alarms within minutes, and one without a standby later
    interval: 1m
    input_series:
      - {series: 'volstore_services_down{instance="s1"}', values: 1x20}
      - {series: 'volstore_services_failing{instance="s1"}', values: 1x20}
      - {series: 'volstore_services_without_standby{instance="s1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="VolstoreServiceDown"}', value: 1}
          - {labels: '{alertname="VolstoreServiceFailing"}', value: 1}
      - expr: count(ALERTS{alertstate="firing", alertname="VolstoreNoStandby"})
        eval_time: 18m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: A blocked failover and a fenced host alarm within minutes, and an unfit one later
    interval: 1m
    input_series:
      - {series: 'volstore_failover_blocked{instance="s1"}', values: 1x20}
      - {series: 'volstore_failover_fences{instance="s1", state="off"}', values: 1x20}
      - {series: 'volstore_failover_unfit{instance="s1"}', values: 0x20}
      - {series: 'volstore_failover_paused{instance="s1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="VolstoreFailoverBlocked"}', value: 1}
          - {labels: '{alertname="VolstoreHostPoweredOff"}', value: 1}
      - expr: count(ALERTS{alertstate="firing", alertname="VolstoreFailoverUnfit"})
        eval_time: 18m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: A volume without a usable copy alarms within minutes, and one good copy only if it outlasts a reboot
    interval: 1m
    input_series:
      - {series: 'volstore_volumes_one_copy{instance="s1"}', values: 1x20}
      - {series: 'volstore_volumes_no_copy{instance="s1"}', values: 1x20}
      - {series: 'volstore_volumes_copy_stuck{instance="s1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="VolstoreNoUsableCopy"}', value: 1}
          - {labels: '{alertname="VolstoreCopyStuck"}', value: 1}
      - expr: count(ALERTS{alertstate="firing", alertname="VolstoreOneGoodCopy"})
        eval_time: 12m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: Any kind of problem alarms, unless it has an alert of its own, and no notice does
    interval: 1m
    input_series:
      - {series: 'volstore_problems{instance="s1", kind="of-a-later-release", weight="problem"}', values: 1x10}
      - {series: 'volstore_problems{instance="s2", kind="of-a-later-release", weight="problem"}', values: 1x10}
      - {series: 'volstore_problems{instance="s1", kind="turn-stuck", weight="problem"}', values: 0x10}
      - {series: 'volstore_problems{instance="s1", kind="one-good-copy", weight="problem"}', values: 1x10}
      - {series: 'volstore_problems{instance="s1", kind="no-backup", weight="notice"}', values: 9x10}
    promql_expr_test:
      - expr: count by (kind) (ALERTS{alertstate="firing", alertname="VolstoreProblem"})
        eval_time: 7m
        exp_samples:
          - {labels: '{kind="of-a-later-release"}', value: 1}

  - name: A healthy cluster neither hides nor shares the alerts of another, even if all servers of that one are down
    interval: 1m
    input_series:
      - {series: 'up{job="volstore", cluster="well", instance="w1"}', values: 1x240}
      - {series: 'volstore_raft_is_leader{job="volstore", cluster="well", instance="w1"}', values: 1x240}
      - {series: 'volstore_cluster_info{job="volstore", cluster="well", instance="w1", id="1"}', values: 1x240}
      - {series: 'volstore_last_backup_seconds{job="volstore", cluster="well", instance="w1"}', values: 0x240}
      - {series: 'volstore_services_down{job="volstore", cluster="well", instance="w1"}', values: 0x240}
      - {series: 'volstore_problems{job="volstore", cluster="well", instance="w1", kind="service-down", weight="problem"}', values: 0x240}
      - {series: 'up{job="volstore", cluster="sick", instance="s1"}', values: 1x240}
      - {series: 'volstore_raft_is_leader{job="volstore", cluster="sick", instance="s1"}', values: 0x240}
      - {series: 'volstore_cluster_info{job="volstore", cluster="sick", instance="s1", id="2"}', values: 1x240}
      - {series: 'volstore_last_backup_seconds{job="volstore", cluster="sick", instance="s1"}', values: -90000x240}
      - {series: 'volstore_services_down{job="volstore", cluster="sick", instance="s1"}', values: 1x240}
      - {series: 'volstore_problems{job="volstore", cluster="sick", instance="s1", kind="service-down", weight="problem"}', values: 1x240}
      - {series: 'up{job="volstore", cluster="off", instance="o1"}', values: 0x240}
      - {series: 'up{job="staging", instance="j1"}', values: 1x10 0x230}
      - {series: 'volstore_raft_is_leader{job="staging", instance="j1"}', values: 1x10 stale}
      - {series: 'up{job="no-volstore", instance="x1"}', values: 0x240}
    promql_expr_test:
      - expr: count by (alertname, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="VolstoreNoLeader", job="volstore", cluster="sick"}', value: 1}
          - {labels: '{alertname="VolstoreNoBackup", job="volstore", cluster="sick"}', value: 1}
          - {labels: '{alertname="VolstoreServiceDown", job="volstore", cluster="sick"}', value: 1}
          - {labels: '{alertname="VolstoreNoLeader", job="volstore", cluster="off"}', value: 1}
          - {labels: '{alertname="VolstoreNoBackup", job="volstore", cluster="off"}', value: 1}
          - {labels: '{alertname="VolstoreServerDown", job="volstore", cluster="off"}', value: 1}
          - {labels: '{alertname="VolstoreNoLeader", job="staging"}', value: 1}

  - name: Two clusters under the same labels are pointed out
    interval: 1m
    input_series:
      - {series: 'volstore_raft_is_leader{instance="a1"}', values: 1x20}
      - {series: 'volstore_cluster_info{instance="a1", id="1"}', values: 1x20}
      - {series: 'volstore_cluster_info{instance="b1", id="2"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="VolstoreClustersMixed"}', value: 1}

  - name: A Prometheus that scrapes no server at all alarms
    interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="VolstoreNoLeader"}', value: 1}
