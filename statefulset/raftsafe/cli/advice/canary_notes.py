"""Prints the plan of the canary that a write has begun, and the ways in which a wrong value could pass it.

The write has already succeeded, so a lookup that fails or takes too long is left out.
"""

import contextlib
import dataclasses
import functools
import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from raftsafe.cli import prose
from raftsafe.cli.advice import held_traffic
from raftsafe.client import canaries
from raftsafe.client.errors import ClientError
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, plan, rollouts
from raftsafe.client.rollouts.plan import Remark
from raftsafe.client.together import BackgroundCall
from raftsafe.kube.budget import Budget, why_left_out
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.session import Session
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Way
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.workload import RESTARTABLE_KINDS
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

TIMEOUT_SECONDS: Final = 8.0
"""How long the requests about one secret may delay the command."""
APPLY_TIMEOUT_SECONDS: Final = 30.0
"""How long those about all secrets of a file may."""
PLAN_SECONDS: Final = 4.0
"""How long a command waits for the plans of all its canaries. The leader usually stores one within a second."""
MAX_NAMES_SHOWN: Final = 5
"""The number of secrets that one message names."""
_POLL_SECONDS: Final = 0.25


@dataclasses.dataclass(frozen=True)
class _Notes:
    """What to say about one canary."""

    plan: str
    warnings: Sequence[str]
    is_paused: bool = False


def note_put(client: Client, name: str, *, with_plan: bool = True, version: int = 0) -> None:
    """Print the plan of a secret's canary, the warnings about it, and the next command for the written `version`."""
    now = time.monotonic()
    notes = _fetch_notes(client, name, now + TIMEOUT_SECONDS, now + PLAN_SECONDS)
    if with_plan and notes.plan:
        prose.note(notes.plan)
    for warning in notes.warnings:
        prose.note(warning)
    if with_plan and notes.is_paused:
        guard = f" --if-version {version}" if version else ""
        output.note(f"next: safe rollout resume {name} --check COMMAND{guard}")
    elif with_plan:
        output.note(f"follow it: safe rollout status {name} --wait")


def note_applied(client: Client, names: Sequence[str], *, is_dry_run: bool = False) -> None:
    """Report the canaries of these secrets. Secrets with the same plan share one line, and a dry run has no plan."""
    deadline = time.monotonic() + APPLY_TIMEOUT_SECONDS
    planned_by = None if is_dry_run else time.monotonic() + PLAN_SECONDS
    names_by_plan: dict[str, list[str]] = {}
    names_by_warning: dict[str, list[str]] = {}
    for name in names:
        notes = _fetch_notes(client, name, min(deadline, time.monotonic() + TIMEOUT_SECONDS), planned_by)
        if notes.plan:
            names_by_plan.setdefault(notes.plan, []).append(name)
        for warning in dict.fromkeys(notes.warnings):  # without repetitions
            names_by_warning.setdefault(warning, []).append(name)

    for text, secrets in names_by_plan.items():
        output.note(f"{output.few(secrets, MAX_NAMES_SHOWN)}: {text}")
    for warning, secrets in names_by_warning.items():
        concerned = output.few(secrets, MAX_NAMES_SHOWN)
        output.note(f"{concerned}: {warning}" if len(names) > 1 else warning)


def _fetch_notes(client: Client, name: str, deadline: float, planned_by: float | None) -> _Notes:
    """Ask the nodes and the API server about a canary. The times are monotonic seconds.

    `planned_by` ends the wait for the plan. It is None if nothing was written, so that a running canary is another's.
    """
    if time.monotonic() >= deadline:
        return _Notes("", [])
    listing = BackgroundCall(functools.partial(evidence.ask_consumers, client, name))
    rollout = None
    with contextlib.suppress(ClientError):
        request: BackgroundCall[Rollout | None] = BackgroundCall(lambda: _ask_until_planned(client, name, planned_by))
        rollout = request.result_by(deadline, None)
    if rollout is None:
        return _Notes("", [])

    consumers = listing.result_by(deadline, Consumers(error="the store did not respond in time"))
    remarks = evidence.gaps(rollout, consumers) + _held_traffic_by(deadline, client, rollout, consumers)
    warnings = [f"warning: {remark}" for remark in remarks]
    if rollout.canary is None:  # it has ended at once, so only its verdict names the workloads
        warnings += canaries.describe_skipped(rollout.skipped)
    if rollout.is_blocked:
        warnings.append(f"hint: {canaries.describe_way_out(name)}")
    return _Notes(_describe_plan(rollout), warnings, is_paused=rollout.is_paused)


