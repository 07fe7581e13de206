"""Computes each pod's standing in the rollout of a secret: whether it has its version, why not, and its health.

What counts is the receipt in which a pod reports its files, not what it was sent. A rollout waits for a pod that may
have the secret, takes it, and is connected or may still be reconnecting. So it does not wait for a deleted pod, for one
that names a secret without a grant, or for one that has no space for it. But a pod that loses a secret because of the
version on trial (the one in a canary) fails that canary.

The hub holds this node's subscribers, which are the streams of the connected sidecars. A secret is "left out" of a pod
that has no space for it. `record.trying` is the running canary.

A failure to render leaves a pod incomplete. A failure to notify does not, because the files are in place.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from raftsafe.model.api.answers import NOTIFY_DETAIL, Standing
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.orphans import Orphans
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import Record
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.reasons import is_absence

RECONNECT_GRACE_MS: Final = 120_000
"""A sidecar that lost its node is back within seconds or, if all nodes refuse it, retries within half a minute. One
that is away for longer than this is listed, but the rollout does not wait for it.
"""
ASSUME_HEALTHY_AFTER_MS: Final = 10_000
"""A sidecar that is too old to report its application's health counts as healthy after this long without an error."""
SHUTDOWN_GRACE_MS: Final = 15_000
"""A pod in a canary whose application was not there to be notified may be shutting down: its sidecar is the last of its
containers to stop. It is unhealthy only if it is still connected after this time."""
RECEIPTS_PER_TURN: Final = 512
"""How many receipts are evaluated in one iteration of the event loop, which serves thousands of streams."""
_NO_REPORT: Final = m.Report()


PodKey = tuple[str, str, str]
"""Namespace, service account and name."""


Evaluator = Callable[[Iterable[Receipt]], Iterator[tuple[PodKey, Standing]]]
"""Turns receipts into the standings of their pods."""


async def standings(hub: Hub, record: Record, clock: Clock, stale: Callable[[], bool]) -> AsyncIterator[Standing]:
    """Yield the standing of each pod of this node once, even if it connects or disconnects meanwhile.

    `stale()` returns whether this node has no quorum or is lagging.

    This covers connected pods, recently disconnected ones, and pods that got the secret through an init container.
    """
    subscriber_ids = hub.subscriber_ids()
    departed = hub.departed_receipts()
    evaluate = _evaluator(record, clock, stale, hub.index, is_listed)
    by_pod = await _standings_by_pod(hub, subscriber_ids, evaluate)
    # Read the departed pods both before and after, so that one that moved meanwhile is not missed.
    latest = list({receipt.key: receipt for receipt in (*departed, *hub.departed_receipts())}.values())
    for first in range(0, len(latest), RECEIPTS_PER_TURN):
        for key, standing in evaluate(latest[first : first + RECEIPTS_PER_TURN]):
            by_pod.setdefault(key, standing)
        await asyncio.sleep(0)
    for standing in by_pod.values():
        yield standing
    for receipt in hub.init_receipts():
        if record.name in receipt.placed:
            yield standing_of(record, receipt, clock.wall_ms(), False, hub.index)


async def affected_receipts(hub: Hub, record: Record) -> list[Receipt]:
    """Return the receipts of the connected sidecars that a change of the secret may concern."""
    return await _collect(hub.receipts_of(list(hub.affected_subscribers(record))))


async def canary_receipts(hub: Hub, record: Record) -> list[Receipt]:
    """Return those receipts, and the ones of init containers that have just written their pod's first files."""
    inits = [receipt for receipt in hub.departed_receipts() if receipt.mode == "init"]
    return [receipt for receipt in await affected_receipts(hub, record) if concerns(record, receipt)] + inits


async def all_receipts(hub: Hub) -> list[Receipt]:
    """Return a receipt for each connected sidecar, and then for each that has recently left."""
    connected = await _collect(hub.receipts_of(hub.subscriber_ids()))
    return connected + hub.departed_receipts()


async def orphaned_standings(orphans: Orphans, record: Record, wall_ms: int) -> dict[str, tuple[int, list[Standing]]]:
    """Return, for each lost member, when it was lost and its pods that are granted the secret and have not
    reconnected.
    """
    by_member = {}
    for member, (since_ms, receipts) in orphans.receipts().items():
        granted = [receipt for receipt in await _collect(receipts) if _is_granted(record, receipt)]
        pods = await _collect(standing_of(record, receipt, wall_ms, False, 0) for receipt in granted)
        by_member[member] = since_ms, pods
    return by_member


