"""Tells the leader of a canary about the pods with `hold=yes`. holds.py decides from that. Pure.

Each node announces a Holds beside its report.
"""

import contextlib
from collections.abc import Collection, Iterable

import msgspec

from raftsafe.model.api.answers import Standing
from raftsafe.model.api.roles import Check, check_of
from raftsafe.node.canaries.recipients import MAX_RECIPIENTS
from raftsafe.node.canaries.report import MAX_MESSAGE_CHARACTERS, MAX_REPORTED_PODS
from raftsafe.node.kube.census import Pod


class Holds(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the sidecars of one secret report about holds."""

    can_hold: bool = False
    """Whether the replacement of some connected pod would be held. The leader needs it while it has no list of pods."""
    answers: dict[str, str] = {}
    """The last answer of `verify` in the first few pods that are held for the secret, by namespace/name."""
    checks: dict[str, Check] = {}
    """What `verify` has shown in the pods that hold, by namespace/name."""


def announcement(standings: Collection[Standing]) -> object:
    """Return what a node announces about its connected pods."""
    held = [pod for pod in standings if pod.held_version][:MAX_REPORTED_PODS]
    holding = [pod for pod in standings if pod.holds][:MAX_RECIPIENTS]
    own = Holds(
        can_hold=any(pod.holds and pod.tries_at_startup and not pod.outside_canary for pod in standings),
        answers={f"{pod.namespace}/{pod.pod}": pod.held[:MAX_MESSAGE_CHARACTERS] for pod in held},
        checks={f"{pod.namespace}/{pod.pod}": check_of(pod) for pod in holding},
    )
    return msgspec.to_builtins(own)


def merged(announced: Iterable[object]) -> Holds:
    """Combine the announcements of all nodes."""
    parts = []
    for each in announced:
        with contextlib.suppress(msgspec.ValidationError):  # a node has not announced any yet
            parts.append(msgspec.convert(each, Holds))
    answers = {pod: answer for part in parts for pod, answer in part.answers.items()}
    checks = {pod: check for part in parts for pod, check in part.checks.items()}
    return Holds(can_hold=any(part.can_hold for part in parts), answers=answers, checks=checks)


def has_hold(pod: Pod) -> bool:
    """Return whether the pod's spec has `hold=yes`."""
    return pod.verifies and pod.status is not None and pod.status.has_hold
