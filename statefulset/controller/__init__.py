"""The controller of safe-control. It reconciles SafeSecrets, CA bundles, store members, workload restarts and the
webhook configurations, and records Events on pods that have a problem.

    run.py          starts the process; loop.py runs tasks.py on the replica that holds lease.py
    secrets.py      reconciles a SafeSecret; reconcile.py decides each action, and _ownership.py what a deletion does
    restarts.py     restarts workloads; restart_plan.py finds those that are due, and restart_trials.py serves canaries
    events.py       records Events on pods; trouble.py finds the problems, and event_schedule.py paces them
    disruptions.py  protects the quorum from evictions and updates, with quorum_proof.py
    replacement/    replaces members; rollout.py selects the pods that the StatefulSet would never replace
    webhook.py      keeps the webhook configurations, as bundle.py and services.py keep CA bundles and Services
    store.py        is the client of the store; isolation.py keeps one team's object from ending a task
"""
