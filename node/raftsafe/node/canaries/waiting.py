"""Says which workloads a canary waits for, and why. The result is only shown. Pure."""

from collections.abc import Mapping, Set
from typing import Final

from raftsafe.model.api.answers import CanaryWorkload
from raftsafe.model.api.evidence import SLOW_PROBES
from raftsafe.node.canaries import precedence
from raftsafe.node.canaries.cut_off import CUT_OFF, CutOffPods
from raftsafe.node.canaries.health import PodHealth
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.startup import StartupStage
from raftsafe.node.canaries.updates import Phase
from raftsafe.node.store.canary import MAX_SKIPPED, Canary

_BEFORE_NEW_PODS: Final = (Phase.NOT_RESTARTED, Phase.NOT_EVICTED, Phase.UPDATING)


def other_secrets(seen: Seen) -> dict[str, str]:
    """Return the secret whose canary comes first in a workload, by workload."""
    found = {pod.group: seen.reserved[pod.uid] for pod in seen.listing.pods if pod.uid in seen.reserved}
    first = seen.canary.held_first
    if first is not None and not first.is_awaited:
        found[first.workload] = precedence.ahead_in_turn(seen.record, seen.active)
    return found


def startup_phases(canary: Canary, startup: StartupStage, excused: Set[str], *, is_tried: bool) -> dict[str, Phase]:
    """Return the phase of each awaited workload that reads the secret only at startup."""
    phases = {}
    unfinished = startup.unfinished(excused)
    for name, update in startup.updates.items():
        is_last_hope = not (unfinished or is_tried) and update.skipped_as
        if is_last_hope or (name in unfinished and canary.restarts(update.account)):
            phases[name] = update.phase
    phases |= startup.waiting_for(canary)
    first = canary.held_first
    if first is not None and not first.is_awaited:
        phases[first.workload] = Phase.OTHER_CANARY
    return phases


def describe(
    in_startup: Mapping[str, Phase],
    blocking: Mapping[str, tuple[str, ...]],
    others: Mapping[str, str],
    health: PodHealth,
    cut_off: CutOffPods,
) -> list[CanaryWorkload]:
    """Return the first few awaited workloads, given their `startup_phases`, blocking pods and `other_secrets`."""
    remaining = health.remaining_seconds()
    phases = {name: Phase.OBSERVED if seconds else Phase.STARTING for name, seconds in remaining.items()}
    phases |= in_startup
    phases |= {name: Phase.STALLED for name in blocking if phases.get(name) in _BEFORE_NEW_PODS}
    reasons = {name: phase.value for name, phase in phases.items()}
    reasons |= {name: SLOW_PROBES for name in health.slow_workloads() if phases.get(name) is Phase.OBSERVED}
    reasons |= {pod.group: CUT_OFF for pod in cut_off.lasting}
    return [
        CanaryWorkload(
            workload=name,
            reason=reason,
            seconds=remaining.get(name, 0),
            blocking_pods=blocking.get(name, ()),
            other_secret=others.get(name, "") if reason == Phase.OTHER_CANARY else "",
        )
        for name, reason in sorted(reasons.items())[:MAX_SKIPPED]
    ]
