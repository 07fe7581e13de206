"""Finds the exec hooks of Velero's Schedules that would run without their container's variables. Pure.

Velero executes such a hook beside the launcher, and the webhook cannot prefix it, because it is no part of the pod. A
dump without its password can succeed, and be empty.

https://velero.io/docs/main/backup-hooks/
"""

import fnmatch
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object, dig, dig_list
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.doctor.moves.startup import pod_labels
from raftsafe.control.injector import backup_hooks
from raftsafe.model.kube.labels import selects

KIND: Final = "Schedule"
_ANNOTATIONS: Final = {
    "pre": ("pre.hook.backup.velero.io/command", "hook.backup.velero.io/command"),
    "post": ("post.hook.backup.velero.io/command",),
}
"""For each phase, the annotations with which Velero runs the pod's own hook instead of those of a Schedule."""
_POD_RESOURCE: Final = ("pods", "pod", "po")
_MAX_REPLICAS: Final = 100


def hooks_without_variables(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report each Schedule with such a hook, once for each workload and phase."""
    if why := scene.why_unread(KIND, ""):
        yield Finding("entrypoints", "skipped", f"the hooks of Velero's Schedules are not checked: {why}")
    for schedule in (each for each in scene.objects.values() if each.kind == KIND):
        backup = dig(schedule.body, "spec", "template")
        for workload in (each for each in workloads if each.options and _backs_up(backup, each)):
            hooks = [each for each in dig_list(backup, "hooks", "resources") if _applies(each, workload)]
            for phase in _ANNOTATIONS:
                if container := _container_without_variables(hooks, phase, workload):
                    yield _finding(schedule, phase, workload, container)


def _finding(schedule: Object, phase: str, workload: Workload, container: str) -> Finding:
    what = (
        f"{workload.source.at()}: the {phase} hook of {schedule.at()} runs in container {container} without its "
        "variables from the store"
    )
    remedy = f"move the hook to the pod annotation {_ANNOTATIONS[phase][0]}, where it gets them"
    return about(workload.source, "entrypoints", "FAIL", what, remedy, cause=f"the {phase} hook of {schedule.title}")


def _container_without_variables(hooks: Sequence[Any], phase: str, workload: Workload) -> str:
    """Return the first container in which a command of this phase lacks the variables, or ""."""
    assert workload.options is not None
    if any(map(workload.annotations.get, _ANNOTATIONS[phase])):
        return ""
    template = {"metadata": {}, **workload.source.template}
    for action in (dig(step, "exec") for hook in hooks for step in dig_list(hook, phase)):
        container = str(dig(action, "container") or template["spec"]["containers"][0]["name"])
        command = dig_list(action, "command")
        if command and backup_hooks.lacks_variables(template, workload.options, container, command):
            return container
    return ""


def _backs_up(backup: Any, workload: Workload) -> bool:
    selectors = dig_list(backup, "orLabelSelectors") or [dig(backup, "labelSelector")]
    return _includes_pods(backup, workload) and any(_selects(each, workload) for each in selectors)


def _applies(hook: Any, workload: Workload) -> bool:
    return _includes_pods(hook, workload) and _selects(dig(hook, "labelSelector"), workload)


def _includes_pods(filters: Any, workload: Workload) -> bool:
    has_namespace = _includes(filters, "Namespaces", [workload.source.namespace])
    return has_namespace and _includes(filters, "Resources", _POD_RESOURCE)


def _includes(filters: Any, subject: str, names: Sequence[str]) -> bool:
    """Velero's lists have wildcards, and an empty list of what to include stands for everything."""

    def is_in(patterns: Sequence[object]) -> bool:
        return any(fnmatch.filter(names, str(pattern).lower()) for pattern in patterns)

    return is_in(dig_list(filters, f"included{subject}") or ["*"]) and not is_in(
        dig_list(filters, f"excluded{subject}")
    )


def _selects(selector: Any, workload: Workload) -> bool:
    """A hook for a database may select any one of its replicas."""
    try:
        return any(selects(selector or {}, labels) for labels in _labels_of_pods(workload))
    except KeyError, TypeError, AttributeError:  # the API server rejects such a manifest
        return False


def _labels_of_pods(workload: Workload) -> Iterator[Mapping[str, str]]:
    replicas = dig(workload.source.body, "spec", "replicas") if workload.source.kind == "StatefulSet" else 1
    return (pod_labels(workload, ordinal) for ordinal in range(min(replicas or 1, _MAX_REPLICAS)))
