# The image of shop.c.
image: ""
# Another build replaces all pods, as a new image would.
build: 1
provider: {host: "", port: 0}
# The directory of the host in which each process reports its key.
starts: ""

# The pods read this field of the Secret `payments`. The chart creates that from apiKey, unless existingSecret is set.
field: value
apiKey: ""
existingSecret: ""
# The Secret with the end of the key, if `payments` has only its beginning.
secondSecret: ""

# For each workload that has no `annotations` of its own.
podAnnotations: {}

# A workload without replicas is left out.
web:
  replicas: 1
  strategy: {}
  # Another server than that of shop.c.
  image: ""
  command: []
  declaresPort: true
  warmUpSeconds: 2
  probeHeaders: []
worker:
  replicas: 1
  # Adds the init container `check-key`.
  checksKey: false
ledger:
  replicas: 0
migration:
  enabled: true
  # It then has its own service account, and the key must exist before the chart's ordinary objects.
  preInstall: false
report:
  enabled: true
  # Tests start this Job when they need it, because a pod a minute in every shop would take too much CPU time.
  schedule: "0 3 29 2 *"
