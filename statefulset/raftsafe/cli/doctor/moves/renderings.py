"""Finds what an upgrade changes in a replaced Secret, because such a change does not reach the pods. Pure.

The new rendering is compared with the Kubernetes Secret, which holds the previous one. The store's value may rightly
have moved on, so it only shows whether a change has been made there too. No finding holds a value.

With Helm's JSON, values that the chart generates at random are ignored. A hash of a changed setting can look random
too, and is then missed. Without the right to reveal, only sizes are compared, so the check can keep failing after a
`safe patch` of the same size.
"""

import base64
import contextlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.cli.doctor.moves import supply
from raftsafe.cli.doctor.moves.objects import Object, Rendering, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Change, Scene
from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.model import shell

_PEM_BODY: Final = re.compile(rb"(?<=-----\n)(?:[A-Za-z0-9+/=]+\n)+(?=-----END )")
_MIN_RANDOM: Final = 6
"""A shorter difference is taken for a setting."""
_DIFFERENCE: Final = re.compile(rb"x+(?:\.{1,3}x+)*")
"""Positions at which two texts differ. Random texts agree at a few positions by chance."""
_MAX_RANDOM: Final = 8192
"""Bounds the search in the chart's inputs."""
_SENSITIVE_NAME: Final = re.compile("pass|secret|token|key|credential|url|dsn|checksum|hash", re.IGNORECASE)
_MIN_HIDDEN_CHARS: Final = 6


def read_keys(name: str, workloads: Sequence[Workload]) -> set[str] | None:
    """Return the keys that pods take from a secret, or None for all."""
    needs = [need for each in workloads if name in each.replaced and (need := supply.needs(each).get(name))]
    if any(need.takes_all_keys for need in needs):
        return None
    return {key for need in needs for key in need.keys | need.optional_keys}


def compare(rendering: Rendering, previous: Mapping[str, bytes]) -> dict[str, Change]:
    """Return how each key differs from the previous rendering. Equal keys are left out."""
    changes: dict[str, Change] = dict.fromkeys(previous.keys() - rendering.values.keys(), "removed")
    for key, value in rendering.values.items():
        if key not in previous:
            changes[key] = "changed"
        elif value != previous[key]:
            is_random = rendering.inputs is not None and _is_generated(value, previous[key], rendering.inputs)
            changes[key] = "generated" if is_random else "changed"
    return changes


def _is_generated(new: bytes, old: bytes, inputs: bytes) -> bool:
    """Return whether only random parts differ: they keep their length, and are in neither the values nor the chart."""
    if base64.b64encode(new) in inputs:
        return False
    bodies = set(_PEM_BODY.findall(new)) - set(_PEM_BODY.findall(old))  # their length varies
    if any(body.split()[len(body.split()) // 2] in inputs for body in bodies):
        return False
    with contextlib.suppress(ValueError):  # charts often encode twice
        if _has_input(base64.b64decode(new, validate=True), base64.b64decode(old, validate=True), inputs):
            return False
    new = _PEM_BODY.sub(b"", new)
    old = _PEM_BODY.sub(b"", old)
    parts = _differences(new, old)
    is_shaped = len(new) == len(old) and all(len(part) >= _MIN_RANDOM for part in parts)
    return is_shaped and sum(map(len, parts)) <= _MAX_RANDOM and not _has_input(new, old, inputs)


def _differences(new: bytes, old: bytes) -> list[bytes]:
    marks = b"".join(b"." if ours == theirs else b"x" for ours, theirs in zip(new, old, strict=False))
    return [new[found.start() : found.end()] for found in _DIFFERENCE.finditer(marks)]


def _has_input(new: bytes, old: bytes, inputs: bytes) -> bool:
    """Return whether a stretch of what differs is found in the inputs."""
    text = b"\n".join(_differences(new, old))[:_MAX_RANDOM]
    return any(text[start : start + _MIN_RANDOM] in inputs for start in range(len(text) - _MIN_RANDOM + 1))


def without_values(scene: Scene, source: Object, message: str) -> str:
    """Hide what a pod template holds under a sensitive name: its own, or that of a key in a Secret of the input."""
    variables = (each for container in pods.containers(source.template) for each in container.get("env") or ())
    named = [(each["name"], each.get("value", "")) for each in variables]
    named += (dig(source.template, "metadata", "annotations") or {}).items()
    for rendering in filter(None, (each.rendering for each in scene.manifests)):
        named += ((key, value.decode(errors="replace").strip()) for key, value in rendering.values.items())
    template = json.dumps(source.template, default=str)
    values = {value for name, value in named if _SENSITIVE_NAME.search(name) and not name.startswith(PREFIX)}
    for value in sorted(values, key=len, reverse=True):
        # Hiding a word that the pod does not contain would show that it is a value.
        if len(value) >= _MIN_HIDDEN_CHARS and json.dumps(value)[1:-1] in template:
            message = message.replace(value, "(hidden)")
    return message


def changed(scene: Scene) -> Iterator[Finding]:
    """Report each replaced Secret whose keys the manifests change, unless the store has that change."""
    for name, changes in sorted(scene.changes.items()):
        source = scene.secret_object("Secret", name)
        if isinstance(changes, Unknown):
            yield Finding("writers", "skipped", f"unknown whether the input changes the Secret {name}: {changes.why}")
        elif source:
            yield from _findings(source, changes, has_previous=name in scene.live_secrets)


def _findings(source: Object, changes: Mapping[str, Change], *, has_previous: bool) -> Iterator[Finding]:
    def keys(change: Change) -> list[str]:
        return sorted(key for key in changes if changes[key] == change)

    name = f"{source.namespace}/{source.name}"
    if removed := keys("removed"):
        what = f"{source.at()} drops {few(removed)}, which the pods still get from the store"
        command = shell.quoted("safe", "patch", name, *(word for key in removed for word in ("--remove", key)))
        yield Finding("writers", "FAIL", what, f"`{command}`, or leave the pods on the Secret")
    if lost := keys("changed"):
        remedy = f"write the new value with `{shell.quoted('safe', 'patch', name, '--field', lost[0])}`"
        if not has_previous:
            what = f"{source.at()} differs from the store in {few(lost)}, and the pods get the store's values"
            yield Finding("writers", "warn", what, f"unless those are right, {remedy}")
        else:
            remedy += ", undo the change, or leave the pods on the Secret"
            if source.rendering and source.rendering.inputs is None:
                remedy += "; if the chart generates it each time, check `helm upgrade --dry-run=server -o json`"
            yield Finding("writers", "FAIL", f"{source.at()} changes {few(lost)}, and no pod would get that", remedy)
    if unconfirmed := keys("unconfirmed"):
        what = f"{source.at()} changes {few(unconfirmed)}; the store has a value of that size, which you may not read"
        yield Finding("writers", "warn", what, "make sure that it is the new one, because the pods get no other")
