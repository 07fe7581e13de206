"""Keeps the store as the SafeSecrets declare it, and reports on them.

secrets.py        reconciles one SafeSecret against the API server and the store
reconcile.py      decides the next action and the status; applier_condition.py and stalled.py add a condition each
trial.py          builds the status of a spec that is in a canary
ownership.py      decides what the deletion of a SafeSecret does; hooks.py finds the mistakes of a hook
always_canary.py decides whether a spec's values get a canary
edits.py          tells a new spec from the other events of the watch
drift.py          describes the changes that a SafeSecret reverts
spec_events.py    warns once of a spec that grants the secret only to other namespaces
canary_events.py  records the progress of canaries, also on the workloads that canary_workloads.py finds

After a restore of etcd, a secret whose SafeSecret was created since the snapshot stays in the store.
"""
