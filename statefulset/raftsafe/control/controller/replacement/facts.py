"""Defines the observed state on which replacement decides, and detects members whose Kubernetes node is down. Pure.

A Kubernetes node is *fenced* if it is known not to run its pods: its Node is deleted or has the out-of-service taint.
"""

import dataclasses
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftsafe.control.controller.replacement.record import Record
from raftsafe.kube import scheduling
from raftsafe.kube.scheduling import Machine
from raftsafe.kube.topology import PodLister
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube.documents import Document

SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
"""The PVC annotation that names the Kubernetes node on which its volume is to be provisioned."""


def uid(document: Document | None) -> str:
    """Return the object's UID, or "" if it does not exist."""
    return str(document["metadata"]["uid"]) if document else ""


def terminating(document: Document | None) -> bool:
    return bool(document and document["metadata"].get("deletionTimestamp"))


def affinity(volume: Document | None) -> Document | None:
    """Return the NodeSelector of a PersistentVolume, or None if any Kubernetes node can use it."""
    required: Document | None = (volume["spec"].get("nodeAffinity") or {}).get("required") if volume else None
    return required


@dataclasses.dataclass(frozen=True)
class Member:
    """An ordinal of the StatefulSet, with those of its objects that exist."""

    name: str
    pod: Document | None = None
    claim: Document | None = None
    volume: Document | None = None

    @property
    def machine(self) -> str:
        """The name of its pod's Kubernetes node, or "" if it has no scheduled pod."""
        return str(self.pod["spec"].get("nodeName") or "") if self.pod else ""


@dataclasses.dataclass(frozen=True)
class Survey:
    """The cluster around the store. Long lists are functions, which read them on first use."""

    machines: Mapping[str, Machine]
    classes: Sequence[Document]
    """The StorageClasses."""
    spare: Callable[[], Sequence[Document]]
    """Returns the PersistentVolumes that are Available."""
    capacities: Callable[[], Sequence[Document]]
    """Returns the CSIStorageCapacities."""
    pods_on: Callable[[str], Sequence[Document]]
    """Returns the pods on a Kubernetes node."""
    list_pods: PodLister
    namespace_labels: Callable[[], Mapping[str, Mapping[str, str]]]
    """The labels of each namespace, by its name."""


@dataclasses.dataclass(frozen=True)
class Write:
    """A log entry that was proposed only to show that the store has a quorum."""

    index: int
    """The entry's index, or 0 if it was not committed."""
    at: float
    """When it was requested, in Unix seconds."""


@dataclasses.dataclass(frozen=True)
class Facts:
    """Everything that one decision depends on."""

    now: float
    """The current time in Unix seconds."""
    owner: Document
    """The store's StatefulSet."""
    members: Mapping[str, Member]
    record: Record
    survey: Survey | None
    """None if the caller may not read Nodes."""
    nodes: Mapping[str, Status]
    """The status of each store node that responded, by name."""
    write: Write | None = None

    @property
    def template(self) -> Document:
        """The spec of a new pod."""
        spec: Document = self.owner["spec"]["template"]["spec"]
        return spec

    @property
    def store(self) -> Status | None:
        """The newest status from a voter with a quorum. The leader's may be missing, as it can keep running after its
        kubelet has failed.
        """
        voting = [status for status in self.nodes.values() if status.state in ("leader", "follower") and status.quorum]
        return max(voting, key=lambda status: (status.term, status.applied), default=None)

    def others(self, member: Member) -> list[Member]:
        return [other for other in self.members.values() if other.name != member.name]


@dataclasses.dataclass(frozen=True)
class Absence:
    """Describes a Kubernetes node that cannot run its member."""

    machine: str
    since: float = 0.0
    """When the Node's readiness last changed, or when it was drained if that is later. 0 if that is unknown."""
    fenced: bool = False
    """Whether the Node is deleted or has the out-of-service taint."""
    drained: bool = False
    """Whether the Node was cordoned while it was healthy, and has not been fenced."""


def absence(facts: Facts, member: Member) -> Absence | None:
    """Return the absence of the Kubernetes node to which the member's pod, volume or PVC ties it. Return None if that
    node is ready, if there is none, or if Nodes cannot be read.
    """
    if facts.survey is None:
        return None
    machines = facts.survey.machines
    if member.machine:
        machine = machines.get(member.machine)
        return None if machine is not None and machine.ready else _absence(member.machine, machine)
    # The pod is not scheduled, but its volume may be usable only on certain nodes.
    if (selector := affinity(member.volume)) is not None:
        eligible = [candidate for candidate in machines.values() if scheduling.admits(selector, candidate)]
        return _unscheduled_absence(facts, member, eligible, machines)
    # There is no volume yet, but the scheduler may have chosen the node on which one is provisioned.
    unbound = member.claim is not None and not member.claim["spec"].get("volumeName")
    if member.claim and unbound and (name := (member.claim["metadata"].get("annotations") or {}).get(SELECTED_NODE)):
        return None if name in machines and machines[name].ready else _absence(name, machines.get(name))
    return None


def _unscheduled_absence(
    facts: Facts, member: Member, eligible: list[Machine], machines: Mapping[str, Machine]
) -> Absence | None:
    """Return the absence of an unscheduled member, or None if it can be scheduled or no failure explains why not. Only
    the `eligible` Kubernetes nodes can use its volume: a single one, or those of a zone.
    """
    if any(not scheduling.why_not(facts.template, machine) for machine in eligible):
        return None
    absences = [
        _absence(machine.name, machine) for machine in eligible if not machine.ready or machine.cordoned_at is not None
    ]
    if absences:
        # The wait counts from the most recent change, because that node is the likeliest to come back.
        return max(absences, key=lambda absent: (absent.since, absent.machine))
    # No eligible node has failed. The member is still absent if the Node of its recorded outage has been deleted, or if
    # no Node is left that can use its volume.
    outage = facts.record.outages.get(member.name)
    if outage is not None and outage.machine not in machines:
        return Absence(outage.machine, fenced=True)
    return None if eligible else Absence("", fenced=True)


def _absence(name: str, machine: Machine | None) -> Absence:
    """Describe an unavailable Kubernetes node. `machine` is None if its Node has been deleted."""
    if machine is None:
        return Absence(name, fenced=True)
    # The node was drained if it was cordoned while it was still ready.
    was_drained = machine.cordoned_at is not None and (machine.ready or machine.cordoned_at <= machine.since)
    since = max(machine.since, machine.cordoned_at or 0.0) if was_drained else machine.since
    return Absence(name, since, machine.out_of_service, was_drained and not machine.out_of_service)
