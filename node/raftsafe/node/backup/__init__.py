"""Backups: the state of a store as one encrypted file. header.py and pieces.py describe the format.

A backup pauses neither writes nor delivery. `safe backup save` never overwrites a file. If its store node fails, it
starts again on another, or exits with code 3 if it is writing to a pipe. With `--local`, it does not record the backup
or apply `--keep`.

The store records the newest verified backup in the secret `raftsafe/proven-backup`. A store at its limit cannot create
this record, and the scheduled job then keeps the backup and warns.

A cluster backup is no substitute, because it copies the nodes' volumes at different moments.
"""
