"""Backups: the state of a store as one encrypted file. docs/reference/backups.md describes the format."""
