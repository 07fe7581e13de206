"""Builds, encodes and parses a store node's report on one canary: the state of its pods, and which have left. Pure.

A sidecar says goodbye when its pod is shut down, as in a rolling update or a drain. Its last receipt then shows how the
application was doing with the new version. Pods are ordered by `pod_number`.

A report is announced as nested arrays. Two releases exchange them in an upgrade, so fields may only be appended.

In a Standing, `well` is the application's health (None if unknown), and `counts` says whether a rollout waits for the
pod.
"""

import enum
import itertools
import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from raftsafe.model.api.answers import Standing
from raftsafe.model.api.evidence import Gap, proof_of, reported_facts
from raftsafe.node.canaries.recipients import Recipient, TrialPods
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.store.canary import POD_NUMBERS, Canary, pod_number
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import names, reasons

MAX_REPORTED_PODS: Final = 32
"""Entries of each list in a report. With more pods, a quarter of the range of numbers holds about a quarter of them."""
MIN_SECOND_WAVE_PODS: Final = 2
"""The second wave must be larger than the first, which has one pod."""
MAX_MESSAGE_CHARACTERS: Final = 512
"""Keeps reports small: there may be dozens of canaries, each with a report every second."""
PROBLEM_RANK: Final = 4
"""The rank of a pod that has a problem with its present version already, or has not passed its health check yet."""


class DepartureKind(enum.StrEnum):
    """How a pod has dropped out of a canary. The values are sent between nodes."""

    UNABLE = "unable"
    """It cannot try the version: it reads the secret only at startup, or has lost its grant."""
    LEFT = "left"
    """It was shut down while healthy, or before it had the version."""
    UNCONFIRMED = "unconfirmed"
    """It was shut down with the version, before its application had responded."""
    UNREACHABLE = "unreachable"
    """Like UNCONFIRMED, but requests to its application were failing. It may have been shutting down, or crashed."""
    LOST = "lost"
    """Its connection broke without a goodbye."""
    FAILED = "failed"
    """Its application was unhealthy with the version."""
    UNKNOWN = "unknown"
    """A kind that only a later release knows. It is never sent."""


class Departure(NamedTuple):
    """A pod that has dropped out of a canary."""

    pod: str
    at_ms: int
    """By the clock of its store node."""
    kind: DepartureKind
    why: str = ""
    """What its sidecar last reported as wrong. Used only for FAILED, and not sent."""


class Failure(NamedTuple):
    """A pod that has the version on trial, and whose sidecar reports a problem."""

    pod: str
    why: str
    in_wave: bool
    """False for a pod that started with the version, or has left."""

    @property
    def is_unreachable(self) -> bool:
        """Whether the application's process or port did not exist. Sidecars send that as a fixed phrase in `why`."""
        return reasons.is_absence(self.why)

    @property
    def message(self) -> str:
        return f"{self.pod}: {self.why}"[:MAX_MESSAGE_CHARACTERS]


class WaitingPod(NamedTuple):
    """An admitted pod that has not reported healthy yet."""

    pod: str
    reason: str = ""
    """What delays it, if that is known."""

    @property
    def description(self) -> str:
        return f"{self.pod} ({self.reason})" if self.reason else self.pod


class EligiblePod(NamedTuple):
    """A pod that could be admitted by name. The best choice sorts first."""

    rank: int
    """Lower for a pod that proves more; see `_rank`."""
    number: int
    pod: str

    @property
    def has_problem(self) -> bool:
        return self.rank == PROBLEM_RANK


