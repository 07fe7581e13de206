"""The limits of the store under test: small, so that a few commands reach each of them."""

SECRETS = 6
STORED_BYTES = 40_000
HISTORY = 3
GRANTS = 3
CROWDED = "far"
"""The namespace of a pod that leaves every secret out. The model does not know it, so it must change nothing."""
