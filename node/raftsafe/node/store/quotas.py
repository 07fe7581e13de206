"""Computes the usage of each namespace and enforces its limits.

A limit is set for a "scope": one namespace, the default for all namespaces, or the default of the installation.

The resources are the number of secrets and their bytes, in the order of the fields of `Usage`. OWN is the namespace of
the store's own secrets.

At the limit, a new value removes the secret's oldest versions, if necessary even the one that it replaces. A canary or
an applier needs room for two versions. safe-control retries a SafeSecret until it fits.
"""

import heapq
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.errors import Rejected
from raftsafe.model.quota import DEFAULT, INSTALLED, MAX_LIMITS, OWN, RESOURCES, Limit, Resource
from raftsafe.node.store.records import Record

type Quotas = Mapping[tuple[str, Resource], Limit]
"""(scope, resource) -> limit. Never changed in place."""


class Usage(NamedTuple):
    """What a namespace holds."""

    secrets: int = 0
    bytes: int = 0

    def after(self, old: Record | None, new: Record | None) -> Usage:
        """Return the usage after `new` replaces `old`. None stands for no record."""
        added_bytes = (0 if new is None else new.weight) - (0 if old is None else old.weight)
        return Usage(self.secrets + (new is not None) - (old is not None), self.bytes + added_bytes)


NO_USAGE: Final = Usage()
LARGEST_NAMESPACES: Final = 5
"""How many of the largest namespaces the metrics name for each resource."""
FULLEST_NAMESPACES: Final = 50
"""How many of the namespaces nearest to their limit the metrics name for each resource."""


def namespace_of(name: str) -> str:
    return name.partition("/")[0]


def scope_of(quotas: Quotas, namespace: str, resource: Resource) -> str | None:
    """Return the scope whose limit applies to `namespace`, or None. No default applies to the store's own (OWN)."""
    scopes = (namespace,) if namespace == OWN else (namespace, DEFAULT, INSTALLED)
    return next((scope for scope in scopes if (scope, resource) in quotas), None)


def limit_of(quotas: Quotas, namespace: str, resource: Resource) -> int | None:
    """Return the limit that applies to `namespace`, or None if it is unlimited."""
    scope = scope_of(quotas, namespace, resource)
    limit = None if scope is None else quotas[scope, resource]
    # A scope can also set a limit that is not a number, which means unlimited.
    return limit if isinstance(limit, int) else None


def check(quotas: Quotas, namespace: str, before: Usage, after: Usage) -> None:
    """Raise Rejected if the namespace grows beyond a limit. The wording is replicated, so it must never change."""
    for resource, used, wanted in zip(RESOURCES, before, after, strict=True):
        limit = limit_of(quotas, namespace, resource)
        if limit is not None and wanted > max(limit, used):
            raise Rejected(
                f"the namespace {namespace} has a limit of {limit} {resource}: it holds {used} and would hold {wanted}",
                code="too_large",
                hint="purge secrets that are not needed (deleted ones and older versions count), or ask the store's "
                "operator to raise the limit with `safe quota set`",
            )


def is_correction(old: Record | None, new: Record) -> bool:
    """Return whether a version that waits for its applier is replaced by one that is no larger than the released one.

    That needs no room, because it may be the only way to end the wait.
    """
    if old is None or old.kept is None or new.version == old.version or new.trying is not None:
        return False
    return new.content().weight <= old.released().content().weight and new.grants == old.grants


def prune_history(
    quotas: Quotas, before: Usage, after: Usage, old: Record | None, new: Record, *, put: bool, spared: int = 0
) -> Record:
    """Drop the oldest versions of `new` until its namespace is within its byte limit, or until none can be dropped.

    `before` and `after` are the namespace's usage around the change. Only a change that writes a version prunes, and
    versions that pods still get stay. In a namespace that is already above its limit, only a `put` of a value that is
    no larger prunes, or a correction. The version `spared` goes last. Returns `new` itself if nothing is dropped.
    """
    limit = limit_of(quotas, namespace_of(new.name), "bytes")
    if limit is None or old is None or new.version == old.version:
        return new
    is_no_larger = put and new.content().weight <= old.content().weight
    if before.bytes > limit and not (is_no_larger or is_correction(old, new)):
        return new
    # A namespace that is already above its limit only has to return to its previous size.
    surplus = after.bytes - max(limit, before.bytes)
    needed = new.needed_versions
    dropped = set()
    for version in sorted(new.history, key=lambda version: version.version == spared):
        if surplus > 0 and version.version not in needed:
            surplus -= version.weight
            dropped.add(version.version)
    kept = tuple(version for version in new.history if version.version not in dropped)
    return replace(new, history=kept) if dropped else new


def prunable_bytes(old: Record | None, new: Record) -> int:
    """Return the bytes that `prune_history` could still remove from `new`."""
    if old is None or new.version == old.version:
        return 0
    return sum(version.weight for version in new.history if version.version not in new.needed_versions)


class UsageRow(NamedTuple):
    namespace: str
    resource: Resource
    used: int
    limit: int | None


def notable(quotas: Quotas, usage: Mapping[str, Usage]) -> list[UsageRow]:
    """Return the largest namespaces and those nearest to a limit, so that the number of metrics is bounded."""
    selected: set[UsageRow] = set()
    for position, resource in enumerate(RESOURCES):
        rows = [
            UsageRow(namespace, resource, used[position], limit_of(quotas, namespace, resource))
            for namespace, used in usage.items()
        ]
        selected.update(heapq.nlargest(LARGEST_NAMESPACES, rows, key=lambda row: row.used))
        limited = (row for row in rows if row.limit is not None)
        # A limit of 0 counts as 0.5, which avoids a division by zero.
        selected.update(heapq.nlargest(FULLEST_NAMESPACES, limited, key=lambda row: row.used / (row.limit or 0.5)))
    return sorted(selected)


def with_limits(quotas: Quotas, limits: Iterable[tuple[str, Resource, Limit | None]]) -> Quotas:
    """Return `quotas` with `limits` set. A limit of None is removed. Raises Rejected if there would be too many."""
    merged = {**quotas, **{(scope, resource): limit for scope, resource, limit in limits}}
    kept = {key: limit for key in sorted(merged) if (limit := merged[key]) is not None}
    if len(kept) > MAX_LIMITS:
        hint = "use the default for most namespaces, and remove exceptions with `safe quota unset`"
        raise Rejected(f"the store would have more than {MAX_LIMITS} limits", code="too_large", hint=hint)
    return kept