class CanaryReport(NamedTuple):
    """What one store node knows about its pods in one canary."""

    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    """The log index of the secret's last change. The leader ignores a report on any other."""
    pod_count: int
    """The pods that can try the version."""
    numbers: tuple[int, ...]
    """The lowest numbers of those pods, ascending."""
    admitted_count: int
    """How many of those pods are in the canary."""
    waiting_count: int
    """How many admitted pods have not reported their health yet."""
    oldest_waiting: WaitingPod | None
    failure_message: str
    """Names an unhealthy pod and the reason; "" if there is none."""
    next_pod: EligiblePod | None
    """The best pod to admit by name."""
    pinned: tuple[int, ...] = ()
    """The lowest numbers of the pods that read the secret only at startup. The leader must not choose them, although
    another sidecar of the same pod may be reported by another node."""
    departures: tuple[Departure, ...] = ()
    """The latest pods that have dropped out."""
    recipients: tuple[Recipient, ...] = ()
    """The pods whose files have the version."""
    candidates: tuple[str, ...] = ()
    """The service accounts whose new pods could try the version at startup."""
    spare_pods: tuple[EligiblePod, ...] = ()
    """The pods that follow `next_pod`, in case that one is not Ready."""
    failures: tuple[Failure, ...] = ()
    """The pods that `failure_message` is chosen from. Those whose application cannot be reached come last."""
    proving: tuple[str, ...] = ()
    """Admitted pods that have tried the version, and are healthy according to their sidecars."""
    waiting_pods: tuple[str, ...] = ()
    """The first pods of `waiting_count`."""
    restartable: tuple[str, ...] | None = None
    """The UIDs of the pods behind `candidates`; None if they are unknown or too many."""
    failing: tuple[str, ...] = ()
    """The UIDs of pods that report a problem without having the version."""


def departures(record: Record, receipts: Iterable[Receipt]) -> Iterator[Departure]:
    """Yield a departure for each disconnected pod that had the version on trial, or was admitted by name.

    `receipts` are the last ones of the pods that have disconnected from this node."""
    assert record.trying is not None
    admitted_by_name = dict(record.trying.pods)
    for receipt in receipts:
        pod = f"{receipt.namespace}/{receipt.pod}"
        had_version = receipt.placed.get(record.name) == record.version
        # For a disconnected pod, `since_ms` is when it left.
        left_after_admission = pod in admitted_by_name and receipt.since_ms >= record.written_ms
        if receipt.mode == "init" or not (had_version or left_after_admission):
            continue
        # Evaluate the receipt as of the moment when the pod left, because a disconnected pod has no known health.
        last = standing_of(record, replace(receipt, connected=True), receipt.since_ms, False, receipt.index)
        if last.started_on_trial:
            continue  # health.py judges it by its status in Kubernetes
        # The pod could not try the version if it reads the secret only at startup, or had no room for it.
        left_out = last.reason == reasons.LEFT_OUT and last.well is None
        if last.pinned or (left_out and (last.in_canary or pod in admitted_by_name)):
            yield Departure(pod, receipt.since_ms, DepartureKind.UNABLE, last.unwell)
        elif last.in_canary:
            yield Departure(pod, receipt.since_ms, _departure_kind(receipt, last, had_version), last.unwell)


def _departure_kind(receipt: Receipt, last: Standing, had_version: bool) -> DepartureKind:
    """Classify how an admitted pod has left. `last.well` is its health: True, False, or None if unreported."""
    if last.well is False:
        return DepartureKind.FAILED
    if not receipt.left:
        return DepartureKind.LOST
    if last.well or not had_version:
        return DepartureKind.LEFT
    failing = receipt.report is not None and (receipt.report.unwell or receipt.report.notify)
    return DepartureKind.UNREACHABLE if failing else DepartureKind.UNCONFIRMED


