"""Explains in words why a workload gets a secret or does not. policy.py makes the decision. Pure."""

import heapq
from datetime import UTC, datetime
from typing import Final

from msgspec.structs import replace

from raftsafe.model.api.answers import Verdict
from raftsafe.model.grants import account_first, accounts_beside
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import reasons

MAX_DATETIME_MS: Final = 253_402_300_799_000
"""The end of the year 9999, the latest time that datetime supports, since the epoch."""
MAX_GRANTS_SHOWN: Final = 8
"""How many of a secret's grants are quoted when none matches."""


def explain(name: str, record: Record | None, namespace: str, serviceaccount: str, wall_ms: int) -> Verdict:
    """Return whether and why a workload gets a secret at `wall_ms` (milliseconds since the epoch).

    During a canary, the workload's pods have one of two versions, each with its own validity window. The secret counts
    as allowed only if both are.
    """
    if record is not None and policy.is_applier(record, namespace, serviceaccount):
        verdict = _verdict(name, record.for_applier(wall_ms), namespace, serviceaccount, wall_ms)
        if not verdict.allowed:
            return _with_detail(verdict, "it is the applier")
        if not record.is_valid(wall_ms):
            why_not = f"version {record.version} is outside its validity window"
            return _with_detail(verdict, f"it is the applier, but {why_not}")
        return _with_detail(verdict, "it is the applier, so it gets each new version first")
    # Until the applier has confirmed the newest version, other workloads get the last released one.
    if record is not None and record.awaits_applier:
        verdict = _verdict(name, record.released(), namespace, serviceaccount, wall_ms)
        return _with_detail(verdict, f"version {record.version} waits for the applier") if verdict.allowed else verdict
    in_canary = _verdict(name, record, namespace, serviceaccount, wall_ms)
    if record is None or record.trying is None:
        return in_canary
    outside_canary = _verdict(name, record.former(), namespace, serviceaccount, wall_ms)
    if in_canary.allowed and outside_canary.allowed:
        return _with_detail(
            in_canary,
            f"version {in_canary.version} is for pods in the canary, version {outside_canary.version} for the others",
        )
    if in_canary.allowed:
        return _with_detail(outside_canary, f"pods in the canary get version {in_canary.version}")
    return (
        _with_detail(in_canary, f"pods outside the canary get version {outside_canary.version}")
        if outside_canary.allowed
        else in_canary
    )


def _with_detail(verdict: Verdict, more: str) -> Verdict:
    return replace(verdict, detail=f"{verdict.detail}; {more}")


def _verdict(name: str, record: Record | None, namespace: str, serviceaccount: str, wall_ms: int) -> Verdict:
    """Explain the access decision for one version, with the matching grant and a hint for a denial."""
    workload = f"{namespace}/{serviceaccount}"
    access = policy.check_access(record, namespace, serviceaccount, wall_ms)
    if record is not None and isinstance(access, policy.Allowed):
        access = policy.check_release(record)
    code = "" if isinstance(access, policy.Allowed) else access.code
    # A deleted secret cannot be granted, so undeleting it is the first step, whatever else is missing.
    remedy = reasons.DELETED if record is not None and record.deleted else code
    hint = reasons.REMEDIES[remedy].format(name=name, workload=workload) if code else ""
    if remedy == reasons.NOT_GRANTED:
        hint = reasons.grant_remedy(name, workload, hint)
        if record is not None and serviceaccount == "default":
            hint = _with_forgotten_account(record, namespace, hint)
    grants = () if record is None else record.grants
    rule = next((grant for grant in policy.matching_grants(namespace, serviceaccount) if grant in grants), "")
    return Verdict(
        secret=name,
        allowed=not code,
        code=code,
        rule=rule,
        wildcard="*" in rule,
        version=0 if record is None else record.version,
        detail=f"there is no secret {name}" if record is None else _detail(record, rule, code),
        hint=hint,
    )


def _with_forgotten_account(record: Record, namespace: str, hint: str) -> str:
    """A pod runs as `default` if its template lacks serviceAccountName. A grant to that reaches every such pod."""
    if not record.name.startswith(f"{namespace}/"):
        # The hint becomes an Event, whose readers must not learn another namespace's grants.
        return f"check that the pod template sets serviceAccountName; otherwise {hint}"
    return account_first(accounts_beside(record.grants, f"{namespace}/default", record.attributes.applier), hint)


def _detail(record: Record, rule: str, code: str) -> str:
    """Describe the matching grant `rule` and the denial `code`, if any. Without a match, list the secret's grants."""
    if code == reasons.NOT_GRANTED:
        if not record.grants:
            return "it has no grants"
        not_shown = len(record.grants) - MAX_GRANTS_SHOWN
        return f"granted only to {', '.join(record.grants[:MAX_GRANTS_SHOWN])}" + (
            f" and {not_shown} more" if not_shown > 0 else ""
        )
    granted_by = f"granted by {rule}"
    if "*" in rule:
        namespace, account = rule.split("/")
        whom = "every service account" if account == "*" else f"every service account {account}"
        granted_by += (
            f", a wildcard for {whom} in {'every namespace' if namespace == '*' else f'namespace {namespace}'}"
        )
    if code == reasons.DELETED:
        return f"{granted_by}, but it is deleted"
    if code == reasons.APPLIER:
        return f"{granted_by}, but its applier has not confirmed a version yet"
    if code == reasons.NOT_YET_VALID:
        return f"{granted_by}, but not valid before {_format_time(record.attributes.start_ms)}"
    if code == reasons.EXPIRED:
        return f"{granted_by}, but expired at {_format_time(record.attributes.end_ms)}"
    return granted_by


def _format_time(at_ms: int | None) -> str:
    if at_ms is None or at_ms > MAX_DATETIME_MS:
        return f"{at_ms} ms since the epoch"
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Explainer:
    """Explains access from the store's records."""

    def __init__(self, source: Store, hub: Hub, clock: Clock) -> None:
        self._source = source
        self._hub = hub
        self._clock = clock

    def explain_secret(self, namespace: str, serviceaccount: str, name: str) -> Verdict:
        return explain(name, self._source.get(name), namespace, serviceaccount, self._clock.wall_ms())

    def explain_granted(
        self, namespace: str, serviceaccount: str, within: str, limit: int
    ) -> tuple[list[Verdict], int]:
        """Explain the first `limit` secrets that are granted to a workload, valid now or not, and return their total
        too.

        If `within` is not empty, only the secrets of that namespace count.
        """
        names = self._hub.granted_names(namespace, serviceaccount)
        if within:
            names = {name for name in names if name.startswith(f"{within}/")}
        first_names = heapq.nsmallest(limit, names)
        return [self.explain_secret(namespace, serviceaccount, name) for name in first_names], len(names)
