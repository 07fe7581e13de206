"""Finds the Secrets that a pod or a template refers to, and those that it asks to replace. Pure.

Flagger gives its primary pods the annotations of the original template, but points their references to its own copies
of the Secrets. Such a *copy* is replaced like its original.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import INJECT, PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.pods import Pod
from raftsafe.control.injector.replacement import environment, volumes
from raftsafe.model.kube.pods import listed_as_not_replaced, listed_for_replacement

FLAGGER_SUFFIX: Final = "-primary"
"""Ends the name of each object that Flagger copies."""
_FLAGGER_ID: Final = "flagger-id"
"""The annotation that Flagger adds to the template of its primary pods."""


def inject_setting(pod: Pod) -> str | None:
    """Return the annotation `inject`, or else the label."""
    metadata = pod.get("metadata") or {}
    value: str | None = {**(metadata.get("labels") or {}), **(metadata.get("annotations") or {})}.get(INJECT)
    return value


def listed(pod: Pod) -> set[str]:
    """Return the Secrets that the annotation `replace-secrets` lists, without their namespace."""
    items = listed_for_replacement(_annotations(pod).get(PREFIX + REPLACE_SECRETS, ""))
    return {item.rpartition("/")[2] for item in items}


def stamps(pod: Pod) -> dict[str, str]:
    """Return the stamp of each Secret that `replace-secrets` lists as not replaced, by its name without a namespace."""
    not_replaced = listed_as_not_replaced(_annotations(pod).get(PREFIX + REPLACE_SECRETS, ""))
    return {name.rpartition("/")[2]: stamp for name, stamp in not_replaced.items()}


def _annotations(pod: Pod) -> Mapping[str, str]:
    return (pod.get("metadata") or {}).get("annotations") or {}


def referenced(pod: Pod) -> Iterator[str]:
    """Yield the Secrets that the pod's variables and volumes refer to."""
    for container in pods.containers(pod):
        yield from environment.secret_names(container)
    for volume in pod["spec"].get("volumes") or ():
        yield from volumes.secret_names(volume)


def flagger_copies(pod: Pod, references: Iterable[str]) -> dict[str, str]:
    """Return, for each referenced Secret that is Flagger's copy of a listed one, the name of its original."""
    if _FLAGGER_ID not in _annotations(pod):
        return {}
    originals = listed(pod)
    referenced_names = set(references)
    # Flagger changes all references to a Secret, or none. A listed name stands for itself.
    copies = {name + FLAGGER_SUFFIX: name for name in originals.difference(referenced_names)}
    return {copy: name for copy, name in copies.items() if copy in referenced_names and copy not in originals}


def replaced(pod: Pod) -> set[str]:
    """Return the Secrets that the pod refers to, and gets from the store."""
    return listed(pod).intersection(referenced(pod)) if inject_setting(pod) == "true" else set()
