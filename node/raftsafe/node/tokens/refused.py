"""Remembers refused tokens that no stream uses, so that an outage of the API server does not admit them again. Pure.

Where pods come and go, most of these belong to deleted pods and never return, so only a digest of each is kept.
"""

from collections import OrderedDict
from typing import Final

from msgspec import Struct

from raftsafe.node.tokens.verify import CLOCK_LEEWAY_SECONDS, token_digest

MAX_REFUSED: Final = 32_768
CHECKS_PER_ADDITION: Final = 2
"""How many entries are checked for expiry when one is added. With more than one, the expired ones cannot pile up."""


class Refusal(Struct, frozen=True, gc=False):
    expires: float
    """When the token expires, in seconds since the epoch."""
    is_final: bool
    """False if only one review has refused a token that was valid before."""


class RefusedTokens:
    """Keeps each refusal until its token expires or is presented again."""

    def __init__(self) -> None:
        self._refusals: OrderedDict[bytes, Refusal] = OrderedDict()
        """By token digest, in the order in which they are checked for expiry."""

    def __len__(self) -> int:
        return len(self._refusals)

    def add(self, token: str, refusal: Refusal, wall_seconds: float) -> None:
        for _ in range(min(CHECKS_PER_ADDITION, len(self._refusals))):
            digest, oldest = self._refusals.popitem(last=False)
            if wall_seconds < oldest.expires + CLOCK_LEEWAY_SECONDS:
                self._refusals[digest] = oldest
        self._refusals[token_digest(token)] = refusal
        if len(self._refusals) > MAX_REFUSED:
            self._refusals.popitem(last=False)

    def take(self, token: str) -> Refusal | None:
        """Return and forget a token's refusal, if there is one."""
        return self._refusals.pop(token_digest(token), None) if self._refusals else None
