# Who may connect to which listener. Each listener also requires its own credentials. Kubelet probes and `kubectl
# port-forward` come from the pod's Kubernetes node, which no policy blocks.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: safe-node
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: raftsafe
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: raftsafe
      app.kubernetes.io/component: node
  policyTypes: [Ingress, Egress]
  ingress:
    # Peers: store nodes only.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: node
      ports:
        - port: 8300
          protocol: TCP
    # Delivery: every address, because no selector matches a pod on the host network. Tokens and grants control access.
    - ports:
        - port: 8400
          protocol: TCP
    # Admin API: raftsafe's own pods, and namespaces that have the label for it. A client on the host network needs
    # another policy: see docs/clusters.md.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/part-of: raftsafe
        - namespaceSelector:
            matchLabels:
              raftsafe.io/admin: "true"
      ports:
        - port: 8500
          protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: raftsafe
              app.kubernetes.io/component: node
      ports:
        - port: 8300
          protocol: TCP
    # DNS, whether it runs in a pod or on the Kubernetes node. OpenShift's DNS pods listen on 5353, and a policy sees
    # the port behind the Service.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    # The API server, through its Service (443) or at its own address, which a policy sees behind the Service and which
    # its key set URL uses: 6443, 8443 on minikube, 16443 on MicroK8s. A policy cannot select the API server itself.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
        - port: 8443
          protocol: TCP
        - port: 16443
          protocol: TCP
---
# Deny all traffic by default, for any other pod in this namespace.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: deny-all
  namespace: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/part-of: raftsafe
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
