"""Decides the annotation `raftsafe.io/entrypoint` for the workloads that share a setting. Pure.

The launcher sets a container's variables, and then runs its command. A container without `command` runs its image's
entrypoint, which is not in the pod's spec. So the webhook must learn it from this annotation.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.startup import ENTRYPOINT
from raftsafe.cli.moves.request import Request, without_namespace
from raftsafe.control.injector import entrypoint, pods
from raftsafe.control.injector.entrypoint import ANY_CONTAINER, Entrypoint
from raftsafe.control.injector.replacement import environment
from raftsafe.model import shell


@dataclass(frozen=True)
class Decision:
    annotation: str
    """Empty if there is none to write."""
    problems: Sequence[str]
    unknown_images: set[str]


class _Annotation:
    """The annotation as it is before the move."""

    def __init__(self, text: str) -> None:
        self._text = text
        try:
            self.by_container = entrypoint.parse(text)
        except ValueError:
            self.by_container = {}
        self.is_handwritten = text != _format(self.by_container)
        """Any form but exactly ours shows that the user has written or edited it."""

    def entrypoint_of(self, container: str) -> Entrypoint | None:
        return self.by_container.get(container) or self.by_container.get(ANY_CONTAINER)

    def text_with(self, updates: Mapping[str, Entrypoint]) -> str:
        """Return the text with these containers' entrypoints. The user's wording stays, if appending is enough."""
        if not updates:
            return self._text
        can_append = bool(self.by_container) and updates.keys().isdisjoint(self.by_container)
        if self.is_handwritten and can_append:
            return f"{self._text}; {_format(updates)}"
        return _format({**self.by_container, **updates})


def decide(current_text: str, workloads: Sequence[Workload], request: Request) -> Decision:
    """Bring the annotation up to date with the workloads' images."""
    current = _Annotation(current_text)
    updates = {}
    problems = []
    unknown_images = set()
    for container, images in images_by_container(workloads, request).items():
        entrypoints = set()
        for image in images:
            found = _find_entrypoint(container, image, current, request)
            if found is None:
                unknown_images.add(image)
                continue
            entrypoints.add(found)
            if found != current.entrypoint_of(container):
                updates[container] = found
        if len(entrypoints) > 1:
            titles = ", ".join(workload.source.title for workload in workloads)
            problems.append(f"{titles} share their annotations, but not the entrypoint of container {container}")
    return Decision(current.text_with(updates), problems, unknown_images)


def differ(wanted: Workload, actual: Workload) -> bool:
    """Return whether a container has an entrypoint in the first form of a workload, and not that one in the second."""
    wanted_annotation = _Annotation(wanted.annotations.get(ENTRYPOINT, ""))
    actual_annotation = _Annotation(actual.annotations.get(ENTRYPOINT, ""))
    for container in pods.containers(wanted.source.template):
        needed = wanted_annotation.entrypoint_of(container["name"])
        if needed and needed != actual_annotation.entrypoint_of(container["name"]):
            return True
    return False


def as_plain_commands(annotation: str, workloads: Sequence[Workload]) -> str:
    """Return the annotation without JSON, such as `web=/run.sh serve`."""
    containers = [each for workload in workloads for each in pods.containers(workload.source.template)]
    with_args = {container["name"] for container in containers if container.get("args")}
    entries = []
    for container, found in _Annotation(annotation).by_container.items():
        words = found.command
        if container not in with_args:  # a container's `args` replace the image's Cmd
            words += found.default_args
        prefix = "" if container == ANY_CONTAINER else f"{container}="
        entries.append(prefix + shell.quoted(*words))
    return "; ".join(entries)


def images_by_container(workloads: Sequence[Workload], request: Request) -> dict[str, set[str]]:
    """Return the images of the containers that need an entrypoint. Workloads can share a container's name."""
    images: dict[str, set[str]] = {}
    for workload in workloads:
        replaced_after_move = request.names_for(workload) | workload.replaced
        full_names = {without_namespace(name): name for name in replaced_after_move}
        for container in pods.containers(workload.source.template):
            if container.get("command"):  # Kubernetes then ignores the image's Entrypoint and Cmd
                continue
            if environment.needs_launcher(container, full_names):
                image = container.get("image") or ""
                images.setdefault(container["name"], set()).add(image)
    return images


def _find_entrypoint(container: str, image: str, current: _Annotation, request: Request) -> Entrypoint | None:
    """What the user says comes first. What an earlier run wrote comes last, because the image may have changed."""
    if image in request.stated:
        return request.stated[image]
    annotated = current.entrypoint_of(container)
    if annotated and current.is_handwritten:
        return annotated
    return request.read_entrypoint(image) or annotated


def _format(by_container: Mapping[str, Entrypoint]) -> str:
    """Return our form of the annotation, such as `web=["/run.sh"] null; worker=null ["work"]`."""
    entries = []
    for container in sorted(by_container):
        command = json.dumps(by_container[container].command or None)
        default_args = json.dumps(by_container[container].default_args or None)
        prefix = "" if container == ANY_CONTAINER else f"{container}="
        entries.append(f"{prefix}{command} {default_args}")
    return "; ".join(entries)
