# Hourly backups on their own volume. For S3-compatible storage set VOLSTORE_BACKUP_TO in volstore.yaml instead, and AWS_*.
# They contain secrets: restrict access to the volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: volstore-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: volstore-backup
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            fsGroup: 10001
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: volstore:0.9.0
              command: [/bin/sh, -ec]
              args:
                - |
                  volstore operator backup save "/backups/volstore-$(date -u +%Y%m%dT%H%M%SZ).snap"
                  volstore operator backup prune --keep=336h /backups
              env:
                - {name: VOLSTORE_ADDR, value: "https://volstore:4646"}
                - {name: VOLSTORE_CACERT, value: /etc/volstore/tls/ca.pem}
                # A token whose policy is operator { capabilities = ["snapshot-save"] }.
                - name: VOLSTORE_TOKEN
                  valueFrom: {secretKeyRef: {name: volstore-backup, key: token}}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tls, mountPath: /etc/volstore/tls, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: volstore-backups}
            - name: tls
              secret: {secretName: volstore-tls, defaultMode: 0440, items: [{key: ca.pem, path: ca.pem}]}
