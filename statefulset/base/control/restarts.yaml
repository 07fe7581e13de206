# Lets safe-control restart the workloads that request it (raftsafe.io/notify: restart), in all namespaces. To withdraw
# the permission, set `subjects` to an empty list. A RoleBinding to the same role then grants it in one namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: raftsafe-restart
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: raftsafe-restart
subjects:
  - kind: ServiceAccount
    name: safe-control
    namespace: raftsafe
