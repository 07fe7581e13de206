"""Finds the annotations with which a pod would start, and then lack what they ask for. Pure.

Each mistake denies the pod, so the pod's spec must prove it. What depends on an image, a Kubernetes node or the cluster
is a warning (checks.py).
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector import entrypoint, needs, pod_files, pods, restored, signals, variables
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, VARIABLES, Options
from raftsafe.control.injector.pods import Pod
from raftsafe.model.kube.pods import list_items, replacement_of

_SWITCHES: Final = frozenset({"true", "yes", "on", "enabled", "all", "auto"})
"""Valid names of Secrets, which are more likely meant to turn replacement on."""


def find(pod: Pod, options: Options, namespace: str) -> Iterator[str]:
    """Yield each mistake with its remedy. Validate the options, and rewrite the references, first."""
    yield from _in_replaced_names(options)
    yield from _in_empty_list(pod, options)
    if not needs.needs_sidecar(pod, options):
        return  # the annotations are meant for a chart's other pods
    yield from _in_entrypoint(pod)
    yield from variables.mistakes(pod, options, namespace)
    yield from _unused_in_mode(options)
    yield from _unreadable_files(pod, options)
    yield from _mounts_of_one_secret(pod)
    if options.mode != "init" and _kind(options, "notify") == "signal":
        yield from signals.mistakes(pod, options)
        yield from pod_files.plan_access(pod, options).mistakes
    # A copy of an injected pod keeps the sidecar of its release, whose settings may be spelled differently.
    if (sidecar := pods.sidecar(pod)) and not restored.is_from_webhook(sidecar):
        for name in pod_files.unapplied_annotations(pod, options):
            yield (
                f"annotation {PREFIX}{name} is not applied, because the pod declares a container {sidecar['name']} "
                "with different settings; remove that container, or the annotation"
            )


def _kind(options: Options, name: str) -> str:
    """Return the first word of an annotation, or "none"."""
    return options.environment.get(VARIABLES[name], "none").split()[0]


def _in_entrypoint(pod: Pod) -> Iterator[str]:
    key = f"{PREFIX}entrypoint"
    if text := (pod["metadata"].get("annotations") or {}).get(key):
        names = {container["name"] for container in pods.containers(pod)}
        yield from (f"annotation {key}: {mistake}" for mistake in entrypoint.mistakes(text.strip(), names))


def _in_replaced_names(options: Options) -> Iterator[str]:
    switches = sorted(_SWITCHES.intersection(options.replace_secrets))
    if switches and not ((replaced := replacement_of(options.environment)) and replaced.referenced()):
        yield f'annotation {PREFIX}{REPLACE_SECRETS}: "{switches[0]}" replaces nothing; list the names of the Secrets'


def _in_empty_list(pod: Pod, options: Options) -> Iterator[str]:
    """An empty list, as from a chart's missing value, must not stand for every secret."""
    key = f"{PREFIX}secrets"
    listed = (pod["metadata"].get("annotations") or {}).get(key)
    if listed is None or list_items(listed) or options.limits_secrets:
        return
    if pods.sidecar(pod) is None:  # a sidecar that the pod has already keeps its own list
        yield f"annotation {key} is empty; list the pod's secrets, or remove it to get all that its namespace grants it"


def _unused_in_mode(options: Options) -> Iterator[str]:
    """Yield each annotation that only the sidecar of another mode applies."""
    if options.mode == "native" and VARIABLES["deadline"] in options.environment:
        yield (
            f"annotation {PREFIX}deadline: it has no effect in mode native, where the pod waits without a "
            f"limit; remove it and set activeDeadlineSeconds on a Job, or set {PREFIX}mode: init"
        )
    for name in ("notify", "verify", "max-staleness"):
        if options.mode == "init" and _kind(options, name) not in ("none", "0"):
            yield (
                f"annotation {PREFIX}{name}: it has no effect in mode init, where no sidecar keeps running; remove it, "
                f"or set {PREFIX}mode: native"
            )


def _unreadable_files(pod: Pod, options: Options) -> Iterator[str]:
    """Yield each mode that lets only the sidecar read a file."""
    owner = pods.sidecar_user(pod, options)
    users = {pods.user(pod, container) for container in pods.targets(pod, options.containers)}
    if not users or users & {None, 0, owner}:
        return
    # The replaced volumes have modes of their own.
    modes = {} if options.has_replacement else {"file-mode": options.file_mode}
    modes |= {f"render: {rule.path}": rule.mode or options.file_mode for rule in options.rules}
    for subject, mode in modes.items():
        if not mode & 0o044:  # neither the group nor other users may read
            yield (
                f"annotation {PREFIX}{subject}: mode {mode:04o} lets only user {owner} read the files, and no "
                f"container runs as that user; set {PREFIX}user to the application's, or use mode 0440 with an fsGroup"
            )


def _mounts_of_one_secret(pod: Pod) -> Iterator[str]:
    for container in pods.targets(pod, ()):
        for mount in container.get("volumeMounts") or ():
            sub_path = pods.resolve_path(mount.get("subPath") or mount.get("subPathExpr") or "")
            if mount["name"] == pods.VOLUME and sub_path.startswith(f"/{pods.FILES_DIRECTORY}/"):
                yield (
                    f"container {container['name']} mounts `subPath: {sub_path[1:80]}`, which would not follow the "
                    f"secret's changes; mount `subPath: {pods.FILES_DIRECTORY}`, or a Secret volume with "
                    f"{PREFIX}{REPLACE_SECRETS}"
                )
