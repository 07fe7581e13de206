"""The `safe` command: a client of the admin API.

commands/       has a file for each family of commands
input/          reads values and files
advice/         looks up and prints the warnings about a write
rollouts/       shows a rollout's progress, and runs a user's check of a paused canary
moves/          plans and carries out `safe move`
running/        gives a local program its secrets, for `safe run`
usage/          finds unused secrets, and the pods that lose a deleted one
audit/          verifies the chains of audit logs
doctor/         diagnoses a store and its workloads; exposure/ tells from audit logs who had a value
group.py        lists the commands; run.py turns a result or an error into an exit code
parsing.py      keeps arguments out of errors; option_forms.py translates what click cannot parse
options.py      defines shared options, and creates the client; arguments.py has the shared parameter types
following.py    ends a write with the verdict of its canary
printing.py     prints tables and errors; effects.py reports what a write did; history_columns.py words a history
batches.py      sends the secrets of an apply, and previews.py says what would change; sealing.py encrypts for Git
stored_secrets.py  reads the secrets that a file of an apply declares
backup_file.py  reads and writes backups; recovery.py handles their keys
"""