def build_report(
    record: Record, standings: Collection[Standing], departed: Iterable[Departure] = (), held: TrialPods | None = None
) -> CanaryReport:
    """Build this node's report from the `standings` of its connected pods and the pods that have `departed`.

    `held` has the pods that have the version on trial, and the service accounts that could try it at startup.
    """
    canary = record.trying
    assert canary is not None
    applications = _application_pods(record, standings)
    held = held or TrialPods()
    # The `able` pods can try the version while they run.
    able = {pod: standing for pod, standing in applications.items() if standing.counts and not standing.pinned}
    unable = {pod: standing for pod, standing in applications.items() if pod not in able}
    admitted = {pod: standing for pod, standing in able.items() if standing.in_canary}
    started_with_it = {pod: standing for pod, standing in applications.items() if standing.started_on_trial}
    dropped_out = [*departed, *_unable_departures(canary, unable)]
    numbers = {pod: pod_number(record.name, canary, pod) for pod in able}
    pinned = (pod_number(record.name, canary, pod) for pod, standing in applications.items() if standing.pinned)
    waiting = _waiting_pods(admitted)
    eligible = _eligible_pods(able, numbers)
    failures = _failures(admitted | started_with_it, dropped_out)
    return CanaryReport(
        index=record.index,
        pod_count=len(able),
        numbers=tuple(sorted(numbers.values())[:MAX_REPORTED_PODS]),
        admitted_count=len(admitted),
        waiting_count=len(waiting),
        oldest_waiting=waiting[0] if waiting else None,
        failure_message=failures[0].message if failures else "",
        next_pod=eligible[0] if eligible else None,
        pinned=tuple(sorted(pinned)[:MAX_REPORTED_PODS]),
        departures=_latest_departures(dropped_out),
        recipients=held.recipients,
        candidates=held.candidates,
        spare_pods=tuple(eligible[1:MAX_REPORTED_PODS]),
        failures=tuple(failures[:MAX_REPORTED_PODS]),
        proving=_proving_pods(admitted),
        waiting_pods=tuple(entry.pod for entry in waiting[:MAX_REPORTED_PODS]),
        restartable=held.restartable,
        failing=held.failing,
    )


def _proving_pods(admitted: Mapping[str, Standing]) -> tuple[str, ...]:
    proving = (pod for pod, standing in admitted.items() if standing.well and proof_of(reported_facts(standing)).tries)
    return tuple(itertools.islice(proving, MAX_REPORTED_PODS))


def _application_pods(record: Record, standings: Iterable[Standing]) -> dict[str, Standing]:
    """Return the standings by pod, without the pods of the applier, which is in no wave."""
    return {
        f"{standing.namespace}/{standing.pod}": standing
        for standing in standings
        if not policy.is_applier(record, standing.namespace, standing.serviceaccount)
    }


def _unable_departures(canary: Canary, unable: Mapping[str, Standing]) -> Iterator[Departure]:
    """Yield a departure for each connected pod that was admitted to a wave, but cannot try the version."""
    admitted_by_name = dict(canary.pods)
    for pod, standing in unable.items():
        if (standing.in_canary and not standing.started_on_trial) or pod in admitted_by_name:
            yield Departure(pod, max(standing.at_ms, standing.since_ms), DepartureKind.UNABLE)


def _latest_departures(dropped_out: Iterable[Departure]) -> tuple[Departure, ...]:
    """Return the departures to report, newest first. Their reasons are left out, because `failures` has them."""
    newest_first = sorted(dropped_out, key=lambda departure: -departure.at_ms)
    return tuple(departure._replace(why="") for departure in newest_first[:MAX_REPORTED_PODS])


def _waiting_pods(admitted: Mapping[str, Standing]) -> list[WaitingPod]:
    """Return the admitted pods that have not reported their health, the longest connected first."""
    oldest_first = sorted(admitted, key=lambda pod: admitted[pod].since_ms)
    waiting = {pod: admitted[pod] for pod in oldest_first if admitted[pod].well is None}
    return [WaitingPod(pod, (each.reason or each.detail)[:MAX_MESSAGE_CHARACTERS]) for pod, each in waiting.items()]


def _failures(trying: Mapping[str, Standing], dropped_out: Iterable[Departure]) -> list[Failure]:
    """Return the pods that are or were unhealthy with the version. Those that are only unreachable come last.

    An unreachable application may only be starting, so the leader should see the other failures first.
    """
    failures = [
        Failure(pod, standing.unwell[:MAX_MESSAGE_CHARACTERS], in_wave=not standing.started_on_trial)
        for pod, standing in trying.items()
        if standing.well is False
    ]
    failures += [
        Failure(departure.pod, departure.why[:MAX_MESSAGE_CHARACTERS], in_wave=False)
        for departure in dropped_out
        if departure.kind is DepartureKind.FAILED
    ]
    return sorted(failures, key=lambda failure: failure.is_unreachable)


