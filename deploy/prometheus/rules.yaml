# The alerts that every cluster needs. A cluster with node agents also needs host-rules.yaml.
#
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
          action: >-
            give the targets of each cluster their own label `cluster`, as scrape.yaml shows; after a takeover, bring the
            retired servers back
      - alert: VolstoreServerDown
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
          summary: server {{ $labels.instance }} acknowledges nothing
          action: "`volstore operator health` says why (a full, failed or slow disk, or a takeover)"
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
      - alert: VolstoreLearnerBehind
        expr: volstore_raft_peer_lag_seconds * on (job, instance, peer) group_left (site) volstore_raft_peer_learner > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the learner {{ $labels.peer }} in {{ $labels.site }} lacks the writes of {{ $value }} s"
          action: a takeover would lose those writes; check that server, and the link to its site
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
        # This covers every kind of problem, also those of later releases. It leaves a kind out only while
        # host-rules.yaml is loaded, and has an alert for that kind.
        expr: max by (job, cluster, kind) (volstore_problems{weight="problem"} unless volstore:host_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "volstore has {{ $value }} problems of the kind {{ $labels.kind }}"
          action: "`volstore status` names them and the cures"
      - alert: VolstoreHostRulesMissing
        # Only a cluster with node agents has the first metric, and only host-rules.yaml records the second.
        expr: count by (job, cluster) (volstore_services_down) unless on (job, cluster) volstore:host_problems
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: the cluster has node agents, but Prometheus lacks the alerts about their volumes and services
          action: copy host-rules.yaml beside rules.yaml, add it to `rule_files`, and reload Prometheus
