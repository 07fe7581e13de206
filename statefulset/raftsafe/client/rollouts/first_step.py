"""Waits for the first step of a canary, so that a write promises a held pod only on the leader's word.

The leader chooses the held workload a second or two after the write, and then keeps that choice whatever happens. Until
then, a workload can still be scaled down or paused, which no prediction could foresee.
"""

import contextlib
import functools
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from raftsafe.client.errors import ClientError
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import rollouts
from raftsafe.client.rollouts.predicted_roles import workload_of
from raftsafe.client.together import BackgroundCall
from raftsafe.model.api.answers import HIDDEN, Canary
from raftsafe.model.api.answers_consumers import Consumer

if TYPE_CHECKING:
    from raftsafe.client.http import Client

WAIT_SECONDS: Final = 5.0
"""How long a command waits for the first steps of all its canaries."""
POLL_SECONDS: Final = 0.25


def wait(client: Client, rollout: Rollout, deadline: float) -> Rollout:
    """Return the rollout after the first step of its canary, or as last seen at `deadline`, in monotonic seconds."""
    ask = functools.partial(rollouts.ask, client, rollout.name)
    while is_awaited(rollout) and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)
        with contextlib.suppress(ClientError):
            rollout = BackgroundCall(ask).result_by(deadline, rollout)
    return rollout


def is_awaited(rollout: Rollout) -> bool:
    """Return whether the leader has yet to choose the pod that goes first."""
    canary = _running_write(rollout)
    return canary is not None and not _has_begun(canary)


def has_passed_over(rollout: Rollout, held: Sequence[Consumer]) -> bool:
    """Return whether the canary has begun without asking the workload of these pods for a held pod."""
    canary = _running_write(rollout)
    if canary is None or not _has_begun(canary) or any(pod.verified for pod in rollout.pods):
        return False
    if held[0].namespace == HIDDEN:  # a canary and a list of pods have different pseudonyms for one workload
        return all(first.namespace != HIDDEN for first in canary.first_pods)
    return all(first.workload != workload_of(held[0]) for first in canary.first_pods)


def _running_write(rollout: Rollout) -> Canary | None:
    """A step of a rotation is left out, because its first one needs no held pod."""
    canary = rollout.canary
    if canary is None or canary.state != "running" or canary.is_rotation:
        return None
    return canary


def _has_begun(canary: Canary) -> bool:
    return bool(canary.pod) or canary.wave > 1 or canary.is_replacing_pods