async def _collect[Item](items: Iterator[Item]) -> list[Item]:
    """Return the items of a lazy iterator, and let the event loop run after every RECEIPTS_PER_TURN of them."""
    collected: list[Item] = []
    while part := list(itertools.islice(items, RECEIPTS_PER_TURN)):
        collected += part
        await asyncio.sleep(0)
    return collected


def _is_granted(record: Record, receipt: Receipt) -> bool:
    return policy.is_granted(record.grants, receipt.namespace, receipt.serviceaccount)


def _evaluator(
    record: Record, clock: Clock, stale: Callable[[], bool], applied: int, selects: Callable[[Record, Receipt], bool]
) -> Evaluator:
    """Return a function that yields the standing of each receipt that `selects` accepts, as of the time of its call."""

    def evaluate(receipts: Iterable[Receipt]) -> Iterator[tuple[PodKey, Standing]]:
        wall_ms = clock.wall_ms()
        is_stale = stale()
        for receipt in receipts:
            if selects(record, receipt):
                yield receipt.key, standing_of(record, receipt, wall_ms, is_stale, applied)

    return evaluate


async def _standings_by_pod(hub: Hub, subscriber_ids: list[int], evaluate: Evaluator) -> dict[PodKey, Standing]:
    """Evaluate these subscribers, in slices, and merge the standings of sidecars that are in the same pod."""
    by_pod: dict[PodKey, Standing] = {}
    for first in range(0, len(subscriber_ids), RECEIPTS_PER_TURN):
        for key, standing in evaluate(hub.receipts_of(subscriber_ids[first : first + RECEIPTS_PER_TURN])):
            by_pod[key] = merge_standings(by_pod[key], standing) if key in by_pod else standing
        await asyncio.sleep(0)
    return by_pod


def concerns(record: Record, receipt: Receipt) -> bool:
    """Return whether a pod asks for the secret, has it, uses it, or is granted it and lists no secrets.

    It never concerns an init container, which exits by itself, or a sidecar that has sent BYE.
    """
    if receipt.mode == "init" or receipt.left:
        return False
    if record.name in receipt.placed or record.name in receipt.want or _in_use(record.name, receipt):
        return True
    is_asked_for = policy.asks_for(record.name, receipt.namespace, receipt.want, receipt.named)
    takes_it_if_granted = is_asked_for and record.name not in receipt.excluded
    return record.name in receipt.former or (takes_it_if_granted and _is_granted(record, receipt))


def is_listed(record: Record, receipt: Receipt) -> bool:
    """Return whether the rollout shows this pod: the secret concerns it, or its init container waits for a grant."""
    if receipt.mode != "init":
        return concerns(record, receipt)
    return record.name in receipt.want and record.name not in receipt.placed and not _is_granted(record, receipt)


def merge_standings(first: Standing, second: Standing) -> Standing:
    """Return the standing of a pod with two sidecars: the worse one, or the first if they are equal.

    The secret is pinned in the pod if it is in either, with the lower version in use. An unknown version is the lowest.
    """
    worse = second if _severity(second) > _severity(first) else first
    in_use = [standing.in_use for standing in (first, second) if standing.pinned]
    if not in_use:
        return worse
    return replace(worse, pinned=True, in_use=min(in_use, key=lambda version: -1 if version is None else version))


def _severity(standing: Standing) -> tuple[bool, bool, bool]:
    """Return a sort key. Delaying the rollout is worst, then being unhealthy, then unknown health."""
    return standing.counts and bool(standing.reason), standing.well is False, standing.well is None


