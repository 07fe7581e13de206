"""Joins Kubernetes' lists with the sidecars' reports into one *look* at a canary's workloads. Pure.

A pod is *old* if it runs with the settled version. It *awaits files* if its application cannot have started yet.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

from raftsafe.model.canaries import Evidence, Gap, Way
from raftsafe.model.field_changes import FieldChanges, Reading
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pods import mode_for
from raftsafe.model.kube.workloads import wants_pods
from raftsafe.node.canaries.report import Fact, Sidecar, digest
from raftsafe.node.delivery import policy
from raftsafe.node.kube import census
from raftsafe.node.kube.health import Health
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT

WATCH_SECONDS: Final = 90.0
"""How long a first pod must stay healthy by default. Many programs retry a login before they exit."""
MAX_PROBE_SECONDS: Final = 300.0
"""How long the watch is extended at most, so that slow probes can show a failure."""
STATUS_DELAY_SECONDS: Final = 2.0
"""How long the kubelet may take to report a change to the API server."""

_RUNNING: Final = Health(ready=True, containers_ready=True, passes_own_probes=True, containers_started=True)
"""Stands for the status of a pod that has none, as in `safe dev`."""
_UNREPORTED: Final = Sidecar()


@dataclass(frozen=True)
class Listing:
    """What the API server has answered, as of a time after `wall_ms`. The workloads were read before the pods."""

    wall_ms: int
    pods: Sequence[census.Pod] = ()
    documents: Mapping[str, Document] = field(default_factory=dict)
    """The restartable workloads that exist, by name."""
    restartable_in: frozenset[str] = frozenset()
    """The namespaces in which safe-control may restart workloads."""
    served_checks: frozenset[str] = frozenset()
    """The checks that pods in the secret's namespace serve, even if they do not use the secret."""


@dataclass(frozen=True, slots=True)
class Pod:
    spec: census.Pod
    sidecar: Sidecar

    @property
    def name(self) -> str:
        return self.spec.full_name

    @property
    def status(self) -> Health:
        return self.spec.status or _RUNNING

    @property
    def is_connected(self) -> bool:
        return Fact.CONNECTED in self.sidecar.facts

    @property
    def has_value(self) -> bool:
        """A pod that has started without testing it counts as an old one, and so is replaced."""
        has_skipped_test = self.spec.check_container and self.spec.has_started and Fact.UNMARKED in self.sidecar.facts
        return Fact.HAS_VALUE in self.sidecar.facts and not has_skipped_test

    @property
    def has_old_files(self) -> bool:
        return Fact.HAS_FILES in self.sidecar.facts and not self.has_value

    @property
    def is_old(self) -> bool:
        """A started pod without a report counts too, so use `has_old_files` once new pods get the version."""
        return not self.has_value and (self.has_old_files or self.spec.has_started)

    @property
    def awaits_files(self) -> bool:
        return self.spec.scheduled and not self.spec.has_started and not self.sidecar.facts

    @property
    def can_reload(self) -> bool:
        return self.is_connected and not self.sidecar.facts & (Fact.PINNED | Fact.UNUSED) and not self.spec.restarts

    @property
    def is_held(self) -> bool:
        if self.spec.check_container:
            return self.has_value and not self.spec.has_started
        return self.spec.restarts and (self.status.is_held or Fact.HELD in self.sidecar.facts)

    @property
    def is_unwell(self) -> bool:
        return Fact.UNWELL in self.sidecar.facts

    @property
    def is_confirmed(self) -> bool:
        return self.is_connected and Fact.UNCONFIRMED not in self.sidecar.facts

    @property
    def is_healthy_with_value(self) -> bool:
        return self.has_value and self.is_confirmed and self.status.ready

    def serves(self, wall_ms: int) -> bool:
        return self.status.is_stable(wall_ms) and not self.is_unwell


