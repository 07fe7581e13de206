"""Finds the controllers that read the Secrets of a pod template through the API. The webhook changes only pods.

KEDA resolves the variables of one container of what it scales. Flagger copies each Secret for its primary pods, and
Wave hashes them.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftsafe.cli.doctor.finding import Finding, Level
from raftsafe.cli.doctor.moves import references
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object, dig, dig_list
from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload
from raftsafe.cli.doctor.moves.references import Reference
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector.replacement import secret_names
from raftsafe.control.injector.restarters import WAVE
from raftsafe.kube.secret_references import in_pod

_MAKE_OPTIONAL: Final = "set `optional: true` on the references to it; until then, the Secret must exist"


def still_reading(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report each such controller that needs a replaced Secret."""
    moved = {each.source.key: each for each in workloads if each.replaced and not each.unserved}
    for each in moved.values():
        yield from _wave(scene, each)
        yield from _flagger(scene, each)
    for reader in scene.objects.values():
        if reader.kind == "ScaledJob" and (workload := moved.get(reader.key)):
            yield from _keda(scene, reader, workload, dig(reader.body, "spec", "envSourceContainerName"))
        elif reader.kind == "ScaledObject" and (workload := moved.get(_target(reader, "scaleTargetRef"))):
            container = dig(reader.body, "spec", "scaleTargetRef", "envSourceContainerName")
            yield from _keda(scene, reader, workload, container)


def _wave(scene: Scene, workload: Workload) -> Iterator[Finding]:
    source = workload.source
    for secret in _required(workload) if source.annotations.get(WAVE) == "true" else ():
        name = secret.partition("/")[2]
        what = f"{source.at()}: Wave can keep the pods Pending without the Kubernetes Secret {name}"
        yield about(source, "references", _level(scene, secret), what, _MAKE_OPTIONAL, cause=f"Wave needs {name}")


def _flagger(scene: Scene, workload: Workload) -> Iterator[Finding]:
    """Only the references of the primary workload show whether Flagger's config tracking is on."""
    source = workload.source
    primary = scene.live_objects.get((source.kind, source.namespace, source.name + secret_names.FLAGGER_SUFFIX))
    copied = {each.secret for each in in_pod(primary.template["spec"], ())} if primary else set()
    for secret in _required(workload):
        name = secret.partition("/")[2]
        if name + secret_names.FLAGGER_SUFFIX in copied:
            what = f"{source.at()}: Flagger promotes no release without the Kubernetes Secret {name}"
            yield about(
                source, "references", _level(scene, secret), what, _MAKE_OPTIONAL, cause=f"Flagger needs {name}"
            )


def _required(workload: Workload) -> list[str]:
    """Return the replaced Secrets to which the pod template has a reference that is not optional."""
    return sorted(workload.replaced & {each.secret for each in references.find(workload.source) if not each.optional})


def _level(scene: Scene, needed_secret: str) -> Level:
    return "FAIL" if scene.has_kubernetes_secret(needed_secret) is False else "warn"


def _target(reader: Object, field: str) -> tuple[str, str, str]:
    kind, name = (dig(reader.body, "spec", field, part) for part in ("kind", "name"))
    return str(kind or "Deployment"), reader.namespace, str(name)


def _keda(scene: Scene, reader: Object, workload: Workload, container_name: object) -> Iterator[Finding]:
    containers = workload.source.template["spec"]["containers"]
    number = next((number for number, each in enumerate(containers) if each["name"] == container_name), 0)
    prefix = (*(workload.source.template_path or ()), "spec", "containers", number)
    used = set(_trigger_variables(scene, reader))
    for reference in references.find(workload.source):
        if reference.path[: len(prefix)] != prefix or reference.secret not in workload.replaced:
            continue
        name = reference.secret.partition("/")[2]
        if variables := sorted(used & _variables(scene, containers[number], reference)):
            what = f"{reader.at()}: KEDA reads {variables[0]} from the Kubernetes Secret {name}, not from the store"
            remedy = f"give the trigger a Secret of its own in a TriggerAuthentication, or keep {name} out of {REPLACE}"
            yield about(reader, "references", "FAIL", what, remedy, cause=f"KEDA reads {variables[0]} from {name}")
        elif not reference.optional:
            level = _level(scene, reference.secret)
            what = f"{reader.at()}: KEDA stops scaling {workload.source.title} without the Kubernetes Secret {name}"
            remedy = "set `optional: true` on the container's references to it; until then, the Secret must exist"
            yield about(reader, "references", level, what, remedy, cause=f"KEDA needs {name}")


def _trigger_variables(scene: Scene, reader: Object) -> Iterator[str]:
    """Yield the names of the variables whose values the triggers use."""
    for trigger in dig_list(reader.body, "spec", "triggers"):
        if isinstance(settings := dig(trigger, "metadata"), dict):
            yield from (str(value) for key, value in settings.items() if key.endswith("FromEnv"))
        key = "TriggerAuthentication", reader.namespace, str(dig(trigger, "authenticationRef", "name"))
        if authentication := scene.objects.get(key):
            yield from (str(dig(each, "name")) for each in dig_list(authentication.body, "spec", "env"))


def _variables(scene: Scene, container: dict[str, Any], reference: Reference) -> set[str]:
    """Return the names of the variables that a reference sets."""
    group, position = reference.path[-4:-2] if "valueFrom" in reference.path else reference.path[-3:-1]
    entry = container[str(group)][position]
    if group == "env":
        return {entry["name"]}
    keys = (each.name for each in getattr(scene.secret(reference.secret), "fields", ()))
    return {entry.get("prefix", "") + key for key in keys}
