"""A valid environment of a sidecar."""

GOOD = {
    "SAFE_NODES": "safe-0.safe:8400, [::1]:8401",
    "SAFE_CA_FILE": "/ca",
    "SAFE_TOKEN_FILE": "/token",
    "SAFE_TARGET": "/run/secrets/raftsafe",
    "SAFE_POD": "web-0",
}
