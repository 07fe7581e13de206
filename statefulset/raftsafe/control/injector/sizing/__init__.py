"""Sizes the sidecar so that the pod stays valid in its namespace.

resources.py        chooses the requests and limits
constraints.py      decides whether the API server admits a size; quota_scopes.py says which quotas apply
late_resources.py   corrects the size after another webhook has changed the pod
"""
