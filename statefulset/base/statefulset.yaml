apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: safe
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
spec:
  # Explicit, because the default is one.
  replicas: 3
  serviceName: safe-peers
  # Start all pods at once: a node is ready only with a quorum, which a sequential start would never reach. Updates
  # still replace one pod at a time, and wait until the previous one is ready, which means that it has caught up.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this field, a pod that is recreated out of turn gets the previous template, which may be the broken one.
    rollingUpdate: {}
  # A pod must be ready for this long before an update replaces the next one. It is longer than an election.
  minReadySeconds: 5
  revisionHistoryLimit: 5
  # Keep the volumes when the StatefulSet is deleted or scaled down.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raftsafe
        app.kubernetes.io/component: node
        app.kubernetes.io/part-of: raftsafe
        raftsafe.io/inject: "false"
      annotations:
        kubectl.kubernetes.io/default-container: node
        # Velero would copy these memory volumes, and `run` holds the root key. The other exists with a KMS plugin.
        # An overlay that sets this annotation must keep both in it.
        backup.velero.io/backup-volumes-excludes: run,kms-socket
    spec:
      priorityClassName: raftsafe-store
      serviceAccountName: safe-node
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The name of a missing pod is finally forwarded to the upstream resolver. If that does not respond, a lookup
      # takes 10 s or more. A node looks up only its peers, and retries automatically.
      dnsConfig:
        options:
          - name: timeout
            value: "1"
          - name: attempts
            value: "1"
      # Transferring leadership, moving sidecars and finishing requests takes seconds. The rest is for slow disks.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Pods have this label only while a member is replaced, so that its new pod gets a Kubernetes node to itself.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  raftsafe.io/keep-clear: "true"
            # The same for the zones that have more voters than another zone that can take the new pod.
            - topologyKey: topology.kubernetes.io/zone
              labelSelector:
                matchLabels:
                  raftsafe.io/keep-zone-clear: "true"
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: raftsafe
                    app.kubernetes.io/component: node
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: node
      initContainers:
        # Creates the store's identity once for all pods, or fetches the existing one, into memory.
        - name: identity
          image: localhost/raftsafe/node:0.12.0
          imagePullPolicy: IfNotPresent
          command: [safe-control, identity]
          env:
            - name: SAFE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SAFE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SAFE_DATA_DIR
              value: /var/lib/raftsafe/node
            - name: SAFE_IDENTITY_DIR
              value: /run/raftsafe/identity
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 512Mi
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: data
              mountPath: /var/lib/raftsafe
              readOnly: true
            - name: run
              mountPath: /run/raftsafe
            - name: api
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      containers:
        - name: node
          image: localhost/raftsafe/node:0.12.0
          imagePullPolicy: IfNotPresent
          env:
            - name: SAFE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SAFE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Short names, so that the manifests need neither the namespace nor the cluster domain.
            - name: SAFE_PEERS
              value: safe-0=safe-0.safe-peers:8300,safe-1=safe-1.safe-peers:8300,safe-2=safe-2.safe-peers:8300
            - name: SAFE_DATA_DIR
              value: /var/lib/raftsafe/node
            - name: SAFE_IDENTITY_DIR
              value: /run/raftsafe/identity
            - name: SAFE_SERVER_NAMES
              value: >-
                localhost,127.0.0.1,::1,$(SAFE_NAME).safe-peers,$(SAFE_NAME).safe-peers.$(SAFE_NAMESPACE),$(SAFE_NAME).safe-peers.$(SAFE_NAMESPACE).svc,$(SAFE_NAME).safe-peers.$(SAFE_NAMESPACE).svc.cluster.local,safe-delivery,safe-delivery.$(SAFE_NAMESPACE),safe-delivery.$(SAFE_NAMESPACE).svc,safe-delivery.$(SAFE_NAMESPACE).svc.cluster.local,safe-admin,safe-admin.$(SAFE_NAMESPACE),safe-admin.$(SAFE_NAMESPACE).svc,safe-admin.$(SAFE_NAMESPACE).svc.cluster.local
            - name: SAFE_ADMIN_SOCKET
              value: /run/raftsafe/admin/admin.sock
            - name: SAFE_ZONE_REPORT_FILE
              value: /run/raftsafe-zones/report
            - name: SAFE_VOLUME_REPORT_FILE
              value: /run/raftsafe-zones/volumes
            # Both are the defaults. They are explicit so that they also hold for the image of an earlier release.
            - name: SAFE_REQUIRE_POD_TOKENS
              value: "true"
            - name: SAFE_STRICT_REVEAL
              value: "true"
          ports:
            - name: peers
              containerPort: 8300
              protocol: TCP
            - name: delivery
              containerPort: 8400
              protocol: TCP
            - name: admin
              containerPort: 8500
              protocol: TCP
          # The probes' timeouts are long, so that load alone neither restarts a node nor makes it unready.
          # Reading the log of a full store takes time, so allow five minutes.
          startupProbe:
            httpGet:
              path: /livez
              port: admin
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 150
          # Checks only that the event loop runs: losing the quorum must not restart every pod.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 6
          # The node has a quorum, is a voter (so it has caught up), and its disk responds.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # No CPU limit: throttling delays heartbeats, which causes leader elections. So does half this request, on a
          # throttled virtual machine with busy neighbors.
          resources:
            requests:
              cpu: 200m
              # The kubelet first evicts the pods that use more than they request, whatever their priority. It also
              # counts active page cache. See "Sizing" in docs/operating.md.
              memory: 256Mi
            limits:
              # This barely holds a full store.
              memory: 4Gi
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: data
              mountPath: /var/lib/raftsafe
            - name: run
              mountPath: /run/raftsafe
            - name: api
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
            - name: raftsafe-zone-report
              mountPath: /run/raftsafe-zones
              readOnly: true
      volumes:
        # The identity and the admin socket: in memory, and deleted with the pod.
        - name: run
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
        # What a pod gets by default and a spare token, listed explicitly so that nothing else is mounted.
        - name: api
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 3600
              # For when the cluster's issuer or signing key is replaced: see node/raftsafe/node/kube/own_token.py.
              - serviceAccountToken:
                  path: token-spare
                  expirationSeconds: 600
              - configMap:
                  name: kube-root-ca.crt
                  items:
                    - key: ca.crt
                      path: ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
        # Has a file while safe-control reports a majority in one zone, for the metric raftsafe_zone_majority, and
        # another while a restart would lose the volumes, for raftsafe_restart_trouble. It is projected, and so in
        # memory: a hung disk must not block a scrape.
        - name: raftsafe-zone-report
          projected:
            sources:
              - configMap:
                  name: safe-replacement
                  optional: true
                  items:
                    - key: zones
                      path: report
                    - key: volumes
                      path: volumes
  volumeClaimTemplates:
    # With the defaults that the API server adds: the list is atomic, so a diff would report them as drift.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: raftsafe
          app.kubernetes.io/component: node
          app.kubernetes.io/part-of: raftsafe
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        # Room for two snapshots, the log between them and a reserve, for a store's maximum of 1 GiB of values.
        resources:
          requests:
            storage: 4Gi
