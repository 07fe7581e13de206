# The webhook's address. Pods that are not ready are excluded, because they have no certificate yet.
apiVersion: v1
kind: Service
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
  ports:
    - name: webhook
      port: 443
      targetPort: webhook
      protocol: TCP
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  # Both replicas serve the webhook. The one that holds the lease also runs the controller.
  replicas: 2
  revisionHistoryLimit: 5
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: control
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raftsafe
        app.kubernetes.io/component: control
        app.kubernetes.io/part-of: raftsafe
        raftsafe.io/inject: "false"
      annotations:
        kubectl.kubernetes.io/default-container: control
    spec:
      priorityClassName: raftsafe-store
      serviceAccountName: safe-control
      automountServiceAccountToken: false
      enableServiceLinks: false
      # It looks up every store node by name, even a missing one: see statefulset.yaml. Its lease lasts 15 s.
      dnsConfig:
        options:
          - name: timeout
            value: "1"
          - name: attempts
            value: "1"
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # Pods are admitted only while a replica runs, so replicas share a Kubernetes node only if there is no other.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: control
      # It is stateless, so a replica on a failed Kubernetes node is recreated without the usual five-minute wait.
      tolerations:
        - key: node.kubernetes.io/unreachable
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 20
      containers:
        - name: control
          image: localhost/raftsafe/control:0.12.0
          imagePullPolicy: IfNotPresent
          command: [safe-control, run]
          env:
            - name: SAFE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SAFE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SAFE_SIDECAR_IMAGE
              value: localhost/raftsafe/sidecar:0.12.0
            # How long a Kubernetes node must be down before its member gets a new pod and volume; "off" for never.
            - name: SAFE_REPLACE_AFTER
              value: 15m
            # A replica that the API server rejects asks here whether another works, and is unready if so.
            - name: SAFE_REPLICAS_ADDRESS
              value: safe-control.$(SAFE_NAMESPACE).svc:443
            - name: SAFE_CA_FILE
              value: /run/raftsafe/store/ca.crt
            - name: SAFE_TOKEN_FILE
              value: /run/raftsafe/store/token
            # The API servers of private GKE clusters reach pods only on 443 and 10250. With hostNetwork, the kubelet
            # uses 10250, so choose another port here and in `ports`, as `safe install --webhook-port` does.
            - name: SAFE_WEBHOOK_PORT
              value: "10250"
          ports:
            - name: webhook
              containerPort: 10250
              protocol: TCP
          # Slow is not dead. A restart or an empty Service would deny every pod, so the probes wait several times as
          # long as the API server. Reviews that it has given up are dropped, which limits what a probe waits behind.
          # Ready once it has a certificate that the API server can trust, unless it leaves admission to another replica.
          readinessProbe:
            httpGet:
              path: /readyz
              port: webhook
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: webhook
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 30
            failureThreshold: 4
          startupProbe:
            httpGet:
              path: /livez
              port: webhook
              scheme: HTTPS
            periodSeconds: 1
            timeoutSeconds: 30
            failureThreshold: 600
          # Keep serving until the API server sees that this pod is terminating, because a failed call denies a pod.
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # It keeps about 65 MiB resident. Issuing a certificate briefly adds a process of 36 MiB.
          # The CPU request lets one replica admit 20 pods a second, a controller's default rate, on a full machine.
          resources:
            requests:
              cpu: 200m
              memory: 96Mi
            limits:
              memory: 512Mi
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: store
              mountPath: /run/raftsafe/store
              readOnly: true
            - name: api
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      # The tokens are as short-lived as Kubernetes allows. After a change of the signing key or the service account,
      # only their renewal or a new pod helps, and a restarted container gets the same ones.
      volumes:
        # For requests to the store: a token for the admin API, and the store's CA. The first store node publishes the
        # CA, and may itself need safe-control to start.
        - name: store
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: raftsafe-admin
                  expirationSeconds: 600
              - configMap:
                  name: raftsafe-identity
                  optional: true
                  items:
                    - key: ca.crt
                      path: ca.crt
        - name: api
          projected:
            sources:
              - serviceAccountToken:
                  path: token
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: control
---
# In many clusters the API server connects from outside the pod network, so the webhook's port is open to all.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: control
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - port: 10250
          protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: node
      ports:
        - port: 8500
          protocol: TCP
    # The other replicas, which listen only on the webhook's port.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: control
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        # The API server, and OpenShift's DNS: see network.yaml.
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
        - port: 8443
          protocol: TCP
        - port: 16443
          protocol: TCP
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
