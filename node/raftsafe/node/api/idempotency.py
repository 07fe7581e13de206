"""Derives request IDs from the Idempotency-Key header, and rejects a key that is reused for a different request.

The store applies each request ID once. The ID covers the whole request, so a request never gets the result of another.
A different request with the same key is at worst applied as a separate change, and a node that has seen the first one
rejects it with 422 (draft-ietf-httpapi-idempotency-key-header).
"""

import hashlib
import hmac
from collections import OrderedDict
from typing import Final

from aiohttp import web

from raftsafe.model.errors import Rejected
from raftsafe.node.crypto.primitives import Mac
from raftsafe.node.store.commands import RID_SIZE

MAX_KEYS: Final = 16_384
"""The oldest key is dropped first. This takes 4 MB and covers several seconds of the fastest writers, which is enough
because a client that reuses a key by mistake does so soon.
"""


class IdempotencyKeys:
    """Remembers the keys that this node has seen. Use it from one event loop.

    `secret` is a 32-byte MAC key that all nodes share, so that a retry gets the same ID on each. Without it, nobody can
    test guesses of a short value against the IDs in a log.
    """

    def __init__(self, secret: bytes) -> None:
        self._mac = Mac(secret).of
        self._requests: OrderedDict[bytes, bytes] = OrderedDict()  # drops its oldest entry faster than a dict
        """Maps the digest of each key to the digest of the first request that used it, oldest first."""

    def request_id(
        self, request: web.BaseRequest, subject: str, body: bytes, random_id: bytes, part: str = ""
    ) -> bytes:
        """Return a 16-byte request ID, derived from the key, subject, method, path, query and body.

        Without a key, it is derived from `random_id`. `part` distinguishes several commands of one request. Raises
        Rejected if the key is malformed, or if this subject has already used it on this route for a different request.
        """
        headers = request.headers.getall("Idempotency-Key", [])
        if not headers:
            return random_id if not part else hashlib.sha256(random_id + part.encode()).digest()[:RID_SIZE]
        key = headers[0]
        if len(headers) > 1 or not 1 <= len(key) <= 255 or not key.isascii() or not key.isprintable():
            raise Rejected(
                "Idempotency-Key is not 1 to 255 printable ASCII characters",
                hint="generate a random key, for example 32 hex digits, and send the same key with each retry",
            )
        key_digest = self._mac("\0".join((subject, request.method, request.path, key)).encode())
        request_digest = self._mac(key_digest, request.rel_url.raw_query_string.encode(), b"\0", body)
        if not hmac.compare_digest(self._requests.setdefault(key_digest, request_digest), request_digest):
            raise Rejected(
                "this Idempotency-Key was used for a different request",
                code="key_reused",
                hint="nothing was changed; generate a new key for each change, and reuse it only for an identical "
                "request",
            )
        if len(self._requests) > MAX_KEYS:
            self._requests.popitem(last=False)
        return self._mac(request_digest, part.encode())[:RID_SIZE]
