"""Finds out who uses a secret, before it is cleaned up.

demand.py         decides which secrets the pods and pod templates ask for
workloads.py      lists those in Kubernetes
custom_kinds.py   discovers the other kinds that can have pod templates
unused.py         adds what the store knows, for `safe list --unused`
losses.py         names the pods and workloads that lose a deleted secret
"""
