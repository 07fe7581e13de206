"""Reads, adds up and formats the requests and limits of a pod's containers. Pure.

`resource` is "cpu", "memory" or "ephemeral-storage", `kind` is "requests" or "limits", and an *amount* is an integer in
millicores or bytes.
"""

import functools
import math
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import parse_quantity
from raftsafe.control.injector.pods import Pod

SCALE: Final = {"cpu": 1000, "memory": 1}
"""The resources that decide the QoS class, and the factor that converts a quantity of each to millicores or bytes."""
KINDS: Final = ("requests", "limits")


def container_requests(pod: Pod) -> dict[str, str]:
    """Return the total requests of the pod's own containers, for each resource that one of them requests."""
    return {
        resource: format_amount(resource, load(pod, "requests", resource).peak())
        for resource in SCALE
        if any(declared_amount(container, "requests", resource) is not None for container in pods.containers(pod))
    }


def pod_level_requests(pod: Pod) -> dict[str, str]:
    """Return the pod-level requests, with those that the API server derives if the pod has a pod-level limit.

    A missing one is the containers' total, or the limit if no container has a request. From Kubernetes 1.37, the API
    server derives them only after the webhooks.
    """
    own = pod["spec"].get("resources") or {}
    derived = {**own["limits"], **container_requests(pod)} if own.get("limits") else {}
    return {**derived, **(own.get("requests") or {})}


class Load(NamedTuple):
    """The totals of a pod's own containers that run at the same time."""

    starting: int
    """The highest total while init containers run."""
    running: int

    def peak(self, sidecar_amount: int = 0, mode: str = "native") -> int:
        """Return the highest total with a sidecar that starts first. It runs beside all containers in mode native,
        beside the regular ones in mode classic, and alone in mode init.
        """
        starting = self.starting + (sidecar_amount if mode == "native" else 0)
        return max(sidecar_amount, starting, self.running + (0 if mode == "init" else sidecar_amount))


def load(pod: Pod, kind: str, resource: str) -> Load:
    """Add up the containers. Init containers run one at a time, but those with `restartPolicy: Always` keep running."""
    running = peak = 0
    for container in pod["spec"].get("initContainers") or ():
        amount = declared_amount(container, kind, resource) or 0
        peak = max(peak, running + amount)
        running += amount if container.get("restartPolicy") == "Always" else 0
    running += sum(declared_amount(container, kind, resource) or 0 for container in pod["spec"].get("containers") or ())
    return Load(peak, running)


def all_set(pod: Pod, kind: str, resource: str) -> bool:
    """Return whether every regular container sets this request or limit."""
    return all(
        declared_amount(container, kind, resource) is not None for container in pod["spec"].get("containers") or ()
    )


def declared_amount(owner: Mapping[str, Any], kind: str, resource: str) -> int | None:
    """Return a request or limit from the `resources` of a container or of a pod's spec, or None if it is unset."""
    return parse_amount(resource, ((owner.get("resources") or {}).get(kind) or {}).get(resource))


def parse_amount(resource: str, text: str | None) -> int | None:
    """Convert a quantity to millicores or bytes. Return None if it is missing, invalid or negative; the API server
    rejects a negative one after injection.
    """
    return None if text is None else _scaled(str(text), SCALE.get(resource, 1))


def upper_bound(resource: str, text: str, taken: int) -> int:
    """Convert a maximum to millicores or bytes. One with a fraction, such as 1.2Gi, is rounded down, unless the pod's
    own amount `taken`, which is rounded up, already reaches it.
    """
    rounded_up = parse_amount(resource, text) or 0
    if not rounded_up or taken >= rounded_up:
        return rounded_up
    return math.floor(parse_quantity(str(text)) * SCALE.get(resource, 1))


@functools.lru_cache(32)  # one review parses the same few quantities dozens of times
def _scaled(text: str, scale: int) -> int | None:
    try:
        return math.ceil(parse_quantity(text) * scale)
    except ValueError:
        return None


def format_amount(resource: str, amount: int, preferred: str | None = None) -> str:
    """Format an amount as a quantity, keeping the `preferred` spelling if that has the same value."""
    if preferred and parse_amount(resource, preferred) == amount:
        return preferred
    return f"{amount}m" if resource == "cpu" and amount else str(amount)


def for_reading(resource: str, amount: int) -> str:
    """Format an amount for a message, with whole mebibytes as such."""
    return format_amount(resource, amount, f"{amount >> 20}Mi" if resource != "cpu" and amount else None)
