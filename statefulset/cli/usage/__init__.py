"""Finds out who uses a secret, before it is cleaned up.

_demand.py        decides which secrets the pods and pod templates ask for
_workloads.py     lists those in Kubernetes
_custom_kinds.py  discovers the other kinds that can have pod templates
_unused.py        adds what the store knows, for `safe list --unused`
_losses.py        names the pods and workloads that lose a deleted secret
"""
