"""Protects the store's quorum while its pods are evicted or updated.

disruptions.py  decides whether a member's pod may stop now; quorum_proof.py judges the members' reports
update_hold.py  finds the pod that a rolling update wants to delete; update_events.py reports why it waits
members.py      resizes the store with its StatefulSet, and deletes what is stuck
stuck_pods.py   selects the pods and PVCs that the StatefulSet controller would never replace
unreachable.py  marks the pod of an unreachable member not ready, so that drains wait
"""
