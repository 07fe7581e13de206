# The image of all workloads but the web server.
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
# The spec of a SafeSecret of the same name.
safeSecret: {}

# For all four workloads.
podAnnotations: {}

web:
  replicas: 1
  strategy: {}
  image: localhost/raftsafe/examples:1
  # Each request that waits for the provider needs a thread.
  command: [gunicorn, --no-control-socket, --bind=:8080, --threads=64, --timeout=120, --chdir=/django, "shop:application"]
  warmUpSeconds: 20
  probeHeaders:
    - {name: Host, value: shop.example}
    - {name: X-Forwarded-Proto, value: https}
  # Only for `--hold no`. A check without a hold needs the long form, which no other workload could pass.
  checkWithoutHold: ""
worker:
  replicas: 2
migration:
  # It then has its own service account, and the key must exist before the chart's ordinary objects.
  preInstall: false
report:
  # Tests start this Job when they need it, because a pod a minute in every shop would take too much CPU time.
  schedule: "0 3 29 2 *"
