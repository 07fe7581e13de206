"""`safe doctor`: finds problems in an installation and suggests a remedy for each.

target.py   finds the store and the cluster
gathering/  reads the facts
facts.py    declares the facts; scope.py limits them to one namespace
checks/     turns facts into findings, without I/O; findings.py lists the checks and runs them
finding.py  defines the result of a check; commands.py builds the commands in remedies
moves/      checks workloads, in manifests or in the cluster

A `machine` is a Kubernetes node, or its name.
"""
