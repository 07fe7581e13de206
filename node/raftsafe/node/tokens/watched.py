"""Indexes the tokens of open streams that need no checks, by everything that can end that. Pure.

Such a token is *watched*: the API server has accepted it, the watches show its pod and service account, and its signer
(the issuer and the signing key) is trusted. revocations.py decides all that.
"""

from collections import OrderedDict
from collections.abc import Set

from raftsafe.node.tokens.verify import PodBinding


class WatchedTokens[State]:
    """Holds the caller's state for each watched token. No index keeps an empty entry."""

    def __init__(self) -> None:
        self._tokens: dict[str, tuple[PodBinding, State]] = {}
        self._by_uid: dict[str, set[str]] = {}
        """The tokens of each pod and of each service account."""
        self._by_signer: dict[tuple[str, str], OrderedDict[str, None]] = {}
        """The tokens of each signer, in the order in which they were added."""

    def add(self, token: str, binding: PodBinding, state: State) -> None:
        self._tokens[token] = binding, state
        self._by_signer.setdefault(binding.signer, OrderedDict())[token] = None
        for uid in _uids(binding):
            self._by_uid.setdefault(uid, set()).add(token)

    def pop(self, token: str) -> State | None:
        """Remove a token and return its state, or return None if it is not watched."""
        if token not in self._tokens:
            return None
        binding, state = self._tokens.pop(token)
        del self._by_signer[binding.signer][token]
        if not self._by_signer[binding.signer]:
            del self._by_signer[binding.signer]
        for uid in _uids(binding):
            self._by_uid[uid].remove(token)
            if not self._by_uid[uid]:
                del self._by_uid[uid]
        return state

    def bound_to(self, uids: Set[str]) -> list[str]:
        """Return the tokens of these pods and service accounts."""
        return [token for uid in self._by_uid.keys() & uids for token in self._by_uid[uid]]

    def with_signer_of(self, token: str) -> list[str]:
        """Return all tokens that have the same signer as this watched one."""
        binding, _ = self._tokens[token]
        return list(self._by_signer[binding.signer])

    def oldest_of_each_signer(self) -> list[tuple[str, State]]:
        oldest = (next(iter(tokens)) for tokens in self._by_signer.values())
        return [(token, self._tokens[token][1]) for token in oldest]


def _uids(binding: PodBinding) -> set[str]:
    return {binding.pod_uid, binding.serviceaccount_uid}
