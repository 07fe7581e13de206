"""Chooses the workloads that are restarted next to try a version. Pure.

If no single pod could go first (evictions.py), the store names a service account, and gives the version to its
new pods. One of its workloads goes first. When the store admits all service accounts, the others restart together.
The choice depends only on the cluster and the store, so another safe-control continues where one has stopped.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.client import merge
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.kube import pod_status
from raftsafe.model.api.answers import Canary, Sidecar
from raftsafe.model.api.roles import CHECK_FAILS, UNHEALTHY
from raftsafe.model.kube import rolling_update

NOT_YET: Final = (UNHEALTHY, CHECK_FAILS, "last")
"""The reasons for which the store leaves a workload out when all others restart."""
CLOCK_SKEW_MS: Final = 2000
"""How far the clock of safe-control may be behind the store's, with the rounding to seconds."""


@dataclass(frozen=True)
class Candidate:
    """A workload of the service account that is to try the version."""

    workload: Workload
    document: Mapping[str, Any]
    waiting: Sequence[Metadata]
    """Its pods that use another version, and that a restart would replace."""
    has_new_pods: bool = False
    """Some of its pods have started with the version."""
    skipped_as: str = ""
    """Why the store does not wait for it at the moment, or "" if it does."""

    @property
    def is_rolled_out(self) -> bool:
        """Whether the workload's last rolling update is complete."""
        return rolling_update.is_rolled_out(self.workload[0], self.document)

    @property
    def needs_restart(self) -> bool:
        """Whether a waiting pod was created after the workload's last restart, so that nothing is replacing it."""
        return not plan.is_under_way(self.document["spec"], self.waiting)


def waits_for(receipt: Sidecar, secret: str, version: int) -> bool:
    """Return whether a running pod has to be replaced for its application to try this version."""
    if not receipt.tries_at_startup or receipt.mode != "run" or not merge.uses(receipt, secret):
        return False
    # `started` has the version in use if the secret has changed since startup. Otherwise it is the one in the files.
    return (receipt.started or {}).get(secret, receipt.placed.get(secret)) != version


def started_with(receipt: Sidecar, secret: str, version: int) -> bool:
    """Return whether a pod's application uses the secret, and has started with this version."""
    return merge.uses(receipt, secret) and (receipt.started or {}).get(secret, receipt.placed.get(secret)) == version


def due(candidates: Sequence[Candidate], canary: Canary) -> list[Candidate]:
    """Return the workloads to restart now. A store without restart stages gets one after the other."""
    if canary.restart_stage == "all":
        return [each for each in candidates if each.needs_restart and each.skipped_as not in NOT_YET]
    if canary.restart_stage:
        candidates = _may_go_first(candidates)
    chosen = choose(candidates, canary)
    return [chosen] if chosen else []


def _may_go_first(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Return the workloads from which the first is chosen, or none while the store observes the first.

    An unhealthy one goes first only if there is no other. The version may be what repairs it.
    """
    counted = [each for each in candidates if not each.skipped_as]
    if not any(each.waiting or each.has_new_pods for each in counted):
        counted += [each for each in candidates if each.skipped_as == "unhealthy"]
    return [] if any(each.has_new_pods and not each.waiting for each in counted) else counted


def choose(candidates: Sequence[Candidate], canary: Canary) -> Candidate | None:
    """Return the workload to restart now, or None while one is being restarted or none is left."""
    if any(_is_being_restarted(candidate, canary) for candidate in candidates):
        return None
    return min((candidate for candidate in candidates if candidate.needs_restart), key=_risk, default=None)


def _is_being_restarted(candidate: Candidate, canary: Canary) -> bool:
    """Return whether the workload is in the middle of a restart.

    It is if a restart is already replacing its waiting pods, or if it was restarted since the canary's current wave
    began and that rolling update is not complete.
    """
    if candidate.waiting and not candidate.needs_restart:
        return True
    return not candidate.is_rolled_out and is_restarted_since(candidate.document["spec"], canary.since_ms)


def is_restarted_since(spec: Mapping[str, Any], since_ms: int) -> bool:
    """Return whether a workload's last restart was after a time of the store's clock."""
    try:
        return pod_status.ms(plan.restarted_at(spec)) >= since_ms - CLOCK_SKEW_MS
    except ValueError:  # anybody may write this annotation
        return False


def _risk(candidate: Candidate) -> tuple[bool, bool, float, int, Workload]:
    """Return a sort key that puts first the workload that a wrong value harms least. One that is already unhealthy
    comes later, because its result shows little.
    """
    # How many old pods the rolling update would stop, and how many new ones it would start, if none became Ready.
    step = rolling_update.first_step(candidate.workload[0], candidate.document)
    stopped_share = step.stopped / max(step.replicas, 1)
    return step.stops_all, not candidate.is_rolled_out, stopped_share, step.started, candidate.workload
