"""Builds the commands that change secrets, and sees them committed.

put_builder.py  turns plaintext into a command; editor.py edits a stored secret, and generated/ makes random values
committer.py    commits the node's own commands; proposal_tracker.py follows those that got no answer
"""
