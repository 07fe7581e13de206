"""Turns facts into findings, with one module for each subject. doctor/findings.py lists the checks.

nodes.py         checks the store's members, as do pods.py, storage.py, kms.py, restart.py and updates.py
installation.py  checks the installed objects; machines.py, capacity.py, network.py and dns.py check the cluster
swap.py          checks whether the store's containers can be swapped
reveal.py        tells whether the user can reveal values
canaries.py      checks secrets, as do rotations.py, appliers.py, expiry.py and safesecrets.py
quotas.py        checks the limits of namespaces
workloads.py     checks the applications' pods, as do crashes.py, upgrade.py, old_sidecars.py and restored.py
"""
