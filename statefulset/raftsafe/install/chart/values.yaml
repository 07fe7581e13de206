# null means that you have not chosen a value. If the installed store has that option, an upgrade fails instead of
# dropping it. To drop an option, set its value to the default, such as "", false or 3.
# The chart rejects unknown keys, but accepts `global` and `enabled` for a parent chart.

# The number of store nodes, by default 3. Set it to 5 if the store must survive the loss of two store nodes at once.
replicas: $replicas

# Leave these keys empty to use the images that Chart.yaml names, or else the images of the chart's version.
image:
  # Replaces the registry host. "mirror.example/team" gives mirror.example/team/raftsafe/node.
  # If empty, global.imageRegistry applies.
  registry: ""
  # The tag of all images. Quote a tag such as "1.0", which YAML reads as the number 1. If the tag ends in @sha256:...,
  # that digest fits only one image, so name the other images in `images`.
  tag: ""
  # The pull policy of the store's containers, and of the containers that are injected into your pods. If empty, it is
  # IfNotPresent. With Always, no pod that uses secrets can start while the registry is down.
  pullPolicy: ""
# Complete image names, which override `image`. If you set them, change them yourself at each upgrade.
images:
  node: $image
  control: $control_image
  sidecar: $sidecar_image
# Pull secrets, in addition to global.imagePullSecrets. They are also added to injected pods, which need Secrets of the
# same names in their own namespace.
imagePullSecrets: []

# StorageClass and size of each store node's volume. null selects the cluster's default class, and "" selects no class,
# for static volumes. The default size is 4Gi. `helm upgrade` alone cannot change these values; see docs/operating.md.
storageClass: $storage_class
storageSize: $storage_size
# If true, the store runs without volumes, for evaluation. A store pod that is deleted loses its data.
# storageClass and storageSize are then ignored.
ephemeral: $ephemeral

# How long a Kubernetes node must be down or drained before the store node on it is replaced, such as "90s" or "2h".
# The default is "15m". Choose a time that is longer than your maintenance takes. "off" turns automatic replacement off.
replaceAfter: $replace_after
# The default limits of a namespace, such as "secrets=500,bytes=64Mi". If empty, there are no limits.
# `safe quota` sets other limits for a single namespace.
quota: $quota
# Unless this is false, safe-control can restart workloads and delete injected pods in every namespace, as
# raftsafe.io/notify: restart requires. Admission policies keep it from changing what a pod runs.
restartWorkloads: $restart_workloads
# Set this to true if your pods keep Vault's annotations, and your applications expect JSON in every file that those
# annotations request. If false, only files named *.json get JSON.
vaultJson: $vault_json
# Unless this is false, reading or comparing a value needs both get and create on safesecrets/value, so that a read-only
# role with a wildcard cannot read values.
strictReveal: $strict_reveal
# Unless this is false, the store delivers secrets only to clients whose token is bound to a pod, so that the audit log
# names a pod for every delivery.
requirePodTokens: $require_pod_tokens
# The port of safe-control's webhook. null means 10250, which private GKE clusters need. If safe-control runs on the
# host network, use 9443, because the kubelet listens on 10250.
webhookPort: $webhook_port
# If true, the pods set no user or group ID, so that the platform can assign them. If false, they run as user 65532.
# null and "auto" mean true on OpenShift, and false elsewhere.
assignedUser: $assigned_user
# A Kubernetes KMS v2 plugin that encrypts the root key and the CAs: image, args and so on, as in docs/kms.md. In an
# existing store, run `safe keys kms on` after adding it, and `safe keys kms off` before setting it to false.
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
# Set this to false if the namespace in namespaceOverride already exists, or if another tool creates it. A namespace
# that the chart has created is kept on uninstall.
createNamespace: true

# Metadata for every object of the chart. The labels are also added to pods, but the annotations are not. To annotate
# pods, use podAnnotations.
commonLabels: {}
commonAnnotations: {}

# These apply to the pods of node, control and backup. You can also set them for one of the three, as in node.affinity.
# An affinity or a priorityClassName that you set there replaces the general value. The other keys are merged with it.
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

# Settings that apply only to the store nodes. For example, set node.nodeSelector and node.tolerations to run the store
# nodes on dedicated Kubernetes nodes.
node:
  # Metadata of the StatefulSet itself. For its pods, use node.podLabels and node.podAnnotations.
  labels: {}
  annotations: {}
  # Replaces the built-in constraints, which prefer different zones. Each needs a labelSelector: see docs/operating.md.
  topologySpreadConstraints: []
  # Resources, variables and mounts apply to each of raftsafe's containers. Resources are merged with the defaults.
  # If a request would then exceed its limit, the default is adjusted to fit your value.
  # Avoid a CPU limit for store nodes, because throttling delays heartbeats.
  # A variable replaces a built-in variable of the same name.
  resources: {}
  extraEnv: []
  extraVolumeMounts: []
  extraVolumes: []
  # Init containers run before raftsafe's. Containers that use the network need a NetworkPolicy of your own.
  extraInitContainers: []
  extraContainers: []

# Settings that apply only to safe-control, which runs the webhook and the controller. It takes the same keys as node.
control: {}

# Settings of the CronJob that takes and verifies backups, which also takes the same keys as node. Run
# `safe backup keygen` before the first backup, or the Job fails.
backup:
  # A cron schedule, such as "17 3 * * *" for each night. If empty, no backups are taken, and the other keys of
  # backup are ignored.
  schedule: $backup
  # The schedule's time zone, such as Europe/Oslo. If empty, the control plane's time zone applies.
  timeZone: $backup_time_zone
  # How many of the newest backups stay on the backup volume, by default 14. The volume needs room for one more, because
  # the oldest backup is removed only after the new one is written.
  keep: $backup_keep
  # StorageClass and size of the backup volume, by default 8Gi. Choose storage that is separate from the nodes'.
  storageClass: $backup_storage_class
  storageSize: $backup_storage_size

# Do not set this. The chart uses it to refuse `helm upgrade --reuse-values` from a chart with other defaults.
defaultsId: $defaults_id
