"""Rotates generated secrets on their schedule, and takes each step of an overlap (node/store/rotation.py) when it is
due.

Each store node reports which of its pods have a step's version (report.py). The leader asks Kubernetes which pods exist
(node/kube/census.py), and decides (progress.py). Only its decisions are in the log, so a new leader continues from
there.

The pods are listed after the version was committed. A pod that starts later gets that version or a newer one
(node/delivery/first_set.py). So no two pods are ever more than one step apart.
"""
