"""Let a user who has only a client certificate authenticate to a store node with a token.

A node never sees that certificate. But the API server records who created each CertificateSigningRequest, and nobody
can change that. So the user creates one whose name is the hash of a token, and a node that receives the token looks up
the creator (node/kube/reviews.py). Nobody signs the request, and the cluster deletes it after a day.

https://kubernetes.io/docs/reference/kubernetes-api/authentication-resources/certificate-signing-request-v1/

The token is an HMAC of the current hour under the certificate's key, and other users see only its SHA-256. Without a
certificate, the HMAC's key is the user's bearer token, or a random key if that token has fewer than 32 characters.

Behind an authenticating proxy other than Rancher, each command first tries the user's own token, which the store audits
as `token_rejected`.
"""

import base64
import hashlib
import hmac
from typing import Any, Final

from raftsafe.model.kube import kube_paths

PATH: Final = kube_paths.SIGNING_REQUESTS.everywhere()
PREFIX: Final = "raftsafe-csr."
TOKEN_PERIOD_SECONDS: Final = 3600
"""How long the same token is used."""
_UNSIGNED: Final = (
    "MIGSMEYCAQAwEzERMA8GA1UEAwwIcmFmdHNhZmUwKjAFBgMrZXADIQBkHwLaBmcDgNiDmdgxSGqu0k7ltGqR5AwXwhSIzQ/zoKAAMAUGAytlcANBALV2"
    "kelyXOBBC7GYcVsqxs3hX54cviuVcGG+mpWebv2TYnINgNzFCXKb9P4O25gch+VFRBrcj1IDy/jFY++ekwY="
)
"""The API server requires a certificate request with a valid signature. The key of this one was never kept."""


def token(key: bytes, now: float) -> str:
    """Derive a token from the certificate's private key and the current hour. All commands in that hour share one
    request without storing anything, and the token does not reveal the key.
    """
    period = f"raftsafe-admin {int(now // TOKEN_PERIOD_SECONDS)}"
    return f"{PREFIX}{hmac.new(key, period.encode(), hashlib.sha256).hexdigest()}"


def document(admin_token: str) -> dict[str, Any]:
    """Build the CertificateSigningRequest that binds a token to whoever creates it."""
    pem = f"-----BEGIN CERTIFICATE REQUEST-----\n{_UNSIGNED}\n-----END CERTIFICATE REQUEST-----\n"
    return {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": f"raftsafe-{hashlib.sha256(admin_token.encode()).hexdigest()}"},
        "spec": {
            "signerName": "raftsafe.io/admin",
            "usages": ["client auth"],
            "request": base64.b64encode(pem.encode()).decode(),
        },
    }
