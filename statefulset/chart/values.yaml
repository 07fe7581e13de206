# The number of store nodes. Three survive the loss of one, and five the loss of two.
replicas: $replicas

# By default, the chart uses the images that Chart.yaml names, or else those of the chart's version.
image:
  # Replaces the registry host. "mirror.example/team" gives mirror.example/team/raftsafe/node. Default: global.imageRegistry.
  registry: ""
  # The tag of all images. Quote a tag such as "1.0", which YAML reads as the number 1. If the tag ends in @sha256:...,
  # that digest fits only one image, so name the other images in `images`.
  tag: ""
  # Default: IfNotPresent.
  pullPolicy: ""
# Complete image names, which override `image`. They stay the same in an upgrade.
images:
  node: ""
  control: ""
  sidecar: ""
# Pull secrets, in addition to global.imagePullSecrets. They are also added to injected pods, which need Secrets of the
# same names in their own namespace.
imagePullSecrets: []

# StorageClass and size of each store node's volume. null selects the cluster's default class, and "" selects no class,
# for static volumes. `helm upgrade` alone cannot change these values; see docs/operating.md.
storageClass: $storage_class
storageSize: $storage_size
# Runs the store without volumes, for evaluation. A store pod that is deleted loses its data.
# storageClass and storageSize are then ignored.
ephemeral: $ephemeral

# How long a Kubernetes node must be down or drained before its member is replaced, such as "90s" or "2h", or "off".
replaceAfter: $replace_after
# The default limits of a namespace, such as "secrets=500,bytes=64Mi". If empty, there are no limits.
# `safe quota` sets other limits for a single namespace.
quota: $quota
# Lets safe-control restart workloads that request it (raftsafe.io/notify: restart). It can then also evict pods. Admission policies keep it from changing what a pod runs.
restartWorkloads: $restart_workloads
# Writes JSON into every file that Vault's annotations request. If false, only files named *.json get JSON.
vaultJson: $vault_json
# Requires create on safesecrets/value, besides get, to read or compare a value, so that a read-only role with a wildcard
# reveals nothing. The role raftsafe-revealer has both. Turn it on once your own roles that read values have both too.
strictReveal: $strict_reveal
# Delivers secrets only to tokens that are bound to a pod, so that the audit log always names one.
requirePodTokens: $require_pod_tokens
# The port of safe-control's webhook. null means 10250, which private GKE clusters need. If safe-control runs on the
# host network, use 9443, because the kubelet listens on 10250.
webhookPort: $webhook_port
# If true, the pods set no user or group ID, so that the platform can assign them. If false, they run as user 65532.
# "auto" means true on OpenShift, and false elsewhere.
assignedUser: $assigned_user
# A Kubernetes KMS v2 plugin that encrypts the root key and the CAs: image, args and so on, as in docs/kms.md. In an
# existing store, run `safe keys kms on` after adding it, and `safe keys kms off` before removing it.
kms: $kms

# The "namespace/serviceaccount" of a Prometheus that may scrape the nodes. Also adds alerts and a dashboard, and needs
# the Prometheus operator.
serviceMonitor: $monitor
monitoring:
  # Labels by which Prometheus and Grafana select the ServiceMonitor, the alerts and the dashboard,
  # such as {release: kube-prometheus-stack}.
  labels: $monitor_labels

# Installs into this namespace instead of the release's. Set it in a parent chart that has pods of its own: pods in the
# store's namespace are not injected, and anyone who can create pods there can read the root key.
namespaceOverride: ""
# Whether the chart creates the namespace in namespaceOverride. The namespace is kept on uninstall.
createNamespace: true

# Metadata for every object. The labels are also added to pods.
commonLabels: {}
commonAnnotations: {}

# These apply to the pods of node, control and backup. You can also set them for one of the three, as in node.affinity.
# There, affinity and priorityClassName replace the general value, and the other keys are merged with it.
# The built-in anti-affinity and tolerations always remain.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# If empty, node and control get the chart's own PriorityClass, of value 1000000000, and backup gets none. A class of
# your own must have a higher priority than every pod that gets secrets from the store. The chart creates its class
# only if a pod uses it.
priorityClassName: ""

# The store's StatefulSet.
node:
  # Metadata of the workload object itself, not of its pods.
  labels: {}
  annotations: {}
  # Replaces the built-in constraints, which prefer different zones. Each needs a labelSelector: see docs/operating.md.
  topologySpreadConstraints: []
  # Resources, variables and mounts apply to each of raftsafe's containers. Resources are merged with the defaults.
  # If a request would then exceed its limit, the default is adjusted to fit your value.
  # Avoid a CPU limit for nodes, because throttling delays heartbeats. A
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
  # A cron schedule, such as "17 3 * * *" for each night. If empty, no backups are taken, and the other keys of
  # backup are ignored.
  schedule: $backup
  # The schedule's time zone, such as Europe/Oslo. If empty, the control plane's time zone applies.
  timeZone: $backup_time_zone
  # The number of backups to keep.
  keep: $backup_keep
  # StorageClass and size of the backup volume. Choose storage that is separate from the nodes'.
  storageClass: $backup_class
  storageSize: $backup_size
