# The permissions of safe-control: read SafeSecrets and update their status, publish the CA bundle to namespaces with
# injected pods, maintain its own webhook, certificate and lease, record Events, follow the size and template of the
# StatefulSet, and replace members on failed Kubernetes nodes. It reads no Secret but its own, and cannot decrypt the
# sealed values that it forwards. limits.yaml and webhook-limits.yaml narrow what RBAC cannot.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
rules:
  # The CA of the webhook's certificate. A `create` rule cannot be limited by name (see safe-node).
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [raftsafe-webhook]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [safe-control]
    verbs: [get, update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # Recreates the store's Services if they are deleted.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, create]
  # The certificate that identifies the store.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [raftsafe-identity]
    verbs: [get]
  # The number of replicas, which the store's membership follows.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [safe]
    verbs: [get]
  # Recreates the pod and PVC of a member on a failed Kubernetes node, and those that never started before the
  # installation was corrected.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [safe-0, safe-1, safe-2, safe-3, safe-4]
    verbs: [delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-safe-0, data-safe-1, data-safe-2, data-safe-3, data-safe-4]
    verbs: [get, delete]
  # The progress of a replacement, or why it is waiting; and the namespaces that safe-control has seen.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [safe-replacement, safe-namespaces]
    verbs: [get, update]
  # Sets the labels raftsafe.io/keep-* (statefulset.yaml), and marks the pod of an unreachable member not ready.
  # The status subresource cannot change what a pod runs.
  - apiGroups: [""]
    resources: [pods/status]
    resourceNames: [safe-0, safe-1, safe-2, safe-3, safe-4]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: safe-control
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: safe-control
subjects:
  - kind: ServiceAccount
    name: safe-control
    namespace: raftsafe
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-control
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
rules:
  # SafeSecrets, and the permissions of the same names in the store (node/raftsafe/model/api/routes.py), which the nodes check with a
  # SubjectAccessReview. So that nobody can escalate through this role, writing a SafeSecret requires update, and
  # safesecrets/grant for its grants: see grants.yaml.
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list, watch, patch, create, update, delete]
  - apiGroups: [raftsafe.io]
    resources: [safesecrets/status]
    verbs: [patch]
  - apiGroups: [raftsafe.io]
    resources: [safesecrets/grant]
    verbs: [update]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters]
    verbs: [get]
  # The number of members, but not keys, the KMS, quotas or recovery, for which nodes ask by other names. The empty name
  # is for the priority of its requests.
  - apiGroups: [raftsafe.io]
    resources: [safeclusters]
    resourceNames: [members, ""]
    verbs: [update]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/sidecars]
    verbs: [list]
  # Pod metadata: which namespaces need the CA bundle, and which pods were not injected or are not served.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [raftsafe-ca]
    verbs: [get, watch, patch]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  # Events about a pod's problems. With patch, a lasting problem is one Event with a count.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  # `create` with a name works only for server-side apply. It never deletes, but OpenShift requires that verb to set an
  # owner reference (the admission plugin OwnerReferencesPermissionEnforcement).
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [raftsafe]
    verbs: [get, update, patch, create, delete]
  # The webhook fits the sidecar's requests and limits to these.
  - apiGroups: [""]
    resources: [limitranges, resourcequotas]
    verbs: [list]
  # The webhook asks the store about a workload's secrets only if the review is about a workload that exists.
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get]
  # A pod that does not declare the port of its check is a server if a Service sends requests to that port.
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  # Whether a namespace belongs to another store (the label raftsafe.io/store), and whether it is being deleted.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  # Whether a Kubernetes node is down, and whether another one and a new volume are available.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csistoragecapacities]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: raftsafe-control
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: raftsafe-control
subjects:
  - kind: ServiceAccount
    name: safe-control
    namespace: raftsafe
