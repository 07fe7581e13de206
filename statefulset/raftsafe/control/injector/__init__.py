"""The admission webhook that adds the sidecar to pods, and the pure functions that compute its patch.

serving/        runs the server
admission.py    computes the response to a review; workloads.py predicts a workload's pod
annotations.py  parses the options; vault.py translates those of Vault, and merge.py joins both
verify.py       translates the short form of `verify`, with the help of the pod's probes
checks.py       denies or warns about a pod
patch.py        builds the patch, with gate.py, hold.py, variables.py, pod_files.py, security_context.py and mesh.py
sizing/         chooses the sidecar's requests and limits
replacement/    rewrites the references to Kubernetes Secrets
"""
