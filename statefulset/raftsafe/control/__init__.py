"""`safe-control`, and the init container of a store node.

controller/  reconciles SafeSecrets, restarts workloads, and looks after the store's pods
injector/    is the webhook that adds the sidecar to pods
identity/    creates the root key and the CAs
"""