@dataclass(frozen=True)
class Workload:
    """The pods of one workload that get what a version changes. The newest one stands for its template."""

    name: str
    listed: Sequence[Pod] = ()
    """Its pods, also the terminating ones."""
    document: Document | None = None
    may_restart: bool = False
    way: Way = Way.NONE
    inability: Gap | None = None
    """Why its way is NONE."""
    evidence: Evidence = Evidence.NONE
    is_reader: bool = False
    is_checked: bool = False
    """Its check can say something about the secret, even if its way is NONE."""
    is_foreign: bool = False
    """It is in another namespace than the secret."""

    @cached_property
    def pods(self) -> list[Pod]:
        """Its pods that are not terminating, oldest first."""
        staying = (pod for pod in self.listed if not pod.status.leaving)
        return sorted(staying, key=lambda pod: (pod.spec.created_ms, pod.name))

    @property
    def newest(self) -> Pod:
        """It must have a listed pod."""
        return (self.pods or self.listed)[-1]

    @property
    def kind(self) -> str:
        return self.name.split("/")[1]

    @cached_property
    def update(self) -> rolling_update.Step:
        """What the first step of a restart would do."""
        if self.document is None:
            return rolling_update.Step(replicas=0, stopped=0, started=0)
        return rolling_update.first_step(self.kind, self.document)

    @property
    def min_ready_seconds(self) -> int:
        return 0 if self.document is None else self.document["spec"].get("minReadySeconds") or 0

    def find(self, name: str, uid: str) -> Pod | None:
        return next((pod for pod in self.pods if (pod.name, pod.spec.uid) == (name, uid)), None)


@dataclass(frozen=True)
class Look:
    """All that a decision knows besides the stored secret."""

    wall_ms: int
    workloads: Mapping[str, Workload]
    unread: Sequence[str] = ()
    """The fields that the version writes, and that no pod is known to read."""
    others: Sequence[Record] = ()
    """The other secrets whose canary is running."""
    partners: Sequence[Record] = ()
    """The secrets that the plan names as partners."""

    def workload(self, name: str) -> Workload:
        return self.workloads.get(name) or Workload(name)

    def watch_seconds(self, pod: Pod, workload: Workload) -> float:
        """Return how long a first pod that is healthy now must stay so."""
        asked = pod.spec.watch_seconds if pod.spec.verifies else self._owners_watch_seconds
        if asked is not None:
            return asked
        probe_seconds = pod.spec.probes.seconds_from(pod.status.ready_changed_ms if pod.spec.restarts else self.wall_ms)
        probe_seconds = min(probe_seconds and probe_seconds + STATUS_DELAY_SECONDS, MAX_PROBE_SECONDS)
        return max(WATCH_SECONDS, workload.min_ready_seconds, probe_seconds)

    @cached_property
    def _owners_watch_seconds(self) -> float | None:
        """The longest `watch=` of the owner's checks, if each has one. A worker has no check in which to set it."""
        own = (each.newest.spec for each in self.workloads.values() if each.listed and not each.is_foreign)
        asked = [math.inf if spec.watch_seconds is None else spec.watch_seconds for spec in own if spec.verifies]
        longest = max(asked, default=math.inf)
        return None if longest == math.inf else longest


def survey(
    record: Record, changes: FieldChanges, listing: Listing, sidecars: Mapping[bytes, Sidecar]
) -> tuple[dict[str, Workload], list[str]]:
    """Return the workloads that get what the version on trial `changes`, and the written fields that none reads."""
    # The store writes the fields for overlap by itself, and most applications have no use for them.
    by_user = changes.without(record.attributes.reserved | record.settled().attributes.reserved)
    if by_user == FieldChanges():
        changes = by_user

    grouped: dict[str, list[Pod]] = {}
    for spec in listing.pods:
        if not policy.is_applier(record, spec.namespace, spec.serviceaccount):
            sidecar = sidecars.get(digest(spec.uid)) or sidecars.get(digest(spec.full_name), _UNREPORTED)
            grouped.setdefault(workload_name(spec), []).append(Pod(spec, sidecar))

    # A workload that is between two pods is known only by its document.
    workloads = {name: Workload(name, document=document) for name, document in listing.documents.items()}
    readings: set[Reading] = set()
    for name, pods in grouped.items():
        pods.sort(key=lambda pod: pod.spec.created_ms)
        workloads.pop(name, None)
        reading = pods[-1].spec.reads.of(record.name)
        may_read_soon = bool(changes.added) and _awaits_release(name, listing.documents.get(name))
        if (changes.reach(reading) or may_read_soon) and _uses(record, pods[-1]):
            workloads[name] = _describe(record, name, pods, listing, is_reader=changes.are_tried_by(reading))
            readings.add(reading)
    workloads |= {each.name: _with_wrong_port(each) for each in _lacking_server(workloads.values(), listing)}
    return workloads, by_user.unread(readings)


