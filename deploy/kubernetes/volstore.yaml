# First create the members' certificates, their keys for data at rest, the key of the registry backups, and the secret
# of the first token. Keep ca-key.pem and the file token where they are created. Store backup.keys outside the cluster,
# because no backup can be restored without that file:
#   volstore tls ca create
#   for n in 0 1 2; do
#     volstore tls cert create --server --name volstore-$n --host volstore-$n.volstore-raft --host volstore
#     volstore keys create data-volstore-$n.keys
#   done
#   volstore keys create backup.keys
#   kubectl -n volstore create secret generic volstore-tls --from-file=ca.pem --from-file=backup.keys \
#     $(ls server-volstore-*.pem data-volstore-*.keys | sed s/^/--from-file=/)
#   (umask 077; python3 -c 'import uuid; print(uuid.uuid4(), end="")' > token)
#   kubectl -n volstore create secret generic volstore-first-token \
#     --from-literal=VOLSTORE_ACL_BOOTSTRAP_HASH=$(sha256sum token | cut -c-64)
# Then
#   kubectl -n volstore apply -f deploy/kubernetes/
# and once, for the first token: volstore acl bootstrap --address volstore --ca-cert ca.pem token
# If a pod loses its disk, follow "A pod that has lost its disk" in docs/setups/installing.md.
apiVersion: v1
kind: Service
metadata:
  name: volstore-raft
  labels: {app.kubernetes.io/name: volstore}
spec:
  # The members' own names. They must resolve before a pod is ready; otherwise the three would wait for each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: volstore}
  ports:
    - {name: raft, port: 4647}
    - {name: http, port: 4646}
---
apiVersion: v1
kind: Service
metadata:
  name: volstore
  labels: {app.kubernetes.io/name: volstore}
spec:
  selector: {app.kubernetes.io/name: volstore}
  ports:
    - {name: http, port: 4646, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: volstore
spec:
  # One at a time: two of three are the quorum.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: volstore}
---
# Only members reach the raft port. It takes a network plugin that knows policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: volstore
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: volstore}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 4646}]
    - ports: [{port: 4647}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: volstore}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: volstore
  labels: {app.kubernetes.io/name: volstore}
spec:
  serviceName: volstore-raft
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # A pod that has just become ready may still be catching up, so the next one must wait.
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: volstore}
  template:
    metadata:
      labels: {app.kubernetes.io/name: volstore}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "4646", prometheus.io/scheme: https, prometheus.io/path: /v1/metrics}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # The variables of services would look like our settings, and cause warnings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: volstore}
      containers:
        - name: volstore
          image: volstore:0.9.0
          ports:
            - {name: http, containerPort: 4646}
            - {name: raft, containerPort: 4647}
          env:
            - name: VOLSTORE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: VOLSTORE_HTTP_ADVERTISE
              value: $(VOLSTORE_NAME).volstore-raft:4646
            - name: VOLSTORE_SERVERS
              value: "volstore-0=volstore-0.volstore-raft:4647,volstore-1=volstore-1.volstore-raft:4647,\
                volstore-2=volstore-2.volstore-raft:4647"
            - {name: VOLSTORE_TLS_CA_FILE, value: /etc/volstore/tls/ca.pem}
            - {name: VOLSTORE_TLS_CERT_FILE, value: /etc/volstore/own/cert.pem}
            - {name: VOLSTORE_TLS_KEY_FILE, value: /etc/volstore/own/key.pem}
            - {name: VOLSTORE_ENCRYPTION_KEY_FILE, value: /etc/volstore/own/data.keys}
            - {name: VOLSTORE_BACKUP_KEY_FILE, value: /etc/volstore/own/backup.keys}
            - {name: VOLSTORE_TLS_HTTP, value: "true"}
            - {name: VOLSTORE_ACL_ENABLED, value: "true"}
            # The time-outs of `volstore setup`, with which a busy machine elects no leader needlessly.
            - {name: VOLSTORE_RAFT_MULTIPLIER, value: "2"}
          # This Secret exists only while a pod that has lost its disk joins again. Unlike a change of the variables above,
          # creating it restarts none of the other pods, which the cluster then needs for its majority.
          envFrom:
            - secretRef: {name: volstore-join, optional: true}
            # With this Secret, no other pod can make the first token. A cluster that has its token doesn't need it.
            - secretRef: {name: volstore-first-token, optional: true}
          # Alive: the process answers. A server without a leader is alive; a restart would not help.
          livenessProbe:
            httpGet: {path: /v1/agent/health/live, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Ready: it has a vote, acknowledges writes, and knows a leader.
          readinessProbe:
            httpGet: {path: /v1/agent/health/ready, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Reading a long log may take a while.
          startupProbe:
            httpGet: {path: /v1/agent/health/live, port: http, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 150
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/volstore}
            - {name: authority, mountPath: /etc/volstore/tls, readOnly: true}
            # Of the members' files each pod sees its own alone. It sees new ones once it is restarted:
            # kubectl -n volstore rollout restart statefulset/volstore
            - {name: members, mountPath: /etc/volstore/own/cert.pem, subPathExpr: server-$(VOLSTORE_NAME).pem, readOnly: true}
            - {name: members, mountPath: /etc/volstore/own/key.pem, subPathExpr: server-$(VOLSTORE_NAME)-key.pem, readOnly: true}
            - {name: members, mountPath: /etc/volstore/own/data.keys, subPathExpr: data-$(VOLSTORE_NAME).keys, readOnly: true}
            - {name: members, mountPath: /etc/volstore/own/backup.keys, subPathExpr: backup.keys, readOnly: true}
      volumes:
        - name: authority
          secret: {secretName: volstore-tls, defaultMode: 0440, items: [{key: ca.pem, path: ca.pem}]}
        - name: members
          secret: {secretName: volstore-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
