"""Makes sure that the init container in `verify: container NAME` can test a new value. Pure.

The injected containers precede it, and it gets its files and variables as any other container of the pod does.
"""

from typing import Any, Final

from raftsafe.control.injector import checks, pods, restart, variables
from raftsafe.control.injector.annotations import DEFAULT_PATH, PREFIX, REPLACE_SECRETS, Options, PodDenied
from raftsafe.control.injector.pods import FILES_DIRECTORY, VOLUME, Container, Pod
from raftsafe.model.kube.pods import replacement_of
from raftsafe.model.kube.short_verify import ANNOTATION
from raftsafe.sidecar.settings import notify_rule, replacement

TRIAL_MOUNT: Final = {"name": VOLUME, "mountPath": DEFAULT_PATH, "subPath": FILES_DIRECTORY, "readOnly": True}
"""Shows `.trial` at its usual path. A check that skips its test without that file would otherwise pass every value."""


def name_in(options: Options) -> str:
    """Return the container that a valid `verify` names, or ""."""
    rule = notify_rule.parse_verify(options.environment.get("SAFE_VERIFY", ""))
    return rule.name if isinstance(rule, notify_rule.ContainerRule) else ""


def check(pod: Pod, options: Options) -> None:
    """Raise PodDenied if the container would not test a new value. Call it with the references rewritten."""
    if (name := name_in(options)) and (obstacle := _obstacle(pod, options, name)):
        raise PodDenied(f"annotation {ANNOTATION}: {obstacle}")


def sees_trial_file(container: Container, options: Options) -> bool:
    """Return whether the container has its files at the default path, or gets them there, without TRIAL_MOUNT."""
    own = [mount["mountPath"].rstrip("/") for mount in _own_mounts(container)]
    return DEFAULT_PATH in (own or [options.path])


def _own_mounts(container: Container) -> list[dict[str, Any]]:
    return [mount for mount in container.get("volumeMounts") or () if mount["name"] == VOLUME]


def _obstacle(pod: Pod, options: Options, name: str) -> str:
    """Return what is wrong and its remedy, or ""."""
    container = next((each for each in pod["spec"].get("initContainers") or () if each["name"] == name), None)
    if container is None or pods.is_injected(container):
        return f"this pod has no init container {name}; add one to `initContainers` that fails if the value is wrong"
    if container.get("restartPolicy") == "Always":
        return f"container {name} is a native sidecar, and never ends with a result; remove its `restartPolicy`"
    if options.mode != "native":
        return f"an init container can test a value only in mode native; remove {PREFIX}mode, or set it to native"
    if not options.restarts:
        return f"container {name} runs only in a new pod; remove {restart.NOTIFY}, or set it to restart"
    if container not in pods.targets(pod, ()):
        return f"container {name} starts before the secrets are in place; move it after the injected containers"
    if not options.has_files(name):
        return f"container {name} gets no secrets; add it to {PREFIX}containers"
    return _missing_input(pod, options, container) or _trial_obstacle(pod, options, container)


def _missing_input(pod: Pod, options: Options, container: Container) -> str:
    """Say so if the application gets variables or replaced Secrets, and the container gets neither."""
    name = container["name"]
    rules = variables.ContainerRules(pod, options)
    if rules.of(container):
        return ""
    mounts = {mount["name"] for mount in container.get("volumeMounts") or ()}
    replaced = replacement_of(options.environment)
    if replaced and pods.REPLACED_VOLUME in mounts:
        return ""
    if any(map(rules.of, pods.applications(pod))):
        return f"container {name} gets none of the application's variables; add `{name}=...` to {PREFIX}env"
    if replaced and replaced.referenced() and not _lists_plain_secret(options, replaced):
        return (
            f"container {name} refers to no Secret in {PREFIX}{REPLACE_SECRETS}; give it the same `env`, `envFrom` or "
            "`volumeMounts` as the application"
        )
    return ""


def _lists_plain_secret(options: Options, replaced: replacement.Replacement) -> bool:
    """Return whether the pod names a secret whose files all its containers get."""
    return bool(set(options.secrets).difference(replaced.private))


def _trial_obstacle(pod: Pod, options: Options, container: Container) -> str:
    own = _own_mounts(container)
    cause = checks.mount_obstacle(pod, container, DEFAULT_PATH)
    if any(mount["mountPath"].rstrip("/") == DEFAULT_PATH and mount.get("subPath") != FILES_DIRECTORY for mount in own):
        cause = f"a mount there without `subPath: {FILES_DIRECTORY}`"
    path = pods.resolve_path(options.path)
    if path != DEFAULT_PATH and pods.overlap(path, DEFAULT_PATH):
        cause = f"its files at {options.path}; change {PREFIX}path"
    return cause and f"container {container['name']} must see the file {DEFAULT_PATH}/.trial, but has {cause}"
