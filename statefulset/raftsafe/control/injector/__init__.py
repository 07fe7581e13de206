"""The admission webhook that adds the sidecar to pods, and the pure functions that compute its patch.

serving/        runs the server
admission.py    computes the response to a review; workloads.py predicts a workload's pod
annotations.py  parses the options; vault.py translates those of Vault, and merge.py joins both
verify.py       translates `verify`, with the help of the pod's probes; implied.py adds the restart that it implies
checks.py       denies or warns about a pod, and check_container.py about the init container that `verify` names
mistakes.py     finds the annotations with which a pod would start, and lack what they ask for
restarters.py   finds the workloads that rely on Reloader or Wave for a replaced Secret
omissions.py    finds the updates that would send pods back to an outdated Secret
patch.py        builds the patch, with gate.py, hold.py, variables.py, pod_files.py, security_context.py and mesh.py
backup_hooks.py gives the hooks of backup tools their variables; backups.py keeps the volumes out of backups
sizing/         chooses the sidecar's requests and limits
replacement/    rewrites the references to Kubernetes Secrets
"""
