"""A valid environment of a store node."""

GOOD = {
    "SAFE_NAME": "safe-0",
    "SAFE_PEERS": "safe-0=10.0.0.1:8300, safe-1=safe-1.safe:8300",
    "SAFE_DATA_DIR": "/data",
    "SAFE_IDENTITY_DIR": "/identity",
    "SAFE_API_SERVER": "https://api:6443/",
    "SAFE_ISSUER": "https://issuer.example",
}
