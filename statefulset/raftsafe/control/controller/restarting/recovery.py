"""Replaces *rejected* pods, which started with a version that never passed its canary. restarts.py explains the terms.

The first of these remedies that applies is taken:

1. If pods from before the canary's restart are still running, the template gets their annotation back. They keep
   running, and the workload's controller removes the newer pods.
2. Rejected pods that are not Ready are deleted. So is a single one whose canary has avoided a restart, because that
   would have stopped all pods.
3. The workload is restarted, so that its own strategy replaces the Ready ones.

New pods do not get the rejected version, so none of this can repeat, and it needs no pause.

A running canary *claims* each workload that its plan restarts, as when a second put has undone one canary and begun the
next. The annotation of such a workload is never put back, because that would take back the canary's restart. If that
restart is still to come, it replaces the rejected pods too.
"""

import collections
import enum
import logging
import time
from collections.abc import Callable, Mapping, Set
from typing import Any, Final

from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import Namespace
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.control.controller.restarting.steps import Receipts, RestartSteps
from raftsafe.control.controller.restarting.versions import Versions
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Canary
from raftsafe.model.canaries import Step, Way
from raftsafe.model.kube import rolling_update

log = logging.getLogger("safe-control")

PLANNING_MS: Final = 10_000
"""How long the plan of a new canary is waited for. It takes about a second, unless the canary starts later."""


class Claim(enum.IntEnum):
    """What a running canary does with a workload. A higher value restricts the remedies more."""

    NONE = enum.auto()
    HELD = enum.auto()
    """It has restarted the workload, or does not go on until a user acts."""
    QUEUED = enum.auto()
    """It restarts the workload in a later turn. The pods of an earlier restart would have to wait for that turn."""
    IMMINENT = enum.auto()
    """Its restart is due, or its plan is. The store would take any other change of the template for that restart."""


def claim_of(canary: Canary, workload: str, generation: int, now_ms: int) -> Claim:
    """Return the claim of a running canary on a workload (namespace/Kind/name) that gets its secret."""
    if not canary.is_planned:
        return Claim.IMMINENT if now_ms - canary.since_ms < PLANNING_MS else Claim.NONE
    first = next((first for first in canary.first_pods if first.workload == workload), None)
    if first is None or first.way not in (Way.HOLD, Way.RESTART):
        return Claim.NONE
    if first.restart_generation == generation:
        return Claim.IMMINENT
    if first.step == Step.QUEUED and not (canary.is_blocked or canary.is_paused):
        return Claim.QUEUED
    return Claim.HELD


class Recovery:
    """`now` returns the time for the annotation, and `clock` returns monotonic seconds."""

    def __init__(
        self, steps: RestartSteps, versions: Versions, now: Callable[[], str], clock: Callable[[], float]
    ) -> None:
        self._steps = steps
        self._versions = versions
        self._now = now
        self._clock = clock

    def replace(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, outdated: list[Metadata], rejected: Set[str]
    ) -> None:
        """Take the next step in replacing those of a workload's `outdated` pods whose names are in `rejected`."""
        if (document := self._steps.read(namespace, workload, outdated)) is None:
            return
        pods = [pod for pod in outdated if pod["name"] in rejected]
        claim = self._claim(namespace, receipts, workload, document, pods)
        if claim is Claim.IMMINENT:
            return
        replaceable = self._steps.replaceable(namespace, workload, document, pods)
        if staying := namespace.staying(document, replaceable):
            self._replace_staying(namespace, receipts, workload, document, staying, outdated, claim)
        elif rolling_update.is_observed(document):  # otherwise the replacement would have the old template
            # The update of a StatefulSet waits for an unready pod. The other controllers replace it first.
            stuck = pods if workload[0] == "StatefulSet" else plan.without(pods, replaceable)
            self._steps.delete_unready(namespace, receipts, workload, stuck)

    def _replace_staying(
        self,
        namespace: Namespace,
        receipts: Receipts,
        workload: Workload,
        document: Mapping[str, Any],
        staying: list[Metadata],
        outdated: list[Metadata],
        claim: Claim,
    ) -> None:
        """Replace the rejected pods that have the workload's present template."""
        self._steps.note_activity()
        earlier = _good_moments(namespace, receipts, workload, outdated) if claim is Claim.NONE else []
        if earlier:
            self._change_template(namespace, receipts, workload, document, staying, earlier[0])
            return
        ready = {pod["uid"] for pod, is_ready in namespace.readiness(workload) if is_ready}
        is_any_ready = any(pod["uid"] in ready for pod in staying)
        # Pods that are outdated for another cause need a restart anyway, which replaces the rejected ones too.
        are_others_due = len(namespace.staying(document, outdated)) > len(staying) and claim is Claim.NONE
        if len(outdated) == 1 and self._deletes_first_pod(namespace, workload, document, staying[0]):
            return
        if (is_any_ready or are_others_due) and claim is not Claim.QUEUED:
            self._change_template(namespace, receipts, workload, document, staying, self._now())
        else:
            self._steps.delete_unready(namespace, receipts, workload, staying)

    def _deletes_first_pod(
        self, namespace: Namespace, workload: Workload, document: Mapping[str, Any], pod: Metadata
    ) -> bool:
        if not rolling_update.first_step(workload[0], document).spares_no_pod:
            return False
        try:
            return namespace.delete_if_spare(workload, pod["uid"])
        except (ForbiddenError, UnavailableError) as error:
            self._steps.obstacles.report_refusal(namespace.name, workload, [pod], "this pod cannot be deleted", error)
            return False

    def _change_template(
        self,
        namespace: Namespace,
        receipts: Receipts,
        workload: Workload,
        document: Mapping[str, Any],
        pods: list[Metadata],
        moment: str | None,
    ) -> None:
        versions = {version for pod in pods for version in self._versions.rejected_in(receipts[pod["name"]])}
        if self._steps.set_moment(namespace, workload, document, pods, versions, moment):
            log.info("%s %s/%s replaces its pods with an undone version", workload[0], namespace.name, workload[1])

    def _claim(
        self,
        namespace: Namespace,
        receipts: Receipts,
        workload: Workload,
        document: Mapping[str, Any],
        pods: list[Metadata],
    ) -> Claim:
        """Return the highest claim of any running canary on the workload of these pods."""
        name = "/".join((namespace.name, *workload))
        generation = document["metadata"].get("generation", 1)
        now_ms = time.time_ns() // 1_000_000
        delivered = {secret for pod in pods for secret in receipts[pod["name"]].placed}
        canaries = (each for secret, each in self._versions.running.items() if each.is_planned or secret in delivered)
        return max((claim_of(canary, name, generation, now_ms) for canary in canaries), default=Claim.NONE)


def _good_moments(
    namespace: Namespace, receipts: Receipts, workload: Workload, outdated: list[Metadata]
) -> list[str | None]:
    """Return the annotations that only pods with good values have, the most common first."""
    spoiled = set(map(plan.moment_of, outdated))
    connected = (pod for pod in namespace.pods_of(workload) if pod["name"] in receipts)
    counts = collections.Counter(map(plan.moment_of, connected))
    return [moment for moment, _ in counts.most_common() if moment not in spoiled]
