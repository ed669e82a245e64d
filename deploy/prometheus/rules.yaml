# The servers of one cluster are those with the same labels `job` and `cluster` (see scrape.yaml). These labels come
# from Prometheus, so that they still name a cluster whose servers are all down.
groups:
  - name: volstore
    rules:
      - alert: VolstoreNoLeader
        # Under another job's name, a target that is down counts as a server if it answered as one within a day.
        expr: >-
          count by (job, cluster) (volstore_raft_is_leader or up{job="volstore"}
          or (up and on (job, instance) max_over_time(volstore_raft_is_leader[1d])))
          unless sum by (job, cluster) (volstore_raft_is_leader) > 0
          or absent(up{job="volstore"} or volstore_raft_is_leader)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: volstore has no leader; writes and default reads fail
          action: run `volstore operator health`; a majority of the voters must run and reach each other
      - alert: VolstoreClustersMixed
        expr: count by (job, cluster) (count by (job, cluster, id) (volstore_cluster_info)) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "servers of {{ $value }} clusters have the same labels, so one cluster can hide the other's alerts"
          action: give the targets of each cluster their own label `cluster`, as scrape.yaml shows
      - alert: VolstoreNodeDown
        expr: up{job="volstore"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: server {{ $labels.instance }} doesn't answer
          action: >-
            look at its log; with three servers no other one may be lost now. A server that was removed, or that found its
            state to differ from its leader's, stops and says so there: keep its data, and replace it
      - alert: VolstoreNotAcknowledging
        expr: volstore_raft_fault == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: server {{ $labels.instance }} can't write to its disk and acknowledges nothing
          action: "`volstore operator health` says why (a full, failed or slow disk)"
      - alert: VolstoreLogNotWritten
        expr: volstore_log_fault == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: the log of server {{ $labels.instance }} can't be written as it comes
          action: "`volstore operator health` says why (stderr is full, broken or not read); the server goes on without it"
      - alert: VolstoreLag
        expr: volstore_raft_peer_lag_entries > 10000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} log entries behind its leader"
          action: its disk or its network is too slow for the load
      - alert: VolstoreSlowSync
        expr: >-
          histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(volstore_raft_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: one sync in a hundred on {{ $labels.instance }} takes more than {{ $value }} s
          action: writes wait for it; see what else uses the disk
      - alert: VolstoreDiskSpace
        expr: >-
          volstore_disk_free_bytes < 1e9 or volstore_disk_free_bytes < 0.1 * volstore_disk_bytes
          or volstore_disk_free_inodes < 0.1 * volstore_disk_inodes or volstore_raft_has_reserve == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: the disk of {{ $labels.instance }} is nearly full, or can have few more files
          action: make room; a server with a full disk stops acknowledging until there is room again
      - alert: VolstoreCertificateExpires
        expr: volstore_tls_certificate_expires - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: the certificate of {{ $labels.instance }}, or one of its authorities, expires within two weeks
          action: >-
            `volstore operator health` says which; make a new one (`volstore tls`), put it in its place, reload the
            server (SIGHUP)
      - alert: VolstoreNoBackup
        # A server forgets its last backup when it restarts, Prometheus doesn't.
        expr: >-
          count by (job, cluster) (volstore_raft_is_leader or up{job="volstore"})
          unless time() - max by (job, cluster) (max_over_time(volstore_last_backup_seconds[1d])) <= 86400
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: no registry backup was made for a day
          action: >-
            look at `volstore operator backup schedule` and volstore-backup.timer, or run
            `volstore operator backup save FILE`
      - alert: VolstoreLeaderFlaps
        expr: increase(volstore_raft_term[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} elections in ten minutes"
          action: look for a network that loses packets, a machine that pauses, or time-outs that are too short
      - alert: VolstoreErrors
        # Without what is answered so by design: health checks of servers that don't lead, and what only Nomad does (501).
        expr: >-
          sum by (job, cluster, instance) (
          rate(volstore_http_requests_total{code=~"5..", code!="501", route!~"/v1/agent/health.*"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value }} requests a second with an error of its own"
          action: its log names each by its request id
      # Every server counts these for the whole cluster.
      - alert: VolstoreProblem
        # This covers every kind of problem, also those of later releases, except the kinds with an alert below.
        expr: >-
          max by (job, cluster, kind) (volstore_problems{weight="problem",
          kind!~"mount-broken|mount-missing|unmount-stuck|start-refused|host-volume-unavailable|node-down",
          kind!~"storage-fault|disk-gone|plugin-unhealthy|schedule-fails|service-down|service-failing|standbys-blocked",
          kind!~"no-standby|standby-unfit|several-writers|address-shared|failover-blocked|failover-paused|fence-device",
          kind!~"one-good-copy|no-usable-copy|copies-in-doubt|volume-frozen|split-brain|copy-stuck|copy-needs-reset",
          kind!~"backup-old|backup-damaged|backup-fails|backup-empty|backups-inconsistent"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "volstore has {{ $value }} problems of the kind {{ $labels.kind }}"
          action: "`volstore status` names them and the cures"
      - alert: VolstoreMountBroken
        expr: max by (job, cluster) (volstore_host_mounts_broken) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} mounted volumes don't work, as with a dead file system"
          action: >-
            `volstore operator health` names them; repair the storage, stop their users, then unmount and mount again
      - alert: VolstoreVolumeNearlyFull
        expr: max by (job, cluster, namespace, volume) (volstore_volume_nearly_full) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.volume "a volume" }} has used 90% of its bytes or inodes'
          action: >-
            free space in it, or grow it with `volstore volume expand`; `GET /v1/volumes/usage?namespace=*` lists the fullest
      - alert: VolstoreStorageNearlyFull
        expr: max by (job, cluster) (volstore_storage_nearly_full) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} exports, folders or volume groups have used 80% of their space, inodes or metadata"
          action: "`volstore operator health` names them, and the commands that free room"
      - alert: VolstoreStorageFault
        expr: max by (job, cluster) (volstore_storage_faults) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "storages have {{ $value }} faults, such as a missing disk or a volume whose data is gone"
          action: "`volstore operator health` names each, with its cure"
      - alert: VolstoreVolumeAbnormal
        expr: max by (job, cluster) (volstore_volumes_abnormal) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "plugins find {{ $value }} mounted volumes abnormal"
          action: "`volstore operator health` names them, with their plugins' reasons"
      - alert: VolstoreVolumeNotMounted
        expr: max by (job, cluster) (volstore_host_mounts_missing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volumes are claimed but not mounted"
          action: >-
            `volstore operator health` names them, their nodes and the reasons
      - alert: VolstoreStartRefused
        expr: max by (job, cluster) (volstore_host_starts_refused) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} containers or mounts are down, as they are refused their volumes"
          action: "`volstore operator health` names them, their nodes and the refusals"
      - alert: VolstoreHostVolumeUnavailable
        expr: max by (job, cluster) (volstore_host_volumes_unavailable) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} host volumes are unavailable"
          action: >-
            `volstore operator health` names them and their nodes; stop their services, as the empty paths may be writable
      - alert: VolstoreNodeDownWithVolumes
        expr: max by (job, cluster) (volstore_host_down_with_volumes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes are down and keep volumes that no other node can have"
          action: >-
            `volstore operator health` names them; start each again, or make sure that it is off and then fence it
      - alert: VolstoreServiceDown
        expr: max by (job, cluster) (volstore_services_down) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} services of volstore run should run and don't"
          action: >-
            `volstore operator health` names each, with the cause and what to do
      - alert: VolstoreServiceFailing
        expr: max by (job, cluster) (volstore_services_failing) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} services of volstore run keep failing"
          action: >-
            `volstore operator health` names the last failure and its host; read the log of `volstore run` there
      - alert: VolstoreNoStandby
        expr: max by (job, cluster) (volstore_services_without_standby) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} automatic volumes have no standby that could take them"
          action: >-
            `volstore operator health` names them; start `volstore run` on another host, or remove its obstacle
      - alert: VolstoreOneGoodCopy
        expr: max by (job, cluster) (volstore_volumes_one_copy) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicated volumes have only one good copy"
          action: >-
            `volstore status` says whether to wait, to start a host, or to replace a copy
      - alert: VolstoreNoUsableCopy
        expr: max by (job, cluster) (volstore_volumes_no_copy) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicated volumes are frozen, split, or without a usable copy"
          action: >-
            `volstore status` names them and the cures
      - alert: VolstoreCopyStuck
        expr: max by (job, cluster) (volstore_volumes_copy_stuck) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicated volumes have a host that is stuck or needs a reset"
          action: >-
            `volstore status` names the hosts
      - alert: VolstoreFailoverBlocked
        expr: max by (job, cluster) (volstore_failover_blocked) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "services wait for {{ $value }} nodes that are down and can't be fenced"
          action: >-
            `volstore operator health` says why; if a host is certainly off, fence it by hand
      - alert: VolstoreHostPoweredOff
        expr: max by (job, cluster) (volstore_failover_fences{state="off"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts were switched off by their fence programs"
          action: >-
            `volstore operator failover status` names them; find out why each fell silent, then switch it on
      - alert: VolstoreFailoverUnfit
        expr: max by (job, cluster) (volstore_failover_unfit + volstore_failover_paused) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "automatic failover is paused, or would fail"
          action: >-
            `volstore operator health` says why
      - alert: VolstorePluginUnhealthy
        expr: max by (job, cluster) (volstore_plugins_unhealthy) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} plugins have no healthy instance, so their volumes can't be mounted"
          action: >-
            `volstore operator health` names them, and `volstore plugin status --verbose ID` says what their nodes report
      - alert: VolstoreSnapshotsFailing
        expr: max by (job, cluster) (volstore_snapshot_schedules_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the scheduled snapshots of {{ $value }} volumes fail or are late, or old ones can't be deleted"
          action: >-
            `volstore operator health` names them and the errors
      - alert: VolstoreVolumeBackupOverdue
        expr: max by (job, cluster) (volstore_volume_backups_overdue) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} volumes have had no good backup for two periods of their schedules"
          action: >-
            `volstore operator health` names them and the errors
      - alert: VolstoreVolumeBackupDamaged
        expr: max by (job, cluster) (volstore_volume_backups_damaged) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the backups of {{ $value }} volumes are damaged"
          action: >-
            `volstore operator health` names them, and says how to repair them or give them up
      - alert: VolstoreVolumeBackupDoubtful
        expr: max by (job, cluster) (volstore_volume_backups_doubtful) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the last backups of {{ $value }} volumes have failed, are empty, or are inconsistent"
          action: >-
            `volstore operator health` names them and the cures
      - alert: VolstoreVolumeStuck
        expr: max by (job, cluster) (volstore_host_teardowns_stuck + volstore_host_operations_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "volumes can't leave their nodes, or a controller's calls keep failing"
          action: >-
            `volstore operator health` names them and the errors
