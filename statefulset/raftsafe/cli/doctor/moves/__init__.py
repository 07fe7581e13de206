"""Checks that workloads run from the store as they do from Kubernetes Secrets, in manifests or in the cluster.

gathering/     reads the objects into scene.py, and makes the dry runs; nothing else performs I/O
prediction.py  asks the webhook's code what it would do with each workload
checks.py      runs the checks below
startup.py     checks admission, the network and entrypoints; verdicts.py judges the dry runs
supply.py      checks secrets and grants; room.py checks quotas, and volume.py the size of the volume
leftovers.py   finds what still needs a replaced Secret; renderings.py finds what an upgrade changes in one

A workload is *moved* if it has the annotation `raftsafe.io/replace-secrets`.
"""
