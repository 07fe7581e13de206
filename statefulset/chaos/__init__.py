"""`safe chaos`: kills store nodes by a seeded plan while secrets are written and read, and verifies the results.

local.py    runs it on local processes; pods.py runs it in a cluster
plan.py     chooses the kills; schedule.py releases them on time
writer.py   writes secrets, and reader.py reads the pods' files; logs.py parses what both print
verdict.py  decides whether the run passed, with history.py and lags.py; report.py formats the result
"""
