# The permissions of a store node: review tokens and access, maintain the store's identity, and stop a store that is
# scaled to 0. It cannot read any other Secret.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: safe-node
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: safe-node
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
rules:
  # The store's identity, and the record that it was created. Running nodes restore both if they change.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [raftsafe-identity]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [raftsafe-identity]
    verbs: [get, update]
  # A `create` rule cannot be limited by name, because the API server authorizes the request before it knows the name.
  # So a node can also create other objects in this namespace, but cannot read, modify or replace them.
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [create]
  # A volume that is in another claim than at the last start may be a restored snapshot.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
  # Scaling to 0 must work while safe-control, which allows the StatefulSet controller's deletions, is down.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [safe-0, safe-1, safe-2, safe-3, safe-4]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: safe-node
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: safe-node
subjects:
  - kind: ServiceAccount
    name: safe-node
    namespace: raftsafe
---
# The permissions of system:auth-delegator and system:service-account-issuer-discovery, in a separate role so that they
# cannot change. Also reading who created a signing request, which identifies users with a client certificate.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-review
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [get]
  # A rotation with overlap waits for every pod that exists, whether or not it is connected.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # A node with many streams watches for deletions, instead of reviewing each token again and again. It requests only
  # metadata for that, and keeps only UIDs and deletion times. The leader also keeps its lists of pods current.
  - apiGroups: [""]
    resources: [pods]
    verbs: [watch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [list, watch]
  # A canary follows the update of each workload, and names an obstacle such as a paused Deployment.
  # A put names the workloads that will not try its value because they are scaled to zero.
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get, list, watch]
  # A new pod waits for a SafeSecret that was applied together with its release, and a write that one would revert is refused.
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list]
  # A put names the CronJobs that will not try its value. They usually have no pod at that time.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [list]
  # The keys that verify tokens. By default every service account may read them, but a cluster may remove that.
  - nonResourceURLs: [/openid/v1/jwks]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: raftsafe-review
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: raftsafe-review
subjects:
  - kind: ServiceAccount
    name: safe-node
    namespace: raftsafe
