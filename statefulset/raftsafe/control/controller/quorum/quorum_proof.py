"""Decides from the members' own reports whether the store can spare one of them. Pure.

The *target* is the pod that would be stopped. A *witness* is another member that stays in the StatefulSet, whose pod is
Ready, and that has just reported that it is ready: it votes, has a quorum and a working disk. A member that has not
responded proves nothing.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from raftsafe.kube import pod_status
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube.documents import Document


class Evidence(NamedTuple):
    """What is known about the members at one moment."""

    target: str
    others: Sequence[str]
    """The members that could be witnesses."""
    pods: Mapping[str, Document]
    statuses: Mapping[str, Status]
    """The responses, by name."""
    behind: Collection[str] = ()
    """The members that have not applied everything that was committed when the check began."""

    def unavailable(self) -> dict[str, str]:
        """Return why each of the others is not a witness, by name."""
        return {name: why for name in self.others if (why := self._why_unavailable(name))}

    def witnesses(self) -> set[str]:
        return set(self.others) - self.unavailable().keys()

    def has_seen_target(self) -> bool:
        """Return whether the target has responded, or another member is connected to it."""
        return any(self.target in (name, *status.connected) for name, status in self.statuses.items())

    def _why_unavailable(self, name: str) -> str | None:
        if why := pod_problem(self.pods.get(name)):
            return why
        if name not in self.statuses:
            return "is not responding"
        if not self.statuses[name].ready:
            return "is not ready"
        return "is catching up" if name in self.behind else None


def pod_problem(pod: Document | None) -> str | None:
    """Describe why a member's pod is unavailable, or return None if it is available."""
    if pod is None:
        return "is missing"
    if pod["metadata"].get("deletionTimestamp"):
        return "is terminating"
    return None if pod_status.is_ready(pod) else "is not ready"


def describe(unavailable: Mapping[str, str]) -> list[str]:
    return [f"{name} {why}" for name, why in sorted(unavailable.items())]


def obstacles(evidence: Evidence, *, is_surplus: bool) -> list[str]:
    """Describe why the target must keep running. The list is empty only if the witnesses are a majority without it.

    A target that works and is not scaled away also waits for every other member, so that a store of five keeps a spare.
    """
    unavailable = describe(evidence.unavailable())
    status = evidence.statuses.get(evidence.target)
    if not _is_majority(evidence, is_store_of_two=len(evidence.others) == 1 and not is_surplus):
        return unavailable or [f"the members that would remain are not a connected majority without {evidence.target}"]
    return unavailable if status is not None and status.ready and not is_surplus else []


def _is_majority(evidence: Evidence, *, is_store_of_two: bool) -> bool:
    """Return whether each witness is connected to a majority of the voters that it knows, counting only witnesses.

    Two voters have no majority without one of them. In a store of two, the other voter is enough, or no update could
    ever run. Any other store has two voters only for a while, as during a replacement, and so waits.
    """
    witnesses = evidence.witnesses()
    for name in witnesses:
        status = evidence.statuses[name]
        is_only_other_voter = is_store_of_two and set(status.voters) == {name, evidence.target}
        needed = 1 if is_only_other_voter else len(status.voters) // 2 + 1
        if len(witnesses & {name, *status.connected} & set(status.voters)) < needed:
            return False
    return bool(witnesses)
