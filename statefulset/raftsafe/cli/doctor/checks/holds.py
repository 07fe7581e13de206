"""Checks that no write can bypass a workload's `hold=yes`. Pure."""

from collections.abc import Iterator

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, few, node_statuses
from raftsafe.client.advice import unused_holds
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.levels import Level


def holds(facts: Facts) -> Iterator[Finding]:
    """Warn about each secret without `always_canary` that a pod with `hold=yes` has.

    The check `sidecars` reports it if the facts are unknown.
    """
    if isinstance(facts.sidecars, Unknown) or isinstance(facts.secrets, Unknown):
        return
    if all(status.level < Level.ALWAYS_CANARY for status in node_statuses(facts)):
        return  # the store would refuse the remedy

    unprotected = {secret.name for secret in facts.secrets if not (secret.always_canary or secret.deleted)}
    pods_by_secret: dict[str, list[Sidecar]] = {}
    for sidecar in facts.sidecars:
        if sidecar.holds and sidecar.connected:
            for name in unprotected.intersection(sidecar.placed):
                pods_by_secret.setdefault(name, []).append(sidecar)

    names = sorted(pods_by_secret)
    for name in names[:MAX_NAMED]:
        accounts = few(unused_holds.accounts_that_hold(pods_by_secret[name]))
        what = f"{name}: a write without a canary would reach the pods of {accounts} unchecked, despite the hold"
        yield Finding("holds", "warn", what, unused_holds.remedy(name))
    if names[MAX_NAMED:]:
        yield Finding("holds", "warn", f"the same applies to {few(names[MAX_NAMED:])}", unused_holds.remedy("NAME"))