def warn_of_risks(client: Client, rollout: Rollout) -> None:
    """Print those warnings about a planned canary that a command would not show by following it."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    listing = BackgroundCall(functools.partial(evidence.ask_consumers, client, rollout.name))
    consumers = listing.result_by(deadline, Consumers())
    for remark in evidence.risks(rollout, consumers) + _held_traffic_by(deadline, client, rollout, consumers):
        prose.note(f"warning: {remark}")


def _held_traffic_by(deadline: float, client: Client, rollout: Rollout, consumers: Consumers) -> list[Remark]:
    tunnel = client.connection.tunnel
    if tunnel is None:
        return []
    lookup = BackgroundCall(functools.partial(find_held_traffic, tunnel.user.session, rollout, consumers))
    return lookup.result_by(deadline, [])


def _ask_until_planned(client: Client, name: str, planned_by: float | None) -> Rollout:
    """Return the rollout once its canary has a plan or has ended, or as last seen. Raises ClientError."""
    rollout = rollouts.ask(client, name)
    if planned_by is None:
        return dataclasses.replace(rollout, canary=None, verdict=None)
    while _awaits_plan(rollout) and time.monotonic() < planned_by:
        time.sleep(_POLL_SECONDS)
        rollout = rollouts.ask(client, name)
    return rollout


def _awaits_plan(rollout: Rollout) -> bool:
    canary = rollout.canary
    if canary is None or not rollout.tried or canary.is_planned:
        return False
    return not (canaries.describe_later_start(canary) or rollout.awaits_applier)


def _describe_plan(rollout: Rollout) -> str:
    """Describe the plan, or the end of a canary that has needed none."""
    canary = rollout.canary
    if canary is None:
        is_untried = rollout.verdict is not None and rollout.verdict.outcome == "untried"
        return canaries.describe_untried(rollout.version, verdict=rollout.verdict) if is_untried else ""
    if rollout.undone:
        return canaries.describe_canary(canary)
    if later_start := canaries.describe_later_start(canary):
        return later_start
    return plan.describe(canary) if canary.is_planned or canary.is_paused else ""


def find_held_traffic(session: Session, rollout: Rollout, consumers: Consumers) -> list[Remark]:
    """Return the ways in which the held pods of a plan get work, as far as the user may read their Services."""
    budget = Budget()
    services_in = functools.cache(functools.partial(_read_services, session, budget))
    pods = {pod.group: pod for pod in consumers.consumers if pod.pod and not pod.leaving and pod.namespace != HIDDEN}
    held = [pods[first.workload] for first in rollout.first_pods if first.way == Way.HOLD and first.workload in pods]
    about: list[tuple[str, Remark]] = []
    for pod in held:
        if pod.checks_in_container:
            continue  # its application does not start before the check has passed
        with contextlib.suppress(ForbiddenError, UnavailableError):
            about += ((pod.group, remark) for remark in _traffic_to(session, pod, services_in(pod.namespace)))
    left_out = sorted({namespace for _, namespace in budget.left_out})
    unknown = [Remark(f"not all Services are known: {why_left_out(each)}", "check them yourself") for each in left_out]
    return evidence.grouped(about) + unknown


def _traffic_to(session: Session, consumer: Consumer, services: Sequence[Document] | None) -> Iterator[Remark]:
    """A running pod stands for the held one, because a load balancer marks pods and not their template."""
    pod = session.get(kube_paths.PODS.one(consumer.namespace, consumer.pod))
    workload = None
    if consumer.kind in RESTARTABLE_KINDS:
        with contextlib.suppress(ForbiddenError):
            workload = session.get(kube_paths.workloads(consumer.kind).one(consumer.namespace, consumer.workload))
    if pod is not None:
        yield from held_traffic.describe(pod, consumer.kind, workload, services)


def _read_services(session: Session, budget: Budget, namespace: str) -> list[Document] | None:
    """Return the Services of a namespace, or None if they cannot all be read."""
    services: list[Document] = []
    with contextlib.suppress(ForbiddenError):
        for service in session.items(kube_paths.SERVICES.within(namespace)):
            service["metadata"].pop("managedFields", None)
            if not budget.admits("canary", namespace, service):
                return None
            services.append(service)
        return services
    return None
