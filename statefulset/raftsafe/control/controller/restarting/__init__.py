"""Restarts the workloads that have `raftsafe.io/notify: restart`.

restarts.py  runs one pass over all workloads, and explains the terms
plan.py      finds the workloads that are due; versions.py asks the store about their secrets
orders.py    carries out the restarts in the plans of canaries
recovery.py  replaces the pods that started with an undone version
cut_off.py   restarts workloads whose pods are not connected
steps.py     has the steps that all restarts share; api.py reads and changes the workloads
pauses.py    limits how often a workload restarts
reverts.py   notices that something removes the restart annotation again
"""
