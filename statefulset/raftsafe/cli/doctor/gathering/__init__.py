"""Reads the facts that the checks of `safe doctor` examine.

gather.py    asks the store nodes and the API server, and calls the other modules
pods.py      reads the store's pods, and those that wait for it
machines.py  reads the Kubernetes nodes; cluster.py reads the rest of the cluster, such as its namespaces
secrets.py   asks the store about canaries, rotations, appliers, expiries and quotas
upgrade.py   reads the workloads' pod templates before an upgrade
webhook.py   verifies the certificate of each replica of the webhook
"""
