"""Looks up what the warnings about a write need, and prints them. client/advice decides most of them.

write_report.py       prints the warnings that all writing commands share
write_warnings.py     warns of a value that will reach no application
cluster_notes.py      warns of what only the API server knows, such as a SafeSecret that declares the secret
many_namespaces.py    lists once what a file for many namespaces would ask for in each
canary_notes.py       prints the plan of a canary, and how a wrong value could pass it
held_traffic.py       names the Services and load balancers that ignore a hold
rotation_warnings.py  warns of logins that a rotation will break, and takeover_warnings.py of those that its end will
removal_notes.py      reports removed fields that pods keep; emptied_fields.py warns of a value that will be emptied
"""
