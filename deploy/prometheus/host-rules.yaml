# The alerts about hosts, and about their mounts, storage, services, copies and backups. Load this file beside rules.yaml,
# which explains the labels `job` and `cluster`. Every server counts these figures for the whole cluster.
groups:
  - name: volstore-hosts
    rules:
      # These kinds of problems have an alert below, so VolstoreProblem in rules.yaml leaves them out.
      - record: volstore:host_problems
        expr: >-
          volstore_problems{kind=~"mount-broken|mount-missing|unmount-stuck|start-refused|host-volume-unavailable"}
          or volstore_problems{kind=~"node-down|storage-fault|disk-gone|plugin-unhealthy|schedule-fails"}
          or volstore_problems{kind=~"service-down|service-failing|standbys-blocked|no-standby|standby-unfit"}
          or volstore_problems{kind=~"several-writers|address-shared|failover-blocked|failover-paused|fence-device"}
          or volstore_problems{kind=~"one-good-copy|no-usable-copy|copies-in-doubt|volume-frozen|split-brain"}
          or volstore_problems{kind=~"copy-stuck|copy-needs-reset"}
          or volstore_problems{kind=~"backup-old|backup-damaged|backup-fails|backup-empty|backups-inconsistent"}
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
