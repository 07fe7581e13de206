"""Checks whether the store or a namespace is near a limit, and whether one namespace could fill the store.

A `resource` is the number of secrets or their bytes. A *share* is the amount of one that is used, with its limit.
"""

from collections.abc import Iterator

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, few
from raftsafe.client.quotas import amount, counted, fullness, share
from raftsafe.model.api.answers_cluster import Quotas, Share
from raftsafe.model.quota import NEARLY_FULL, OWN, RESOURCES, Resource


def quotas(facts: Facts) -> Iterator[Finding]:
    """Warn about limits that are nearly reached, and suggest a default limit if several namespaces share the store."""
    if isinstance(facts.quotas, Unknown):
        yield Finding("quotas", "skipped", facts.quotas.why)
        return
    limits = facts.quotas
    warnings = [warning for resource in RESOURCES for warning in _nearly_full(limits, resource)]
    yield from warnings
    # Count the namespaces that have secrets, except for OWN, which holds those of the store itself.
    teams = [usage for usage in limits.namespaces if usage.secrets.used and usage.namespace != OWN]
    # A limit has a `source` only if somebody has set it.
    if len(teams) > 1 and not (limits.default.secrets.source or limits.default.bytes.source):
        what = f"{len(teams)} namespaces share the store without a default limit, so one of them could fill it"
        yield Finding("quotas", "ok", what, "consider `safe quota set --default --secrets 1000 --bytes 64Mi`")
    elif not warnings:
        yield Finding("quotas", "ok", f"neither the store nor a namespace has reached {NEARLY_FULL:.0%} of a limit")


def _nearly_full(limits: Quotas, resource: Resource) -> Iterator[Finding]:
    """Warn if the store, or any namespace, is near its limit for one resource."""
    shares = [(usage.namespace, share(usage, resource)) for usage in limits.namespaces]
    if limits.store is not None and fullness(store_share := share(limits.store, resource)) >= NEARLY_FULL:
        # Each entry of `shares` is a namespace's name and its share.
        largest = sorted(shares, key=lambda pair: -pair[1].used)[:MAX_NAMED]
        named = ", ".join(f"{name} ({amount(usage.used, resource)})" for name, usage in largest)
        remedy = f"purge secrets, and limit a namespace with `safe quota set {largest[0][0]}`"
        yield Finding(
            "quotas",
            "warn",
            f"the store holds {_describe_usage(store_share, resource)}; the largest namespaces: {named}",
            remedy,
        )
    nearly_full = sorted(
        (pair for pair in shares if fullness(pair[1]) >= NEARLY_FULL), key=lambda pair: -fullness(pair[1])
    )
    for name, usage in nearly_full[:MAX_NAMED]:
        remedy = f"purge secrets that it does not need, or raise its limit with `safe quota set {name}`"
        yield Finding("quotas", "warn", f"the namespace {name} holds {_describe_usage(usage, resource)}", remedy)
    if more := [name for name, _ in nearly_full[MAX_NAMED:]]:
        yield Finding("quotas", "warn", f"also near their limit of {resource}: {few(more)}", "see `safe quota list`")


def _describe_usage(usage: Share, resource: Resource) -> str:
    return f"{amount(usage.used, resource)} of {counted(usage.limit, resource)} ({fullness(usage):.0%})"
