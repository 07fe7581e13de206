"""Define the secrets that a chaos run writes, and which pod reads each. Local and cluster runs share them. Pure.

A chaos run kills store nodes while writers keep updating secrets, and checks what the pods' files contain.
"""

import dataclasses
from collections.abc import Sequence
from typing import Final

from raftsafe.dev.chaos.history import Secret

FIELDS: Final = ("user", "password", "host", "ca")
WRITE_PERIODS_SECONDS: Final = (0.4, 0.6, 0.3)
"""Mean time between writes of the secret with several fields, of the common secret, and of any pod's own secret."""


@dataclasses.dataclass(frozen=True)
class Assignment:
    """The secrets of one writer. Each secret has only one writer, so that its writes are ordered."""

    period: float
    """Mean seconds between two writes."""
    secrets: tuple[Secret, ...]


def secrets_of_pod(namespace: str, pod: str) -> tuple[Secret, ...]:
    """Return the secrets of a pod: two that all pods share, and its own. Its service account has the pod's name."""
    return (
        Secret(f"{namespace}/set", FIELDS, (f"{namespace}/*",)),
        Secret(f"{namespace}/common", ("value",), (f"{namespace}/*",)),
        Secret(f"{namespace}/own-{pod}", ("value",), (f"{namespace}/{pod}",)),
    )


def assign(namespace: str, pods: Sequence[str]) -> tuple[Assignment, ...]:
    """Divide the secrets of `pods`, which must not be empty, among three writers."""
    multi_field, common, _ = secrets_of_pod(namespace, pods[0])
    # The third secret of each pod is its own.
    own = tuple(secrets_of_pod(namespace, pod)[2] for pod in pods)
    return tuple(map(Assignment, WRITE_PERIODS_SECONDS, ((multi_field,), (common,), own), strict=True))
