"""Tells the leader of a canary about the pods with `hold=yes`. Pure.

Such a pod is *held* if it starts with a version on trial: its sidecar keeps it from becoming Ready until `verify` has
passed. A wrong value costs nothing there, so a workload that holds gets its first pod before any other pod gets the
version (_vacancies.py). That first pod is *verified* once it is Ready and its sidecar reports it healthy.

A report's fields are released and cannot grow, so each node announces a Holds beside it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable

import msgspec

from node.canaries._bystanders import is_bystander
from node.canaries.report import MAX_MESSAGE_CHARACTERS, MAX_REPORTED_PODS
from node.model.answers import Standing
from node.rotations.census import Pod
from node.store.records import Record


class Holds(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the sidecars of one secret report about holds."""

    can_hold: bool = False
    """Whether the replacement of some connected pod would be held. The leader needs it while it has no list of pods."""
    answers: dict[str, str] = {}
    """The last answer of `verify` in the first few pods that are held for the secret, by namespace/name."""


def announcement(standings: Collection[Standing]) -> object:
    """Return what a node announces about its connected pods."""
    held = [pod for pod in standings if pod.held_version][:MAX_REPORTED_PODS]
    own = Holds(
        can_hold=any(pod.holds and pod.tries_at_startup and not pod.outside_canary for pod in standings),
        answers={f"{pod.namespace}/{pod.pod}": pod.held[:MAX_MESSAGE_CHARACTERS] for pod in held},
    )
    return msgspec.to_builtins(own)


def merged(announced: Iterable[object]) -> Holds:
    """Combine the announcements of all nodes."""
    parts = []
    for each in announced:
        with contextlib.suppress(msgspec.ValidationError):  # a node before 0.10.0 announces none
            parts.append(msgspec.convert(each, Holds))
    answers = {pod: answer for part in parts for pod, answer in part.answers.items()}
    return Holds(can_hold=any(part.can_hold for part in parts), answers=answers)


def reserved_pods(record: Record, active: Iterable[Record], pods: Iterable[Pod]) -> set[str]:
    """Return the UIDs of the first pods of older canaries, which the restart for a pause must not replace.

    Two pauses would otherwise replace each other's pod again and again. Only the newer one waits, so they never wait
    for each other. A canary without a pause does not wait, because it has time limits.
    """
    canary = record.trying
    if canary is None or not canary.is_paused:
        return set()
    by_uid = {pod.uid: pod for pod in pods}
    reserved = set()
    for other in active:
        if other.trying is None or (other.trying.index, other.name) >= (canary.index, record.name):
            continue
        for first in other.trying.first_pods:
            pod = by_uid.get(first.uid)
            # Another team must not be able to delay a pause with a secret that the pod has not asked for.
            if pod is not None and first.holds_place and not is_bystander(other.name, pod):
                reserved.add(pod.uid)
    return reserved


def has_hold(pod: Pod) -> bool:
    """Return whether the pod's spec has `hold=yes`."""
    return pod.verifies and pod.status is not None and pod.status.has_hold
