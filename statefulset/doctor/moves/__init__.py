"""Checks that workloads run from the store as they do from Kubernetes Secrets, in manifests or in the cluster.

Only `gather` performs I/O. A workload is *moved* if it has the annotation `raftsafe.io/replace-secrets`.
"""
