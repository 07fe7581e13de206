"""Lists and describes the certificates and validity windows that have expired or expire soon."""

import itertools
from typing import TYPE_CHECKING, Final

from raftsafe.model.api import queries
from raftsafe.model.api.answers import Expiry, Secret
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_PAGES: Final = 20


def list_secrets(client: Client, namespace: str = "") -> list[Secret]:
    """List the secrets that have expired or expire soon, from one node's local state. Raises ClientError."""
    query = queries.ListQuery(namespace=namespace, expiring=True, consistency="local", limit=queries.MAX_PAGE)
    return [secret for page in itertools.islice(client.pages(query), MAX_PAGES) for secret in page.data.secrets]


def describe_expiry(expiry: Expiry, now_ms: float) -> str:
    seconds_left = (expiry.ends_ms - now_ms) / 1000
    if seconds_left <= 0:
        return f"expired at {output.when(expiry.ends_ms)} ({output.ago(-seconds_left)})"
    return f"expires at {output.when(expiry.ends_ms)} (in {output.lasting(seconds_left)})"


def describe_certificates(secret: Secret, now_ms: float) -> list[tuple[str, str]]:
    """Return a (label, text) row of `safe get` for each certificate in the secret, with its field and expiry."""
    return [
        ("certificate", f"{expiry.field} {describe_expiry(expiry, now_ms)}") for expiry in secret.certificates or ()
    ]
