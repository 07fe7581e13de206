"""Knows which secrets the connected sidecars with a `verify` check use. Pure.

Only a secret of the pod's own namespace counts, so that no team can turn on another team's canaries. An
applier's check says that it has applied a version, so its pod counts for no secret, not even for its own login.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from raftsafe.node.delivery import policy
from raftsafe.node.store.records import Record


class Verifier(NamedTuple):
    """What a sidecar with a check asks for. The pods of a workload have equal ones."""

    namespace: str
    serviceaccount: str
    want: frozenset[str]
    named: frozenset[str]
    excluded: frozenset[str]

    def verifies(self, record: Record) -> bool:
        name = record.name
        if not name.startswith(f"{self.namespace}/") or name in self.excluded:
            return False
        is_used = policy.uses_secret(name, self.want, self.named)
        return is_used and policy.is_granted(record.grants, self.namespace, self.serviceaccount)


class Verifiers:
    """Counts the verifiers of one node. `own_names` includes a workload's granted secrets in its own namespace."""

    def __init__(self, get: Callable[[str], Record | None], own_names: Callable[[str, str], Collection[str]]) -> None:
        self._get = get
        self._own_names = own_names
        self._by_namespace: dict[str, Counter[Verifier]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_namespace)

    def __iter__(self) -> Iterator[Verifier]:
        """Iterate over a copy, in which each verifier occurs once."""
        return iter([verifier for counts in self._by_namespace.values() for verifier in counts])

    def add(self, verifier: Verifier) -> None:
        self._by_namespace.setdefault(verifier.namespace, Counter())[verifier] += 1

    def remove(self, verifier: Verifier) -> None:
        counts = self._by_namespace[verifier.namespace]
        counts[verifier] -= 1
        if not counts[verifier]:
            del counts[verifier]
        if not counts:
            del self._by_namespace[verifier.namespace]

    def secrets_of(self, verifier: Verifier) -> list[Record]:
        """Return the secrets that a sidecar verifies, whether or not it is connected."""
        names = verifier.want or verifier.named or self._own_names(verifier.namespace, verifier.serviceaccount)
        records = list(filter(None, map(self._get, names)))
        if any(policy.is_applier(record, verifier.namespace, verifier.serviceaccount) for record in records):
            return []
        return [record for record in records if verifier.verifies(record)]

    def has_any(self, record: Record) -> bool:
        """Return whether a connected sidecar verifies the secret, or would if it were no applier."""
        verifiers = self._by_namespace.get(record.name.partition("/")[0], ())
        return any(verifier.verifies(record) for verifier in verifiers)
