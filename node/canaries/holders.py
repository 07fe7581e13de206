"""Finds the pods of one node that hold a version on trial, and the service accounts that could try it. Pure.

The applier takes no part in the canary.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from node.delivery import policy
from node.delivery.receipts import Receipt
from node.delivery.rollout import application_health, cannot_start, started_on_trial
from node.store.canary import admission_index
from node.store.records import Record
from sidecar.wire import names

MAX_HOLDERS: Final = 1000
"""Pods that one node reports for one canary. Kubernetes' health of any others is not checked."""
MAX_CANDIDATES: Final = 32
"""Service accounts that one node reports for one canary."""


class Holder(NamedTuple):
    """A pod whose files have the version on trial."""

    uid: str
    """From its verified token, so that a later pod with the same name is another holder."""
    at_startup: bool
    """It reads the secret only at startup, and started with this version."""
    confirmed: bool
    """Its sidecar reports that the application was notified, and passed `verify` if it has one."""
    connected_seconds: int = 0
    """How long its sidecar has been connected to this node; 0 if it is not."""
    uses: bool = True
    """False if its application names other secrets only."""


class Holdings(NamedTuple):
    """What `holdings` finds on one store node."""

    holders: tuple[Holder, ...] = ()
    candidates: tuple[str, ...] = ()
    """namespace/serviceaccount of connected pods whose replacements could try the version at startup."""
    restartable: tuple[str, ...] | None = None
    """The UIDs of those pods; None if there are more than MAX_HOLDERS."""
    failing: tuple[str, ...] = ()
    """The UIDs of connected pods that report a problem without having the version."""


def holdings(record: Record, receipts: Iterable[Receipt], wall_ms: int) -> Holdings:
    """Return the pods that have the version on trial, and the service accounts that could try it at startup.

    `receipts` must include pods that have disconnected, because an init container exits before the application starts,
    and the sidecar of a failed Job exits with it.
    """
    holders = []
    candidates = set()
    restartable = []
    failing = []
    for receipt in receipts:
        if not receipt.pod_uid or policy.is_applier(record, receipt.namespace, receipt.serviceaccount):
            continue
        if holder := _holder(record, receipt, wall_ms):
            holders.append(holder)
        elif _reports_problem(record, receipt):
            failing.append(receipt.pod_uid)
        if _is_candidate(record, receipt):
            candidates.add(f"{receipt.namespace}/{receipt.serviceaccount}")
            restartable.append(receipt.pod_uid)
    return _within_limits(holders, candidates, restartable, failing)


def merge_holdings(parts: Sequence[Holdings]) -> Holdings:
    """Combine the results of `holdings` for several sets of receipts into the result for all of them."""
    holders = [holder for part in parts for holder in part.holders]
    candidates = {account for part in parts for account in part.candidates}
    restartable = [uid for part in parts for uid in part.restartable or ()]
    merged = _within_limits(holders, candidates, restartable, [uid for part in parts for uid in part.failing])
    return merged._replace(restartable=None) if any(part.restartable is None for part in parts) else merged


def _within_limits(holders: list[Holder], candidates: set[str], restartable: list[str], failing: list[str]) -> Holdings:
    """Return as many holders and candidates as a report may have. Sorts `holders`."""
    # The pods that started with the version come first, so that the limit drops the others.
    holders.sort(key=lambda holder: (not holder.at_startup, not holder.connected_seconds, holder.uid))
    # The log stores a service account only if its name has the form of a secret's name.
    return Holdings(
        tuple(holders[:MAX_HOLDERS]),
        tuple(sorted(filter(names.is_secret, candidates))[:MAX_CANDIDATES]),
        tuple(restartable) if len(restartable) <= MAX_HOLDERS else None,
        tuple(failing[:MAX_HOLDERS]),
    )


def _reports_problem(record: Record, receipt: Receipt) -> bool:
    """Return whether the pod's application is unhealthy, or a restart would create a pod that cannot start."""
    if not receipt.connected or (report := receipt.report) is None:
        return False
    if cannot_start(receipt):
        return True
    return bool(report.unwell) and not _guards(record, receipt)


def _guards(record: Record, receipt: Receipt) -> bool:
    """Return whether other workloads rely on this pod's `hold=yes`, which they never do on a bystander's.

    Its check must then judge the version even if it fails at present, as after a slow start or during an outage of the
    provider. If the pod were excused, a wrong value would pass in workloads that cannot tell.
    """
    if not (receipt.holds and receipt.tries_at_startup):
        return False
    named = receipt.volume.named if receipt.volume else ()
    return record.name.startswith(f"{receipt.namespace}/") or record.name in receipt.want or record.name in named


def _holder(record: Record, receipt: Receipt, wall_ms: int) -> Holder | None:
    """Return the pod as a Holder if it was admitted to the canary and has the version in its files; otherwise None."""
    canary = record.trying
    assert canary is not None
    if receipt.placed.get(record.name) != record.version:
        return None
    at_startup = started_on_trial(record, receipt)
    if at_startup:
        admitted_at = canary.account_index(f"{receipt.namespace}/{receipt.serviceaccount}")
    elif not policy.is_pinned(receipt.mode, receipt.pinned, record.name):
        admitted_at = admission_index(record.name, canary, f"{receipt.namespace}/{receipt.pod}")
    else:
        return None
    healthy, _ = application_health(record, receipt, wall_ms, admitted_at)
    confirmed = healthy is True and receipt.mode != "init"
    connected_seconds = max(0, wall_ms - receipt.since_ms) // 1000 if receipt.connected else 0
    return (
        Holder(receipt.pod_uid, at_startup, confirmed, connected_seconds, _uses(record, receipt))
        if admitted_at
        else None
    )


def _is_candidate(record: Record, receipt: Receipt) -> bool:
    """Return whether the pod uses the secret, and a replacement of it could try the version at startup."""
    return (
        receipt.connected
        and receipt.tries_at_startup
        and policy.is_granted(record.grants, receipt.namespace, receipt.serviceaccount)
        and _uses(record, receipt)
    )


def _uses(record: Record, receipt: Receipt) -> bool:
    return policy.uses_secret(record.name, receipt.want, receipt.volume.named if receipt.volume else ())
