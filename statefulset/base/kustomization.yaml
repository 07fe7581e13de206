# Everything a cluster needs to run raftsafe: kubectl apply -k statefulset/base
# `safe install` prints the same documents. It reads this file, and supports only `resources` and `sortOptions` in it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
sortOptions:
  order: fifo
resources:
  - namespace.yaml
  # Before the workloads, because the API server rejects a pod whose class does not exist.
  - priority.yaml
  - rbac/node.yaml
  - rbac/roles.yaml
  - services.yaml
  - network.yaml
  - disruption.yaml
  - statefulset.yaml
  - size.yaml
  # Before the permissions that they limit.
  - control/limits.yaml
  - control/webhook-limits.yaml
  - control/rbac.yaml
  - control/restarts.yaml
  - control/grants.yaml
  - deletion.yaml
  - control/control.yaml
  - control/webhook.yaml
  # Deleted last: see definition.yaml.
  - definition.yaml
  - crd.yaml
