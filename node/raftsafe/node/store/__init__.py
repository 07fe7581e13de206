"""Implements the replicated map of secrets, which is the state machine that Raft drives. Pure.

records.py defines what it holds, and commands.py what can be requested. The formats of snapshots and of the log are
derived from them.

    store.py        applies commands to state.py; outcomes.py and effects.py describe the result
    rules.py        has the table of what each command does in each state of a secret
    transitions.py  computes the new records, with a module for each feature, such as canary_transitions.py
    canary.py       defines a change in progress, as do rotation.py, applier.py and overlap.py
    plan.py         defines the plan of a canary, and verdict.py its end; findings.py and verdict_lookup.py read them
    interim.py      keeps both in the older columns, until the level has risen after an upgrade
    authors.py      defines who is recorded as the author of a version
    canary_requirement.py   keeps `always_canary` and `verified` with a secret
    proposing.py    checks a command before it enters the log; quotas.py limits each namespace
    columns.py      derives the stored form, for command_bytes.py and snapshot.py; levels.py versions it

`level` is the store's storage level. Older levels keep their rules, because their log entries must replay as they did.
`t` is the time of a command, in milliseconds. A *mark* records how a version reached the pods, or how it ended. A
*weight* is the number of bytes that count against a limit. A *tombstone* is the last version number of a purged secret.
*Data keys* encrypt the values, are numbered by generation, and are stored wrapped (encrypted) by the root key.
"""
