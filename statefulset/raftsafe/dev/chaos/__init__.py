"""`safe chaos`: kills store nodes by a seeded plan while secrets are written and read, and verifies the results.

local.py    runs it on local processes; pods.py runs it in a cluster
plan.py     chooses the kills; schedule.py releases them on time
writer.py   writes secrets, and reader.py reads the pods' files; logs.py parses what both print
verdict.py  decides whether the run passed, with history.py and lags.py; report.py formats the result

The writes of each secret are numbered from 1. A *sighting* is a write's number and the time when a pod's files first
had it. *Lag* is the time from the acknowledgement of a write until it is in a pod's files. A *phase* lasts from one
fault to the next, and the steady phase comes before the first. A *sweep*, or scan, reads every file once.
"""
