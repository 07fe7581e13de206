"""Decides whether the members would get their volumes again after a restart, for safe-control and `safe doctor`. Pure.

A running pod keeps its volume mounted, whatever becomes of the PVC and the PersistentVolume.
"""

from collections.abc import Mapping

from raftsafe.control.controller.replacement.facts import Member, affinity, terminating
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document


def why_unusable(claim: Document | None, volume: Document | None) -> str:
    """Describe why a new pod would not get the data of this PVC, or return "". `volume` is None if it is unknown."""
    if claim is None:
        return "is missing"
    if terminating(claim):
        return "is being deleted, and goes when its pod ends"
    if (claim.get("status") or {}).get("phase") in ("Pending", "Lost"):
        return "has no PersistentVolume"
    return "has a PersistentVolume that is being deleted" if terminating(volume) else ""


def costs_quorum(unusable: int, voters: int) -> bool:
    """Return whether the voters that keep their volumes are no majority."""
    return 2 * (voters - unusable) <= voters


def report(members: Mapping[str, Member]) -> str:
    """Describe the unusable volumes of a running store if a restart would cost its quorum, or return ""."""
    causes = {name: why for name, member in members.items() if (why := why_unusable(member.claim, member.volume))}
    # The volumes of a new store are not bound yet, and none of its pods runs.
    runs = any((pod := members[name].pod) and pod_status.is_ready(pod) for name in causes)
    if not runs or not costs_quorum(len(causes), len(members)):
        return ""
    return "; ".join(f"the PVC of {name} {why}" for name, why in causes.items())


def is_local(volume: Document, machine: str) -> bool:
    """Return whether a PersistentVolume exists only on this Kubernetes node. CSI drivers use their own labels."""
    terms = (affinity(volume) or {}).get("nodeSelectorTerms") or ()
    rules = (rule for term in terms for key in ("matchExpressions", "matchFields") for rule in term.get(key) or ())
    is_pinned = any(
        rule["operator"] == "In" and (rule["key"] == "kubernetes.io/hostname" or rule["values"] == [machine])
        for rule in rules
    )
    return is_pinned or "hostPath" in volume["spec"]
