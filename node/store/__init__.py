"""Implements the replicated map of secrets, which is the state machine that Raft drives. Pure.

records.py defines what it holds, and commands.py what can be requested. The formats of snapshots and of the log are
derived from them.

    store.py        applies commands to state.py; outcomes.py and effects.py describe the result
    rules.py        has the table of what each command does in each state of a secret
    transitions.py  computes the new records, with a module for each feature, such as canary_transitions.py
    canary.py       defines a change in progress, as do rotation.py, applier.py and overlap.py
    proposing.py    checks a command before it enters the log; quotas.py limits each namespace
    columns.py      derives the stored form, for command_bytes.py and snapshot.py; levels.py versions it
"""
