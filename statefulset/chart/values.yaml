# The number of store nodes. Three survive the loss of one, and five the loss of two.
replicas: $replicas

# The images follow the chart's version, or are those that Chart.yaml names.
image:
  # Replaces the registry host. "mirror.example/team" gives mirror.example/team/raftsafe/node. Default: global.imageRegistry.
  registry: ""
  # Quote a tag such as "1.0", which YAML reads as the number 1. It may end in @sha256:..., but a digest fits only one
  # image: name the others in `images`.
  tag: ""
  # Default: IfNotPresent.
  pullPolicy: ""
# Complete image names, which override the above and stay the same in an upgrade.
images:
  node: ""
  control: ""
  sidecar: ""
# Added to global.imagePullSecrets. Injected pods get these names too, and need such a Secret in their own namespace.
imagePullSecrets: []

# StorageClass and size of each store node's volume. The class null is the cluster's default, and "" is none, for
# static volumes. `helm upgrade` alone cannot change them; see docs/operating.md.
storageClass: $storage_class
storageSize: $storage_size
# No volumes, for evaluation: a pod that is deleted loses its data. storageClass and storageSize are then ignored.
ephemeral: $ephemeral

# How long a Kubernetes node must be down or drained before its member is replaced, such as "90s" or "2h", or "off".
replaceAfter: $replace_after
# The default limits of a namespace, such as "secrets=500,bytes=64Mi". "": unlimited. `safe quota` makes exceptions.
quota: $quota
# Lets safe-control restart workloads that request it (raftsafe.io/notify: restart). It can then also evict pods. Admission policies keep it from changing what a pod runs.
restartWorkloads: $restart_workloads
# Writes JSON into every file that Vault's annotations request. Otherwise only into files named *.json.
vaultJson: $vault_json
# Delivers secrets only to tokens that are bound to a pod, so that the audit log always names one.
requirePodTokens: $require_pod_tokens
# The port of safe-control's webhook. null: 10250, which private GKE clusters need. On the host network the kubelet has
# that port, so use 9443.
webhookPort: $webhook_port
# true: sets no user or group ID, so that the platform assigns them. false: runs as 65532. "auto": true on OpenShift.
assignedUser: $assigned_user
# A Kubernetes KMS v2 plugin that encrypts the root key and the CAs: image, args and so on, as in docs/kms.md. In an
# existing store, run `safe keys kms on` after adding it, and `safe keys kms off` before removing it.
kms: $kms

# The "namespace/serviceaccount" of a Prometheus that may scrape the nodes. Also adds alerts and a dashboard, and needs
# the Prometheus operator.
serviceMonitor: $monitor
monitoring:
  # Labels by which Prometheus and Grafana select those objects, such as {release: kube-prometheus-stack}.
  labels: $monitor_labels

# Installs into this namespace instead of the release's. Set it in a parent chart that has pods of its own: pods in the
# store's namespace are not injected, and anyone who can create pods there can read the root key.
namespaceOverride: ""
# Whether the chart creates that namespace. It is kept on uninstall.
createNamespace: true

# Metadata for every object. The labels are also added to pods.
commonLabels: {}
commonAnnotations: {}

# For the pods of node, control and backup. Each of them takes these keys too: its affinity and priorityClassName
# replace the ones here, and the others are merged. The built-in anti-affinity and tolerations always remain.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# "": node and control get the chart's own PriorityClass, of value 1000000000, and backup gets none. Another class must
# outrank every pod that gets secrets from the store. If no pod has the chart's class, it is not created.
priorityClassName: ""

# The store's StatefulSet.
node:
  # Metadata of the workload object itself, not of its pods.
  labels: {}
  annotations: {}
  # Replaces the built-in constraints, which prefer different zones. Each needs a labelSelector: see docs/operating.md.
  topologySpreadConstraints: []
  # Resources, variables and mounts apply to each of raftsafe's containers. Resources are merged with the defaults, which
  # give way if a request would exceed its limit. Avoid a CPU limit for nodes, because throttling delays heartbeats. A
  # variable replaces a built-in one of the same name.
  resources: {}
  extraEnv: []
  extraVolumeMounts: []
  extraVolumes: []
  # Init containers run before raftsafe's. Containers that use the network need a NetworkPolicy of your own.
  extraInitContainers: []
  extraContainers: []

# The webhook and controller. Takes the same keys as node.
control: {}

# A CronJob that takes a backup and verifies it. Also takes the same keys as node.
backup:
  # A cron schedule, such as "17 3 * * *" for each night. "": no backups, and the other keys are ignored.
  schedule: $backup
  # The schedule's time zone, such as Europe/Oslo. "": that of the control plane.
  timeZone: $backup_time_zone
  # The number of backups to keep.
  keep: $backup_keep
  # StorageClass and size of the backup volume. Choose storage that is separate from the nodes'.
  storageClass: $backup_class
  storageSize: $backup_size
