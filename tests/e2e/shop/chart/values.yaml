image: ""
# Another build replaces all pods, as a new image would.
build: 1
provider: {host: "", port: 0}
# The directory of the host in which each process reports its key.
starts: ""

# The pods read the field `value` of the Secret `payments`. The chart creates that from apiKey, unless existingSecret is set.
apiKey: ""
existingSecret: ""
# The spec of a SafeSecret of the same name.
safeSecret: {}

web:
  replicas: 1
  podAnnotations: {}
worker:
  replicas: 2
  podAnnotations: {}
report:
  # Tests start this Job when they need it, because a pod a minute in every shop would take too much CPU time.
  schedule: "0 3 29 2 *"
  podAnnotations: {}
migration:
  podAnnotations: {}
