"""Revokes the grants of a deleted namespace, so that a later one of that name does not inherit them.

ledger.py     remembers the namespaces of this cluster, and decides which have been deleted
deletions.py  keeps that record in a ConfigMap, and revokes the grants
"""
