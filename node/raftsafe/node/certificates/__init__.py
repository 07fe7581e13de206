"""Checks the certificates and private keys in a secret's fields, and tracks when the certificates expire.

`pem` finds the blocks in a value, and `contents` decodes them. `pairs`, `chains` and `inventory` relate them to each
other. `checks` judges a version by itself, and with `comparison` and `loading` against the one that it replaces.
`expiry` keeps the dates of all stored certificates. Only field names and dates leave this package (`findings`).

A *part* is a field, or one string in a field that is a JSON document.
"""
