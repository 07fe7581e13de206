"""Advances each canary (node/store/canary.py) from one pod to all, or undoes it. Pods are named as namespace/name.

Every store node repeatedly reports the health of its pods (report.py), outside the Raft log. The leader collects the
reports and decides (trial.py, progress.py). Only its decisions are commands in the log, so a new leader or a restarted
store continues from the last one.

    driver.py     runs on every node: sends the reports, and on the leader commits each step
    commands.py   turns a step into a command, an audit event and a log line
    report.py     builds one node's report; recipients.py finds the pods that have the version on trial
    observer.py   lists pods and workloads in Kubernetes; health.py judges the pods by their status
    trial.py      joins the reports with that status; progress.py admits the next wave, or undoes the canary
    stage.py      names the stages; role_facts.py supplies what model/api/roles.py needs for each workload's role
    seen.py       has the inputs of one decision; undo.py has the result that blames a pod
    failures.py   decides which reported failures count against the version
    startup.py    decides the last stage, for pods that read at startup; updates.py follows each restart
    vacancies.py chooses the workloads that get a first pod; first_pods.py follows each such pod
    holds.py      lets a held pod pass `verify` before all else; hold_facts.py tells the leader which pods hold
    pause.py      keeps a paused canary at its first pods; precedence.py decides which of two canaries waits
    waiting.py    says which workloads a canary waits for
    suspects.py   finds what else may have caused the failure for which a version is undone
    cut_off.py    delays a canary for a pod without a connection; podless.py finds workloads whose pod is to come
    consumers.py  tells users how the workloads of a secret are configured
"""
