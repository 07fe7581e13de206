"""Decides what a user is warned about. Nothing here performs I/O.

write_notes.py      decides the warnings that `safe put`, `patch`, `apply`, `seal` and a SafeSecret share
secret_users.py     finds the workloads that still use a Kubernetes Secret
unread_fields.py    tells which fields a version has changed, and how pods read them
near_misses.py      finds the name that was probably meant, and typos.py puts it before a remedy

cli/advice prints the warnings, and controller/safesecrets records them as Events.
"""
