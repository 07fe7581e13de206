"""`safe doctor`: finds problems in an installation and suggests a remedy for each.

target.py    finds the store and the cluster
gather.py    reads the facts, with the modules whose names start alike; no check performs I/O
facts.py     declares the facts; scope.py limits them to one namespace
findings.py  lists the checks and runs them; most other modules have the checks of one subject
finding.py   defines the result of a check; commands.py builds the commands in remedies
moves/       checks workloads, in manifests or in the cluster

A `machine` is a Kubernetes node, or its name.
"""
