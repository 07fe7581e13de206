"""Finds out which pods have which version of a secret, for `safe`, its doctor and safe-control.

rollouts.py          asks every store node, and determines a rollout's progress
census.py            compares the store's pods with those of Kubernetes, which gather_census.py lists
cut_off.py           finds running pods that are not connected; no_pods.py judges a rollout without any pod
version_usage.py     says which pods use which version; kept_values.py finds values that a new version left unchanged
pending_restarts.py  says which restarts a rollout waits for
plan.py              words the plan of a canary, and its obstacles
evidence.py          words how a wrong value could go unnoticed, as does notify_checks.py
present_value.py     names the checks that already fail with the value from before a canary
obstacles.py         reads from Events why a workload gets no new pods
crashes.py           finds workloads that fail with a version, as does hung_pods.py; gather_crashes.py reads for both
"""
