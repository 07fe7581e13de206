# Assumes that Prometheus runs in the namespace `monitoring` as the service account `prometheus-k8s`, and mounts a token
# for the audience raftsafe-admin: see docs/install.md.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: safe
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: node
  endpoints:
    # Only the Service safe-admin has a port with this name. Pods that are not ready are scraped too.
    - port: admin
      path: /metrics
      scheme: https
      interval: 30s
      scrapeTimeout: 10s
      bearerTokenFile: /run/raftsafe/token
      tlsConfig:
        # Pods are scraped by IP address, so verify a name that is in every node's certificate.
        serverName: safe-admin
        ca:
          configMap:
            name: raftsafe-identity
            key: ca.crt
---
# The permission that /metrics requires (node/raftsafe/model/api/routes.py).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-metrics
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safeclusters]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: raftsafe-metrics
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: raftsafe-metrics
subjects:
  - kind: ServiceAccount
    name: prometheus-k8s
    namespace: monitoring
---
# For service discovery in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: raftsafe-discovery
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [""]
    resources: [services, endpoints, pods]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: raftsafe-discovery
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: raftsafe-discovery
subjects:
  - kind: ServiceAccount
    name: prometheus-k8s
    namespace: monitoring
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: safe-node-metrics
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: 8500
          protocol: TCP
