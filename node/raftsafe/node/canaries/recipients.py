"""Finds the pods of one node that have a version on trial, and the service accounts that could try it. Pure.

The applier takes no part in the canary.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import application_health, cannot_start, started_on_trial
from raftsafe.node.store.canary import admission_index
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import names

MAX_RECIPIENTS: Final = 1000
"""Pods that one node reports for one canary. Kubernetes' health of any others is not checked."""
MAX_CANDIDATES: Final = 32
"""Service accounts that one node reports for one canary."""


class Recipient(NamedTuple):
    """A pod whose files have the version on trial."""

    uid: str
    """From its verified token, so that a later pod with the same name is another recipient."""
    at_startup: bool
    """It reads the secret only at startup, and started with this version."""
    confirmed: bool
    """Its sidecar reports that the application was notified, and passed `verify` if it has one."""
    connected_seconds: int = 0
    """How long its sidecar has been connected to this node; 0 if it is not."""
    uses: bool = True
    """False if its application names other secrets only."""


class TrialPods(NamedTuple):
    """What `find_trial_pods` finds on one store node."""

    recipients: tuple[Recipient, ...] = ()
    candidates: tuple[str, ...] = ()
    """namespace/serviceaccount of connected pods whose replacements could try the version at startup."""
    restartable: tuple[str, ...] | None = None
    """The UIDs of those pods; None if there are more than MAX_RECIPIENTS."""
    failing: tuple[str, ...] = ()
    """The UIDs of connected pods that report a problem without having the version."""


def find_trial_pods(record: Record, receipts: Iterable[Receipt], wall_ms: int) -> TrialPods:
    """Return the pods that have the version on trial, and the service accounts that could try it at startup.

    `receipts` must include pods that have disconnected, because an init container exits before the application starts,
    and the sidecar of a failed Job exits with it.
    """
    recipients = []
    candidates = set()
    restartable = []
    failing = []
    for receipt in receipts:
        if not receipt.pod_uid or policy.is_applier(record, receipt.namespace, receipt.serviceaccount):
            continue
        if recipient := _recipient(record, receipt, wall_ms):
            recipients.append(recipient)
        elif _reports_problem(record, receipt):
            failing.append(receipt.pod_uid)
        if _is_candidate(record, receipt):
            candidates.add(f"{receipt.namespace}/{receipt.serviceaccount}")
            restartable.append(receipt.pod_uid)
    return _within_limits(recipients, candidates, restartable, failing)


def merge_trial_pods(parts: Sequence[TrialPods]) -> TrialPods:
    """Combine the results of `find_trial_pods` for several sets of receipts into the result for all of them."""
    recipients = [recipient for part in parts for recipient in part.recipients]
    candidates = {account for part in parts for account in part.candidates}
    restartable = [uid for part in parts for uid in part.restartable or ()]
    merged = _within_limits(recipients, candidates, restartable, [uid for part in parts for uid in part.failing])
    return merged._replace(restartable=None) if any(part.restartable is None for part in parts) else merged


def _within_limits(
    recipients: list[Recipient], candidates: set[str], restartable: list[str], failing: list[str]
) -> TrialPods:
    """Return as many recipients and candidates as a report may have. Sorts `recipients`."""
    # The pods that started with the version come first, so that the limit drops the others.
    recipients.sort(key=lambda recipient: (not recipient.at_startup, not recipient.connected_seconds, recipient.uid))
    # The log stores a service account only if its name has the form of a secret's name.
    return TrialPods(
        tuple(recipients[:MAX_RECIPIENTS]),
        tuple(sorted(filter(names.is_secret, candidates))[:MAX_CANDIDATES]),
        tuple(restartable) if len(restartable) <= MAX_RECIPIENTS else None,
        tuple(failing[:MAX_RECIPIENTS]),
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


def _recipient(record: Record, receipt: Receipt, wall_ms: int) -> Recipient | None:
    """Return the pod as a Recipient if it was admitted to the canary and has the version in its files, or None."""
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
        Recipient(receipt.pod_uid, at_startup, confirmed, connected_seconds, _uses(record, receipt))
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