def standing_of(newest: Record, receipt: Receipt, wall_ms: int, stale: bool, applied: int) -> Standing:
    """Return a pod's standing in the rollout of a secret, from its receipt.

    `stale` says whether this node has no quorum or is lagging. `newest` is as of log index `applied`, so a receipt with
    a higher index may have a newer version.
    """
    pinned = policy.is_pinned(receipt.mode, receipt.pinned, newest.name)
    is_applier = policy.is_applier(newest, receipt.namespace, receipt.serviceaccount)
    on_trial, started_on_trial = _part_in_canary(newest, receipt, pinned=pinned)
    # The version that this pod is meant to have, which is older than `newest` outside a canary.
    due = policy.version_for(newest, receipt.namespace, receipt.serviceaccount, wall_ms, on_trial=on_trial)
    reason, detail = _obstacle(due, newest, receipt, wall_ms) or _progress(due, receipt, stale, applied, newest.version)
    canary = newest.trying if due is newest and not is_applier else None
    is_healthy, problem = _health(due, receipt, wall_ms, canary, reason, detail, started_on_trial=started_on_trial)
    waited_for = reason not in reasons.NOT_WAITED_FOR
    if is_applier and _waits_for_room(newest, problem):
        is_healthy = None
        problem = ""
        detail = "waits for room for a third password"
    # An application that has not started has not read any version yet.
    pinned = pinned and _has_started(receipt, due.name)
    report = receipt.report or _NO_REPORT
    return Standing(
        pod=receipt.pod,
        namespace=receipt.namespace,
        serviceaccount=receipt.serviceaccount,
        node=receipt.node,
        connected=receipt.connected,
        since_ms=receipt.since_ms,
        at_ms=receipt.at_ms,
        version=receipt.placed.get(due.name),
        reason=reason,
        detail=detail or _failing_step(receipt.report, is_judged=is_healthy is not None),
        counts=waited_for and _is_present(receipt, wall_ms),
        in_canary=canary is not None,
        well=is_healthy,
        unwell=problem,
        # `pinned` is optional in HELLO, so a client may show it only by asking for a restart.
        pinned=pinned or report.notify == RESTART_DUE,
        in_use=_in_use(due.name, receipt) if pinned else None,
        init=receipt.mode == "init",
        started_on_trial=started_on_trial,
        tries_at_startup=receipt.tries_at_startup,
        notify_kind=receipt.known_notify_kind,
        verifies=receipt.verifies,
        outside_canary=is_applier or (pinned and not _uses(receipt, due.name)),
        lacks_secret=_lacks_secret(receipt),
        cannot_start=cannot_start(receipt) or UNSET,
        holds=receipt.holds,
        held=report.held,
        held_version=report.held_for.get(newest.name, 0) if report.held else 0,
        verified=report.verified.get(newest.name) == newest.version,
        is_checking=_is_checking(receipt, report, pinned=pinned) or UNSET,
        is_unread=due.name in report.unread or UNSET,
    )


def _is_checking(receipt: Receipt, report: m.Report, *, pinned: bool) -> bool:
    """Return whether the pod's files have changed since its check last passed, and it has no new result yet."""
    return receipt.verifies and not pinned and 0 < (report.told or 0) < receipt.index


def _health(
    due: Record,
    receipt: Receipt,
    wall_ms: int,
    canary: Canary | None,
    reason: str,
    detail: str,
    *,
    started_on_trial: bool,
) -> tuple[bool | None, str]:
    """Return a standing's `well` and `unwell`. `canary` is the one whose version the pod is meant to have, if any."""
    since = 0 if canary is None or started_on_trial else canary.index
    is_healthy, problem = application_health(due, receipt, wall_ms, since)
    if started_on_trial and is_healthy:
        return None, problem  # its sidecar cannot see whether the application has started
    return is_healthy, problem


def _part_in_canary(record: Record, receipt: Receipt, *, pinned: bool) -> tuple[bool, bool]:
    """Return whether a running pod is meant to have the version on trial, and whether it has started with it."""
    if policy.is_applier(record, receipt.namespace, receipt.serviceaccount):
        return False, False
    placed = receipt.placed.get(record.name, 0)
    pod = f"{receipt.namespace}/{receipt.pod}"
    on_trial = policy.gets_trial(record, pod, receipt.pod_uid, placed, can_change=not pinned)
    return on_trial, on_trial and receipt.tries_at_startup and placed == record.version


def _waits_for_room(record: Record, problem: str) -> bool:
    """Return whether an applier's problem is only that wait, during which applications keep a login that works."""
    return record.awaits_applier and reasons.is_wait_for_room(problem)


def cannot_start(receipt: Receipt) -> bool:
    """Return whether a restart would replace the pod with one that waits for a secret or a rendered file."""
    report = receipt.report or _NO_REPORT
    return receipt.tries_at_startup and bool(report.missing or report.render)


def _lacks_secret(receipt: Receipt) -> bool | UnsetType:
    """Return True if a restart would replace the pod with one that cannot start, because a secret is missing."""
    return bool(receipt.tries_at_startup and receipt.report and receipt.report.missing) or UNSET


def _failing_step(report: m.Report | None, is_judged: bool) -> str:
    """Describe a failing notification, or the failing health check of an application that may still be starting."""
    if report is None:
        return ""
    if report.notify:
        return NOTIFY_DETAIL + report.notify
    return f"verify: {report.unwell}" if report.unwell and report.told == 0 and not is_judged else ""


def _uses(receipt: Receipt, name: str) -> bool:
    """Return whether the pod's application uses the secret, according to what the pod requests or names."""
    return policy.uses_secret(name, receipt.want, receipt.named)


