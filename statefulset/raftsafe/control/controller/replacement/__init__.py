"""Replaces a member whose Kubernetes node has failed, for safe-control and for `safe replace`.

    record     the state that is stored in a ConfigMap between steps
    facts      the observed state of the members, their Kubernetes nodes and the store
    placement  whether a free Kubernetes node and a volume are available
    zones      which zones a new pod avoids, and whether one holds a majority
    rules      whether a replacement may begin
    decide     the next step, or why there is none
    read       reads the members and the cluster
    act        carries the step out
    report     safe-control's log lines and Events

Only the last three do I/O. In identifiers, as in the stored record, `machine` is a Kubernetes node, `node` is a store
node, and `claim` is a PersistentVolumeClaim (PVC).
"""
