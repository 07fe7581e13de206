"""The limits of the store under test: small, so that a few commands reach each of them."""

SECRETS = 6
STORED_BYTES = 40_000
HISTORY = 3
GRANTS = 3
CHECKED = ("web", "web-twin")
"""The pods of the service account web. Only they have a check, and every other pod is a workload of its own."""
"""The namespace of a pod that leaves every secret out. The model does not know it, so it must change nothing."""
