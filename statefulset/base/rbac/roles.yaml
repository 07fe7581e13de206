# Predefined roles for users and pipelines. Use a RoleBinding for the secrets of one namespace, or a ClusterRoleBinding
# for all. The store checks these permissions with a SubjectAccessReview for each route: see node/raftsafe/model/api/routes.py. The
# resource names exist only for these checks, which need no CRD.
#
# `patch` is for `kubectl apply` of an existing SafeSecret. The store has no such verb, and a patch still requires
# `update` (control/grants.yaml).
#
# Anyone who can grant a secret, and also controls a workload, can read its value.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-viewer
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list, watch]
  # Permissions for the whole store apply only in a ClusterRoleBinding, as for any cluster-scoped resource.
  - apiGroups: [raftsafe.io]
    resources: [safeclusters]
    verbs: [get]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/sidecars]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-editor
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [raftsafe.io]
    resources: [safesecrets/grant]
    verbs: [update]
---
# Reads values. Every read is audited.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-revealer
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list, watch]
  # `create` makes nothing. It tells this role from one that reads every resource.
  - apiGroups: [raftsafe.io]
    resources: [safesecrets/value]
    verbs: [get, create]
---
# Operates the store and manages all secrets, but cannot read values, which requires a separate role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-operator
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safesecrets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [raftsafe.io]
    resources: [safesecrets/grant]
    verbs: [update]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters]
    verbs: [get, list, update]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/sidecars]
    verbs: [list]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/members]
    verbs: [get, list, update]
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/backup]
    verbs: [get, update]
---
# Takes and verifies backups, for a job that does nothing else. It cannot decrypt them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-backup
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [raftsafe.io]
    resources: [safeclusters/backup]
    verbs: [get]
---
# Connects to the store through the API server, for `safe` with a kubeconfig. Bind it in the store's namespace
# (RoleBinding). It allows only the connection; the roles above grant permissions in the store.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-connect
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [raftsafe-identity, safe-replacement]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # Over a WebSocket it is a GET. From Kubernetes 1.35, the API server also requires create.
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
---
# For users whose kubeconfig has a client certificate and no token. Bind it with a ClusterRoleBinding; cluster admins
# already have it. `safe` creates one request per hour, which is never signed and only identifies its creator.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-certificate
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create]
---
# Restarts workloads when their secrets change. control/restarts.yaml binds it.
# Bind it to nobody but safe-control, whose use of it control/limits.yaml restricts: anyone else who can patch a
# Deployment can run any pod in its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftsafe-restart
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
rules:
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [replicasets]
    verbs: [get]
  # The update of a StatefulSet never replaces an unready pod, such as one with a version that was undone.
  # A canary replaces a single pod if a restart would stop all of them.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  # A pod whose service account was recreated has lost its connection, and is replaced.
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [get]
