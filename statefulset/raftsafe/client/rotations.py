"""Lists the secrets whose fields the store generates, and describes their rotation.

A rotation with *overlap* has two steps. In `next`, pods receive the new value beside the current one. In `previous`,
the new value is current, and the old one is kept for a time. A rotation without overlap may have the step `canary`, in
which a few pods test the value.
"""

import itertools
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from raftsafe.model.api import queries
from raftsafe.model.api.answers import HIDDEN, HOLDUPS, Rotation, Secret, Sidecar
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_PAGES: Final = 20
CANNOT_FOLLOW: Final = "reads {secret} only at startup, so each rotation waits until the pod is recreated"
CANNOT_FOLLOW_REMEDY: Final = (
    "read the files through the sidecar, or add `raftsafe.io/notify: restart` to a pod that has one"
)


def list_secrets(client: Client, namespace: str = "") -> list[Secret]:
    """List the generated secrets that are not deleted, from one node's local state. Raises ClientError."""
    query = queries.ListQuery(namespace=namespace, generated=True, consistency="local", limit=queries.MAX_PAGE)
    pages = itertools.islice(client.pages(query), MAX_PAGES)
    return [secret for page in pages for secret in page.data.secrets if not secret.deleted]


def cannot_follow(secrets: Iterable[Secret], sidecars: Iterable[Sidecar]) -> Iterator[tuple[Sidecar, str]]:
    """Yield (sidecar, secret) for each pod that holds up a rotation with overlap, because it reads only at startup.

    These are init-only pods, and pods that use environment variables and are not restarted. A pod that is restarted
    after each change reports `*` as its pinned secrets, which matches no name here.
    """
    overlapping = {secret.name for secret in secrets if secret.overlap}
    for sidecar in sidecars:
        init = sidecar.mode == "init"
        if sidecar.pinned and (init or sidecar.connected):
            names = overlapping & sidecar.placed.keys() & set(sidecar.placed if init else sidecar.pinned)
            yield from ((sidecar, name) for name in sorted(names))


def describe_step(rotation: Rotation, namespace: str = "") -> str:
    """Describe a rotation's current step and what it waits for. Return "" between rotations.

    With `namespace`, pods of other namespaces are not named.
    """
    parts = ["overdue"] if rotation.overdue else []
    if rotation.failure:
        parts.append(f"failed, and the old value is kept: {rotation.failure}")
    if rotation.until_ms is not None:
        parts.append(f"no longer waiting for pods; the replaced value is dropped at {output.when(rotation.until_ms)}")
    elif rotation.step == "canary":
        parts.append("testing the new value in a canary")
    elif rotation.step != "idle":
        parts.append(f"delivering the new value as {'next' if rotation.step == 'next' else 'current'}")
    causes = [_describe_holdup(holdup.pod, holdup.reason, namespace) for holdup in rotation.waiting]
    if more := rotation.waiting_count - len(causes):
        causes.append(f"{more} more")
    if causes:
        parts.append(f"waiting: {', '.join(causes)}")
    return "; ".join(parts)


def _describe_holdup(pod: str, reason: str, namespace: str) -> str:
    """Describe what holds up a rotation, hiding the pod's name if it is in another namespace."""
    if not pod:
        return reason
    pod_namespace = pod.partition("/")[0]
    is_visible = pod_namespace != HIDDEN and namespace in ("", pod_namespace)
    return f"{pod if is_visible else 'a pod in another namespace'} {HOLDUPS.get(reason, reason)}"


def describe_rotation(secret: Secret, now_ms: float) -> list[tuple[str, str]]:
    """Return the (label, text) rows for `safe get`, or none for a secret without generated fields."""
    if not (rotation := secret.rotation) or secret.deleted:
        return []
    schedule = [f"every {secret.rotate_every}" if secret.rotate_every else "on demand"]
    if secret.overlap:
        schedule.append(f"overlap {secret.overlap}")
    if secret.tries_rotations:
        schedule.append("through a canary")
    return [
        ("generated", ", ".join(f"{field}={pattern}" for field, pattern in secret.patterns.items())),
        ("rotation", ", ".join(schedule)),
        ("rotated", f"{output.when(rotation.rotated_ms)} ({output.ago((now_ms - rotation.rotated_ms) / 1000)})"),
        *([("next rotation", output.when(rotation.next_ms))] if rotation.next_ms is not None else []),
        ("step", "waiting for the applier" if secret.applying else describe_step(rotation) or "idle"),
    ]
