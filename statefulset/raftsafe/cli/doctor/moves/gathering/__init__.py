"""Reads what the checks of workloads examine.

gather.py      reads the workloads and their surroundings; summary.py keeps only what the checks need
admission.py   makes a dry run of each pod and of its twin, which first_pod.py builds
renderings.py  compares the values of replaced Secrets
"""
