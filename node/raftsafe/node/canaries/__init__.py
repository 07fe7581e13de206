"""Tries each canary's version in one pod of each workload, and then gives it to all pods or undoes it.

Every store node reports on its pods outside the Raft log. The leader joins those reports with Kubernetes' lists into
one *look*, and decides from that and the stored plan (node/store/plan.py) alone. So a new leader needs nothing from the
old one. Pods are named as namespace/name, and workloads as namespace/Kind/name.

    driver.py     runs on every node: sends the reports, and on the leader looks, decides and commits
    report.py     says what one node knows about its pods
    observer.py   lists the pods and workloads in Kubernetes, with workloads.py
    look.py       joins both, and describes each workload
    decide.py     is the one function that decides: the plan, the turns and the release
    follow.py     moves one workload's first pod a step; judge.py says whether a pod has failed
    release.py    follows the rollouts once all pods get the version
    selection.py  chooses the canaries that run at one time
    order.py      relates the canaries that need the same workload
    conclude.py   builds the verdict of a version that settles
    commands.py   turns a decision into a command, an audit event and a log line
    verified.py   stores which secrets a workload verifies, with verifying_workloads.py, so that their writes are tried
    consumers.py  tells users how the workloads of a secret are configured
"""