def _obstacle(due: Record, newest: Record, receipt: Receipt, wall_ms: int) -> tuple[str, str] | None:
    """Return the reason code and the detail if this node withholds the version `due` from the pod, or else None.

    It does so if access is denied, or while the applier has not confirmed `newest`.
    """
    access = policy.check_access(due, receipt.namespace, receipt.serviceaccount, wall_ms)
    if not isinstance(access, policy.Allowed):
        return access.code, ""
    if newest.awaits_applier and not policy.is_applier(newest, receipt.namespace, receipt.serviceaccount):
        return reasons.APPLIER, ""
    return None


def _has_started(receipt: Receipt, name: str) -> bool:
    """Return whether the application has started, which it has not while an init container waits for the secret."""
    return receipt.mode != "init" or name in receipt.placed


def _is_present(receipt: Receipt, wall_ms: int) -> bool:
    """Return whether this is a sidecar that is connected, or may be on its way to another node."""
    return receipt.mode != "init" and (receipt.connected or 0 <= wall_ms - receipt.since_ms < RECONNECT_GRACE_MS)


def _in_use(name: str, receipt: Receipt) -> int | None:
    """Return the version of a pinned secret that the application started with, or None if the sidecar does not report
    it.
    """
    started = None if receipt.report is None else receipt.report.started
    return None if started is None else started.get(name, receipt.placed.get(name, 0))


def application_health(record: Record, receipt: Receipt, wall_ms: int, since: int) -> tuple[bool | None, str]:
    """Return whether the application is healthy with this version (None if unknown), and the problem if it is not.

    `since` is the log index of the put whose version on trial the pod reloads, or 0. The pod gets that version later.
    A report about an index before then describes the previous version, unless the files have that index too.
    """
    if since and receipt.trial_indexes:
        since = max(since, receipt.trial_indexes.get(record.name, 0))
    unknown = None, ""
    report = receipt.report
    report_age_ms = wall_ms - receipt.at_ms
    if not receipt.connected or not receipt.at_ms or receipt.error not in ("", reasons.RENDER_FAILED):
        return unknown
    if receipt.placed.get(record.name, 0) < record.version:
        return unknown
    if report is not None and report.told is not None:  # the sidecar reports health
        is_unreachable = report.unwell == report.notify and is_absence(report.notify)
        if since and is_unreachable and report_age_ms < SHUTDOWN_GRACE_MS:
            return unknown  # the pod may be shutting down
        if report.told < min(since, receipt.index):
            return unknown  # the application has not been notified of this version yet
        if _awaits_first_check(receipt, report):
            return unknown
        return not report.unwell, report.unwell
    if report_age_ms < ASSUME_HEALTHY_AFTER_MS:
        return unknown
    problem = "" if report is None else report.notify or _render_error(record, report)
    return not problem, problem


def _awaits_first_check(receipt: Receipt, report: m.Report) -> bool:
    """Return whether the first health check has no result yet. A held pod that asks for a restart has a `told`."""
    return receipt.verifies and not report.unwell and (not report.told or bool(report.held))


def _render_error(record: Record, report: m.Report) -> str:
    """Return the reported rendering error if it may involve this secret, or else "". One that names no secrets may
    involve any.
    """
    return report.render if not report.unrendered or record.name in report.unrendered else ""


def _progress(record: Record, receipt: Receipt, stale: bool, applied: int, newest: int) -> tuple[str, str]:
    """Return the reason code and the detail for a pod that may have the secret. Both are empty if the pod is up to
    date.

    `record` is the version that is meant for this pod, and `newest` the highest version in the store.
    """
    version = receipt.placed.get(record.name)
    if receipt.error == reasons.NODE_BEHIND and not receipt.connected:
        return reasons.AHEAD, f"rejected: it has seen index {receipt.index}, which this store has not reached"
    # This node has applied all that the pod has seen, so the higher version is not just one that is still on its way.
    if version is not None and version > newest and receipt.index <= applied:
        return reasons.AHEAD, f"the highest version in this store is {newest}"
    if version is not None and version >= record.version:
        failed = "" if receipt.report is None else _render_error(record, receipt.report)
        return (reasons.RENDER_FAILED, failed) if failed else ("", "")
    if record.name in receipt.former and receipt.connected:
        return reasons.POD_BEHIND, "it keeps the value from a former store until a restore, a put or a rotation by hand"
    if receipt.error == reasons.VERSION and not receipt.connected:
        return reasons.VERSION, ""
    if receipt.error in (reasons.NO_SPACE, reasons.WRITE_FAILED):
        return receipt.error, ""
    if not receipt.connected:
        return reasons.DISCONNECTED, ""
    return reasons.STALE if stale else reasons.POD_BEHIND, receipt.error
