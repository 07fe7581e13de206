"""Finds the workloads that rely on Reloader or Wave for a restart after a change of a replaced Secret. Pure.

Those tools see no change in the store. Their annotations are on the workload, which the review of a pod does not see,
so the pod template itself must say how it is notified.
"""

import fnmatch
from collections.abc import Collection, Mapping
from typing import Any, Final

from raftsafe.control.injector import implied, pods, restart
from raftsafe.control.injector.pods import Pod
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.kube.pods import list_items
from raftsafe.model.kube.workloads import RESTARTED_AT

WAVE: Final = "wave.pusher.com/update-on-config-change"
_RELOADER_ALL: Final = (
    "reloader.stakater.com/auto",
    "secret.reloader.stakater.com/auto",
    "reloader.stakater.com/search",
)
_RELOADER_NAMED: Final = "secret.reloader.stakater.com/reload"
_RELOADER_EXCLUDED: Final = "secrets.exclude.reloader.stakater.com/reload"
_MAX_WILDCARDS: Final = 32
_MAX_NAME_CHARS: Final = 253
_RESTART_ANNOTATIONS: Final = (
    RESTARTED_AT,
    "kubectl.kubernetes.io/restartedAt",
    "reloader.stakater.com/last-reloaded-from",
    "wave.pusher.com/config-hash",
)
_RESTART_VARIABLE_PREFIX: Final = "STAKATER_"


def mistake(kind: str, workload_annotations: Mapping[str, str], pod: Pod) -> str:
    """Return why the workload would miss the restarts that it gets with Kubernetes Secrets, or ""."""
    pod_annotations = implied.with_restart(pod)["metadata"].get("annotations") or {}
    if kind not in restart.WORKLOADS or pod_annotations.get(restart.NOTIFY, "").strip():
        return ""
    replaced = secret_names.replaced(pod)
    if workload_annotations.get(WAVE) == "true":
        tool = "Wave"
        watched = replaced
    else:
        tool = "Reloader"
        watched = _watched_by_reloader({**pod_annotations, **workload_annotations}, replaced)
    if not watched:
        return ""
    return (
        f"{tool} does not see changes of {', '.join(sorted(watched))} in the store; add `{restart.NOTIFY}: restart` to "
        f"the pod template, or `{restart.NOTIFY}: none` if it needs no restart"
    )


def _watched_by_reloader(annotations: Mapping[str, str], secrets: Collection[str]) -> set[str]:
    candidates = set(secrets).difference(list_items(annotations.get(_RELOADER_EXCLUDED, "")))
    if any(annotations.get(key, "").lower() == "true" for key in _RELOADER_ALL):
        return candidates
    # The names are regular expressions, which could block the webhook. Only their wildcards are interpreted.
    patterns = list_items(annotations.get(_RELOADER_NAMED, "").replace(".*", "*").replace(".+", "?*"))
    wildcards = [pattern[:_MAX_NAME_CHARS] for pattern in patterns if "*" in pattern][:_MAX_WILDCARDS]
    return candidates.intersection(patterns).union(*(fnmatch.filter(candidates, pattern) for pattern in wildcards))


def is_release(old_template: Mapping[str, Any], template: Mapping[str, Any]) -> bool:
    """Return whether a pod template changes by more than the mark of a restart."""
    return _without_restart_marks(old_template) != _without_restart_marks(template)


def _without_restart_marks(template: Mapping[str, Any]) -> MutableDocument:
    plain = pods.deep_copy(template)
    annotations = (plain.get("metadata") or {}).get("annotations") or {}
    for key in _RESTART_ANNOTATIONS:
        annotations.pop(key, None)
    for container in (*(plain["spec"].get("initContainers") or ()), *plain["spec"]["containers"]):
        variables = container.get("env") or ()
        container["env"] = [each for each in variables if not each["name"].startswith(_RESTART_VARIABLE_PREFIX)]
    return plain
