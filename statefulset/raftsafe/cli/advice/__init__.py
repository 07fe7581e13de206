"""Looks up what a warning needs, and prints it. client/advice decides those that need no lookup.

write_report.py       prints the warnings that all writing commands share
rotation_warnings.py  warns of the logins that a rotation will end
cluster_notes.py      asks the API server who uses a Kubernetes Secret, and which pods request a secret
canary_notes.py       prints the plan of a canary, and how a wrong value could pass it
held_traffic.py       names the Services and load balancers that ignore a hold
"""
