"""Decides what a write of a secret is warned about. Nothing here performs I/O.

write_notes.py      decides the warnings that `safe put`, `patch`, `apply` and a SafeSecret share
write.py            describes the write that the rules judge, and note.py the warning that they yield
field_notes.py      has the rules about added, emptied and removed fields
setting_notes.py    has those about grants, the applier, rotation and the validity window
input_notes.py      finds what looks like a mistake in the values
workload_notes.py   finds workloads that miss a write, and grants that reach none
unread_fields.py    names fields that no pod reads; near_misses.py finds the name that was probably meant
typos.py            puts that name before a remedy
takeover.py         describes the changes that end a login

cli/advice prints the warnings, and controller/safesecrets records them as Events.
"""