def _lacking_server(workloads: Iterable[Workload], listing: Listing) -> list[Workload]:
    """Return the owner's workloads with a check that nobody answers, unless another check tests the secret.

    Such a workload has a mistyped port. A worker is told from it by the server with which it shares the annotation.
    """
    own = [each for each in workloads if each.listed and not each.is_foreign]
    if any(each.is_checked for each in own):
        return []
    listening = (pod for each in own for pod in each.listed if Fact.LISTENS in pod.sidecar.facts)
    served = listing.served_checks | {pod.spec.check_target for pod in listening}
    unsure = (each for each in own if each.way is not Way.NONE and each.newest.spec.has_optional_check)
    return [each for each in unsure if each.newest.spec.check_target not in served]


def _with_wrong_port(workload: Workload) -> Workload:
    """Its start and its probes must not stand in for the check that its team relies on, so the version waits."""
    return replace(workload, way=Way.NONE, inability=Gap.WRONG_PORT, evidence=Evidence.NONE, is_checked=True)


def _awaits_release(name: str, document: Document | None) -> bool:
    """Return whether a workload has a template without a pod yet, as while it stops the old pod first."""
    kind = name.split("/")[1]
    if document is None or not wants_pods(kind, document):
        return False
    return not rolling_update.is_observed(document) or not rolling_update.updated(kind, document)


def workload_name(pod: census.Pod) -> str:
    """Pods without an owner are grouped by their service account, or all of them would go first."""
    return f"{pod.namespace}/ServiceAccount/{pod.serviceaccount}" if pod.kind == "Pod" else pod.group


def _uses(record: Record, pod: Pod) -> bool:
    """Return whether the version concerns the pod. Its sidecar knows better than its spec what templates name."""
    spec = pod.spec
    if _adds_only_next_value(record) and _is_pinned(record.name, pod):
        return False
    if not spec.restarts:
        return True
    if pod.is_connected:
        return Fact.UNUSED not in pod.sidecar.facts
    return not spec.variables or census.names_secret(spec, record.name)


def _adds_only_next_value(record: Record) -> bool:
    """The first step of a rotation with overlap leaves the current value as it is, and justifies no restart."""
    assert record.trying is not None
    return record.trying.contents == "step" and record.rotation is not None and record.rotation.step == NEXT


def _is_pinned(secret: str, pod: Pod) -> bool:
    is_init = mode_for(pod.spec.sidecars, secret) == "init"
    return pod.spec.restarts or is_init or secret in pod.spec.variables or Fact.PINNED in pod.sidecar.facts


def _describe(record: Record, name: str, pods: Sequence[Pod], listing: Listing, *, is_reader: bool) -> Workload:
    newest = pods[-1]
    is_foreign = not record.name.startswith(f"{newest.spec.namespace}/")
    inability = _inability(record.name, newest)
    return Workload(
        name,
        pods,
        listing.documents.get(name),
        may_restart=newest.spec.namespace in listing.restartable_in,
        way=Way.NONE if inability else _way(newest.spec),
        inability=inability,
        evidence=Evidence.NONE if inability else _evidence(record.name, newest.spec),
        is_reader=is_reader and not newest.spec.is_job,
        is_checked=census.may_check(newest.spec, record.name),
        is_foreign=is_foreign,
    )


def _inability(secret: str, pod: Pod) -> Gap | None:
    """Return why no pod like this one can try a version."""
    if pod.spec.is_job:
        return Gap.JOB
    if mode_for(pod.spec.sidecars, secret) == "init":
        return Gap.NO_SIDECAR
    if not _is_pinned(secret, pod):
        return None
    return None if pod.spec.restarts and Fact.PINNED not in pod.sidecar.facts else Gap.NO_RESTART


def _way(pod: census.Pod) -> Way:
    if not pod.restarts:
        return Way.RELOAD
    return Way.HOLD if pod.holds else Way.RESTART


def _evidence(secret: str, pod: census.Pod) -> Evidence:
    if census.may_check(pod, secret):
        return Evidence.CHECK
    has_probe = pod.has_probe and not pod.probes_only_port
    if pod.restarts:
        return Evidence.PROBE if has_probe else Evidence.START
    # Probes add nothing to a notification: a program whose reload fails usually keeps serving with the old value.
    if pod.notify_kind != "none" or pod.has_optional_check:
        return Evidence.NOTIFICATION
    return Evidence.PROBE if pod.rereads and has_probe else Evidence.NONE