def _eligible_pods(able: Mapping[str, Standing], numbers: Mapping[str, int]) -> list[EligiblePod]:
    """Return the pods that could be admitted by name, best first. The log takes only names that a secret could have."""
    return sorted(
        EligiblePod(_rank(standing), numbers[pod], pod)
        for pod, standing in able.items()
        if not standing.in_canary and names.is_secret(pod)
    )


def _rank(standing: Standing) -> int:
    """Order pods by what they prove: checked, only notified, perhaps notified, nothing, and not healthy."""
    if standing.reason or standing.well is False or (standing.verifies and standing.well is None):
        return PROBLEM_RANK
    proof = proof_of(reported_facts(standing))
    if proof.tries:
        return 1 if proof.gap else 0
    return 2 if proof.gap is Gap.OLD_SIDECAR else 3


def encode_report(report: CanaryReport) -> tuple[Any, ...]:
    """Return the report as it is announced. `oldest_waiting` travels as one text."""
    fields = report._asdict()
    fields["oldest_waiting"] = report.oldest_waiting.description if report.oldest_waiting else ""
    return tuple(fields.values())


_REQUIRED_TYPES: Final[tuple[Any, ...]] = (int, int, (list, tuple), int, int, str, str, (list, tuple, type(None)))
"""The types of the fields that a report cannot lack."""


def parse_report(announced: object) -> CanaryReport | None:
    """Return the report that a node has announced, or None if it has announced none.

    Missing fields are empty, and those that a later release adds are ignored."""
    if not isinstance(announced, (list, tuple)) or len(announced) < len(_REQUIRED_TYPES):
        return None
    if not all(isinstance(value, kind) for value, kind in zip(announced, _REQUIRED_TYPES, strict=False)):
        return None
    fields = CanaryReport._field_defaults | dict(zip(CanaryReport._fields, announced, strict=False))
    try:
        return CanaryReport(**fields)._replace(
            numbers=tuple(fields["numbers"]),
            oldest_waiting=_parse_waiting_pod(fields["oldest_waiting"]),
            next_pod=EligiblePod(*fields["next_pod"]) if fields["next_pod"] else None,
            pinned=tuple(fields["pinned"]),
            departures=tuple(map(_parse_departure, fields["departures"])),
            recipients=tuple(Recipient(*row[: len(Recipient._fields)]) for row in fields["recipients"]),
            candidates=tuple(fields["candidates"]),
            spare_pods=tuple(EligiblePod(*row) for row in fields["spare_pods"]),
            failures=tuple(Failure(*row[: len(Failure._fields)]) for row in fields["failures"]),
            proving=tuple(fields["proving"]),
            waiting_pods=tuple(fields["waiting_pods"]),
            restartable=None if fields["restartable"] is None else tuple(fields["restartable"]),
            failing=tuple(fields["failing"]),
        )
    except TypeError, ValueError:
        return None


def _parse_waiting_pod(description: str) -> WaitingPod | None:
    """Invert `WaitingPod.description`, which is the announced form."""
    pod, _, reason = description.partition(" (")
    return WaitingPod(pod, reason.removesuffix(")")) if description else None


def _parse_departure(row: Sequence[Any]) -> Departure:
    """Build a departure from its announced array. Raises TypeError if that is malformed."""
    departure = Departure(*row[: len(Departure._fields)])
    try:
        return departure._replace(kind=DepartureKind(departure.kind))
    except ValueError:
        return departure._replace(kind=DepartureKind.UNKNOWN)


def quarter_bound(reports: Sequence[CanaryReport]) -> int:
    """Return the bound on pod numbers that admits a quarter of all pods, and at least MIN_SECOND_WAVE_PODS.

    The bound is exact if the reports list every number. Otherwise it is a quarter of the range of numbers."""
    total = sum(report.pod_count for report in reports)
    if any(report.pod_count > len(report.numbers) for report in reports):
        return POD_NUMBERS // 4
    wanted = max(MIN_SECOND_WAVE_PODS, math.ceil(total / 4))
    numbers = sorted(number for report in reports for number in report.numbers)
    return numbers[wanted - 1] + 1 if wanted <= total else POD_NUMBERS
