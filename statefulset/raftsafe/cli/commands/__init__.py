"""The commands of `safe`, with one module for each family. cli/group.py registers them.

put.py      writes secrets, as do apply.py, rotate.py and delete.py; seal.py prints one for Git
read.py     shows secrets; versions.py shows and restores their history, and grants.py handles their grants
rollout.py  follows a new version; sidecars.py shows what pods hold
status.py   shows the store; doctor.py, audit.py and exposure.py examine it
install.py  prints an installation; keys.py, kms.py, quota.py and replace.py administer one
backup.py   saves the store; restore.py and recover.py bring it back
dev.py      runs a local store; chaos.py tests one; run.py runs a local program with secrets
"""
