"""The `safe` command: a client of the admin API. commands/ has a file for each family of commands.

group.py        lists the commands; run.py turns a result or an error into an exit code
parsing.py      keeps arguments out of errors; habits.py and spellings.py accept other spellings
options.py      defines shared options, and creates the client; arguments.py has the shared parameter types
input/          reads values and files; printing.py prints tables and errors
batches.py      sends the secrets of an apply; sealing.py encrypts values for Git
effects.py      reports what a write did; _write_report.py prints its warnings, and canary_notes.py those of its canary
_move_plan.py   plans `safe move`, with _move_programs.py, _move_secrets.py and _values_file.py
audit_chain.py  verifies audit logs, with audit_verifier.py; backup_file.py reads and writes backups
"""
