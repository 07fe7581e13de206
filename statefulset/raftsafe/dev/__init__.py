"""`safe dev`: real store nodes and sidecars as local processes, without Kubernetes.

run.py      runs the command; view.py shows the state, and check/ is its self-test
harness.py  is the cluster, also for tests; processes.py runs what programs.py describes
issuer.py   stands in for the API server, with reviews.py and metadata.py; tokens.py renews the tokens
chaos/      injects faults, for `safe chaos`
claims.py   locks a directory in memory; folders.py and ports.py choose the other resources
"""
