"""Rewrites a pod's references to the Kubernetes Secrets in `raftsafe.io/replace-secrets`. Pure.

`rewrite` is the entry point. `environment` and `volumes` each rewrite one kind of reference, and can restore it.
`owner` chooses the user who owns the files. sidecar/settings/replacement.py describes what the sidecar is told.
"""
