"""Decides whether `verify` implies `notify: restart`. Pure.

Without a restart, a pod that reads a value only at startup would check the old value. The webhook writes the implied
annotation on the pod, where everybody else reads it. Only a reader of templates has to call `with_restart`.

A pod without `verify` is never restarted unasked, as with a Kubernetes Secret.
"""

from typing import Final

from raftsafe.control.injector import pods, restart, vault
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.control.injector.replacement import environment, secret_names, volumes
from raftsafe.model.kube.short_verify import ANNOTATION
from raftsafe.sidecar.settings.notify_rule import CONTAINER, RESTART

_MODE: Final = PREFIX + "mode"
_ENV: Final = PREFIX + "env"


def with_restart(pod: Pod) -> Pod:
    """Return the pod with `notify: restart` if its `verify` implies that, and otherwise as it is."""
    if not _implies_restart(pod):
        return pod
    annotations = {**pod["metadata"]["annotations"], restart.NOTIFY: RESTART}
    return {**pod, "metadata": {**pod["metadata"], "annotations": annotations}}


def _implies_restart(pod: Pod) -> bool:
    annotations = pod["metadata"].get("annotations") or {}
    form, *_ = annotations.get(ANNOTATION, "").split() or ["none"]
    if form == "none" or annotations.get(restart.NOTIFY, "").strip():
        return False
    default_mode = "init" if vault.may_fetch_once(annotations) else "native"
    if annotations.get(_MODE, default_mode).strip() == "init" or restart.is_job(pod["metadata"]):
        return False
    if pods.sidecar(pod) is not None:
        return False  # an existing sidecar has its own settings
    # An init container runs only in a new pod.
    return form == CONTAINER or bool(annotations.get(_ENV, "").strip()) or _pins_replaced_secret(pod)


def _pins_replaced_secret(pod: Pod) -> bool:
    """Return whether a container gets a replaced Secret as variables or through a subPath, which are never updated."""
    replaced = secret_names.listed(pod).union(secret_names.flagger_copies(pod, secret_names.referenced(pod)))
    by_name = pods.volumes_by_name(pod)
    replaced_volumes = {name for name, each in by_name.items() if replaced.intersection(volumes.secret_names(each))}

    def is_pinned(container: Container) -> bool:
        mounts = (mount for mount in container.get("volumeMounts") or () if mount["name"] in replaced_volumes)
        return bool(replaced & environment.secret_names(container)) or any(map(volumes.is_pinned, mounts))

    return any(map(is_pinned, pods.containers(pod)))
