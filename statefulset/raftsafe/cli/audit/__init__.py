"""Verifies audit logs for `safe audit verify`.

verifier.py  verifies one log, and explains why it cannot
chain.py     checks the hash chains
order.py     restores the order of lines that a collector has sorted
"""
