# Pods need the store and the webhook in order to start, so no application may preempt them. This is the highest value
# below the system classes, which GKE admits only in a namespace with a matching ResourceQuota.
# The value is immutable: another one needs another name. Each store has its own class, which is deleted with it.
# Kubernetes lets any pod name any class. To reserve this one, limit its use with a ResourceQuota.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: raftsafe-store
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
value: 1000000000
preemptionPolicy: PreemptLowerPriority
description: Only for the store nodes and safe-control, which must outrank the pods that get secrets from them.
