# The base allows restarts (base/control/restarts.yaml). This component is empty, for kustomizations that list it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: []
