"""The admission webhook that adds the sidecar to pods, and the pure functions that compute its patch.

server.py       serves the reviews, with certificate.py; budget.py ends one that costs too much
admission.py    computes the response to a review; workloads.py predicts a workload's pod
annotations.py  parses the options; vault.py translates those of Vault, and merge.py joins both
checks.py       denies or warns about a pod
patch.py        builds the patch, with gate.py, variables.py, pod_files.py, security_context.py and mesh.py
resources.py    sizes the sidecar within constraints.py, from the objects that policies.py reads
replacement/    rewrites the references to Kubernetes Secrets
"""
