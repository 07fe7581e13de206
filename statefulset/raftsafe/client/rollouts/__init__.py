"""Finds out which pods have which version of a secret, for `safe`, its doctor and safe-control.

rollouts.py          asks every store node, and determines a rollout's progress
census.py            compares the store's pods with those of Kubernetes, which gather_census.py lists
cut_off.py           finds running pods that are not connected; no_pods.py judges a rollout without any pod
version_usage.py     says which pods use which version; kept_values.py finds values that a new version left unchanged
predicted_roles.py   predicts each workload's role in a canary
pending_restarts.py  says which restarts a rollout waits for; whole_restarts.py names those without a first pod
evidence.py          says what each pod proves about a value, with holds.py, slow_probes.py and notify_checks.py
present_value.py     says whether checks or pods already fail with the value from before a canary
obstacles.py         reads from Events why a workload gets no new pods
crashes.py           finds workloads that fail with a version, as does hung_pods.py; gather_crashes.py reads for both
"""
