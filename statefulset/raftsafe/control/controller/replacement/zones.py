"""Chooses the zones for a member's new pod, and finds a zone whose loss would cost the quorum. Pure.

A Kubernetes node is *free* if it has no member and can run one.
"""

import collections
import dataclasses
from collections.abc import Iterable, Sequence

from raftsafe.control.controller.replacement.facts import Facts, Member
from raftsafe.control.controller.replacement.placement import Placement, selects_label
from raftsafe.install.installation import KEEP_ZONE_CLEAR
from raftsafe.kube import pod_status, topology


@dataclasses.dataclass(frozen=True)
class Majority:
    """A zone with so many voters that the others are not a majority."""

    zone: str
    count: int
    """The voters in that zone."""
    total: int
    """The voters of the store."""

    def __str__(self) -> str:
        return f"zone {self.zone} holds {self.count} of {self.total} voters"


@dataclasses.dataclass(frozen=True)
class Imbalance:
    """A zone holds a majority, although a zone with at least two voters fewer has a free Kubernetes node."""

    majority: Majority
    target: str
    """That other zone."""
    movable: Sequence[str]
    """The members in the majority's zone."""
    obstacle: str = ""
    """What must be fixed before `safe replace` can move one of them; empty if nothing."""

    def __str__(self) -> str:
        text = f"{self.majority} while zone {self.target} is available: losing zone {self.majority.zone} would cost "
        return f"{text}the quorum" + (f". No voter can move yet, because {self.obstacle}" if self.obstacle else "")

    def member_to_move(self, leader: str | None) -> str:
        """Choose a follower, so that the move causes no election."""
        return next(name for name in reversed(self.movable) if name != leader)


def zone_of(facts: Facts, member: Member) -> str:
    """Return the zone of a member's Kubernetes node, or "" if it has none or it is not known."""
    machine = facts.survey.machines.get(member.machine) if facts.survey else None
    return machine.zone if machine else ""


def majority_of(zones: Sequence[str]) -> Majority | None:
    """Find the zone that the quorum depends on. `zones` has one entry for each voter, "" if its zone is not known."""
    for zone, count in collections.Counter(filter(None, zones)).most_common(1):
        if count > 1 and 2 * count >= len(zones):
            return Majority(zone, count, len(zones))
    return None


def majority(facts: Facts) -> Majority | None:
    """Find the zone that the quorum depends on. None in a cluster with a single zone, where there is no choice."""
    if facts.survey is None or len(_voters_by_zone(facts, ())) < 2:
        return None
    return majority_of([zone_of(facts, member) for member in facts.members.values()])


def to_avoid(facts: Facts, member: Member, *, reuse: bool) -> set[str]:
    """Return the zones with more voters than the emptiest zone that can take the member. With `reuse`, that zone must
    be able to use the member's existing volume.
    """
    if facts.survey is None:
        return set()
    counts = _voters_by_zone(facts, facts.others(member))
    # Try the emptiest zones first, and then add fuller ones. The highest count is skipped, as it would avoid no zone.
    for max_voters in sorted(set(counts.values()))[:-1]:
        preferred = {zone for zone, count in counts.items() if count <= max_voters}
        placement = Placement(facts, facts.survey, member, preferred)
        if placement.volume_follows() if reuse else not (placement.why_no_machine() or placement.why_no_volume()):
            return counts.keys() - preferred
    return set()


def imbalance(facts: Facts) -> Imbalance | None:
    """Find a majority that `safe replace` can reduce. None while a member is not ready: that is repaired first."""
    crowded = majority(facts)
    members = facts.members.values()
    if (
        crowded is None
        or facts.survey is None
        or not all(voter.pod and pod_status.is_serving(voter.pod) for voter in members)
    ):
        return None
    movable = [voter.name for voter in members if zone_of(facts, voter) == crowded.zone]
    member = facts.members[movable[-1]]
    counts = _voters_by_zone(facts, members)
    # A move helps only if the other zone then still has fewer voters than the crowded one has now.
    emptier = sorted(
        (zone for zone in counts if counts[zone] + 1 < crowded.count), key=lambda zone: (counts[zone], zone)
    )
    placements = {zone: Placement(facts, facts.survey, member, {zone}) for zone in emptier}
    available = [zone for zone in emptier if not placements[zone].why_no_machine()]
    if not available:
        return None
    if obstacle := Placement(facts, facts.survey, member, available).why_no_volume():
        return Imbalance(crowded, available[0], movable, obstacle)
    target = next((zone for zone in available if not placements[zone].why_no_volume()), available[0])
    return Imbalance(crowded, target, movable, _why_no_steering(facts))


def _why_no_steering(facts: Facts) -> str:
    """Explain that the StatefulSet lacks the rule that keeps a new pod out of a zone, or return "" if it has it."""
    terms = topology.required_terms(facts.template, "podAntiAffinity")
    if any(selects_label(term, KEEP_ZONE_CLEAR) for term in terms):
        return ""
    return f"the StatefulSet lacks the anti-affinity rule for the label {KEEP_ZONE_CLEAR}: apply the current manifests"


def _voters_by_zone(facts: Facts, members: Iterable[Member]) -> dict[str, int]:
    """Count these members in each zone of the cluster, including the zones that have none."""
    assert facts.survey is not None
    counts = collections.Counter(zone_of(facts, member) for member in members)
    return {machine.zone: counts[machine.zone] for machine in facts.survey.machines.values() if machine.zone}
