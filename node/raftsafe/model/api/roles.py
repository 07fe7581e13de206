"""Decides the role of each workload in a canary. Pure.

The leader acts on the result, and everything that predicts a canary prints it, so the two cannot disagree about a
rule. Each only supplies the facts: node/canaries/role_facts.py and client/rollouts/predicted_roles.py.
Workloads are named as namespace/Kind/name.
"""

import enum
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

from raftsafe.model.api.answers import Standing
from raftsafe.sidecar.wire.reasons import is_absence

UNHEALTHY: Final = "unhealthy"
"""Why a workload is skipped that was failing before the write."""
CHECK_FAILS: Final = "check_fails"
"""Why one is skipped whose check says nothing about the value. It gets the value when the canary has passed."""
NOT_TRYING: Final = "not_trying"
"""Why one is skipped that neither reloads the secret nor is restarted for it."""


class Role(enum.Enum):
    HELD = enum.auto()
    """One new pod passes `verify` before any other pod gets the value. At most one workload has this role."""
    FIRST_POD = enum.auto()
    """One new pod tries the value, and then the workload is restarted."""
    WAVE = enum.auto()
    """Its running pods get the value in waves."""
    WHOLE_RESTART = enum.auto()
    """It is restarted without one pod going first."""
    SKIPPED = enum.auto()


class Check(enum.IntEnum):
    """What `verify` has shown in a pod that holds, the most useful first. Nodes send each other the numbers."""

    PASSES = 1
    FAILS = 2
    """The application has answered, as it would if its provider had revoked the present value."""
    UNKNOWN = 3
    REFUSED = 4
    """Nothing has accepted the connection, as in a worker that has the annotations of a web server."""


@dataclass(frozen=True, kw_only=True)
class WorkloadFacts:
    name: str
    is_restarted: bool = True
    """A canary can replace its pods, and the new ones use the secret."""
    reloads: bool = False
    """Its running pods try a new value."""
    is_unhealthy: bool = False
    holds: bool = False
    """Its new pods are held, and read what the value changes. A bystander's hold does not count."""
    check: Check = Check.UNKNOWN
    has_probe: bool = False
    keeps_old_pod: bool = False
    """Its rolling update keeps an old pod until a new one is Ready."""
    obstacle: str = ""
    """Why none of its pods can be evicted, however long the canary waits."""
    delay: str = ""
    """Why none can be evicted at the moment."""


@dataclass(frozen=True)
class Assignment:
    role: Role
    reason: str = ""
    """Why it is skipped or restarted whole. With FIRST_POD, why that may not come, and the restart is then whole."""


def decide_roles(secret: str, workloads: Sequence[WorkloadFacts], chosen: str = "") -> dict[str, Assignment]:
    """Return the role of each workload. `chosen` has been asked for the held pod already, and keeps that role."""
    roles = {each.name: _by_itself(each) for each in workloads}
    restarted = set(with_role(roles, Role.FIRST_POD, Role.WHOLE_RESTART))
    holding = [each for each in workloads if each.holds and each.name in restarted]
    all_checks = {each.check for each in holding}
    own_checks = {each.check for each in holding if _is_own(secret, each)}
    for each in holding:
        if _has_useless_check(each.check, _is_own(secret, each), all_checks, own_checks):
            roles[each.name] = Assignment(Role.SKIPPED, CHECK_FAILS)
    candidates = [each for each in holding if roles[each.name].role is Role.FIRST_POD]
    if candidates and not chosen:
        chosen = min(candidates, key=lambda each: _preference(secret, each)).name
    if chosen:
        roles[chosen] = Assignment(Role.HELD)
    return roles


def with_role(roles: Mapping[str, Assignment], *wanted: Role) -> list[str]:
    return [name for name, each in roles.items() if each.role in wanted]


def check_of(pod: Standing) -> Check:
    """Return what a pod's check has shown. A failure with a value on trial says nothing about the check."""
    if pod.verified or (pod.verifies and pod.well):
        return Check.PASSES
    if pod.well is not False or pod.started_on_trial or pod.held:
        return Check.UNKNOWN
    return Check.REFUSED if is_absence(pod.unwell) else Check.FAILS


def combined(checks: Iterable[Check]) -> Check:
    """Return the most useful result that any of several pods or workloads has had."""
    known = (check for check in checks if check is not Check.UNKNOWN)
    return min(known, default=Check.UNKNOWN)


def _by_itself(workload: WorkloadFacts) -> Assignment:
    """Return the role that a workload has whatever the others are."""
    if workload.is_unhealthy:
        return Assignment(Role.SKIPPED, UNHEALTHY)
    if not workload.is_restarted:
        return Assignment(Role.WAVE) if workload.reloads else Assignment(Role.SKIPPED, NOT_TRYING)
    if workload.holds and workload.keeps_old_pod:
        return Assignment(Role.FIRST_POD)  # if no pod can be evicted, a restart adds one
    if workload.obstacle:
        return Assignment(Role.WHOLE_RESTART, workload.obstacle)
    return Assignment(Role.FIRST_POD, workload.delay)


def _has_useless_check(check: Check, is_own: bool, all_checks: Set[Check], own_checks: Set[Check]) -> bool:
    """Return whether a check could only undo a right value, while a better one can judge it.

    Without a better one, a failing check still judges: otherwise a wrong value would pass wherever nothing notices it.
    No other team's check is better than the owner's, because it may not use the secret. A check without a result counts
    as better, since a workload loses its results whenever its pods are replaced.
    """
    if check is Check.REFUSED:
        others = own_checks if is_own else all_checks
        return others != {Check.REFUSED}
    may_own_check_pass = Check.PASSES in own_checks or Check.UNKNOWN in own_checks
    return check is Check.FAILS and not is_own and may_own_check_pass


def _is_own(secret: str, workload: WorkloadFacts) -> bool:
    return workload.name.partition("/")[0] == secret.partition("/")[0]


def _preference(secret: str, workload: WorkloadFacts) -> tuple[bool, bool, bool, bool, bool, str]:
    """Return a sort key for the held workload. It leaves out what changes often, so that a prediction stays true."""
    return (
        not _is_own(secret, workload),
        workload.check > Check.FAILS,
        not workload.keeps_old_pod,
        not workload.has_probe,
        "/StatefulSet/" in workload.name,  # it is probably a server of the others
        workload.name,
    )
