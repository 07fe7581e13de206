"""Pods that can never start, or whose annotations contradict each other, are denied with the cause. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from sidecar.settings.environment import SettingsError, load
from sidecar.settings.render_rules import MAX_VARIABLE
from statefulset.injector import pods, restart, variables, vault
from statefulset.injector.annotations import PREFIX, VARIABLES, Options, PodDenied
from statefulset.injector.pods import VOLUME, Container, Pod


def check(pod: Pod, options: Options, environment: Mapping[str, str]) -> None:
    """`environment`: the sidecar's variables. Raises PodDenied."""
    spec = pod["spec"]
    if (spec.get("os") or {}).get("name", "linux") != "linux":
        raise PodDenied(f"{PREFIX}inject: only Linux pods can be injected")
    if options.mode == "classic" and spec.get("restartPolicy", "Always") != "Always":
        raise PodDenied(f"annotation {PREFIX}mode: a classic sidecar keeps a Job from ending; use native or init")
    if options.mode == "init" and restart.is_asked(pod["metadata"].get("annotations")):
        raise PodDenied(f"annotation {PREFIX}notify: in mode init no sidecar stays to see a change; use native")
    names = {container["name"] for container in pods.containers(pod)}
    if missing := [name for name in options.containers if name not in names]:
        raise PodDenied(f"annotation {PREFIX}containers: this pod has no container {', '.join(missing)}")
    if (own := pods.volume(pod, VOLUME)) and (own.get("emptyDir") or {}).get("medium") != "Memory":
        raise PodDenied(f"the pod has a volume {VOLUME} of its own that is not in memory; give it another name")
    for container in pods.targets(pod, options.containers):
        if cause := obstacle(pod, container, options.path):
            raise PodDenied(f"annotation {PREFIX}path: container {container['name']} has {cause}")
    _check_settings(options, environment)
    variables.check(pod, options)
    if pods.sidecar(pod) is None:  # one that is there has settings of its own
        _check_sizes(environment)
        _check_group(pod, options)


def obstacle(pod: Pod, container: Container, path: str) -> str:
    """What keeps the files from being mounted there, "" if nothing does."""
    for mount in container.get("volumeMounts") or ():
        taken = mount["mountPath"].rstrip("/")
        if mount["name"] == VOLUME:
            continue
        if pods.within(taken, path):
            first = mount["name"].startswith("vault-secrets")
            advice = f", by Vault's injector: give the pod the annotation {vault.STATUS}: injected" if first else ""
            return f"something else mounted at {taken}{advice}"
        if pods.READ_ONLY & pods.volume(pod, mount["name"]).keys() and pods.within(path, taken):
            return f"a read-only volume at {taken}, where no folder can be made; choose a path outside of it"
    return ""


def plain_obstacle(pod: Pod, container: Container, path: str) -> str:
    """The same for the second place. The pod can run without that, so a mount that may be in the way counts too."""
    mounts = [{**each, "mountPath": pods.resolved(each["mountPath"])} for each in container.get("volumeMounts") or ()]
    for mount in mounts:
        if mount["name"] != VOLUME and mount.get("readOnly") and pods.within(path, mount["mountPath"]):
            return f"a read-only mount at {mount['mountPath']}"
    return obstacle(pod, {"volumeMounts": mounts}, path)


def _check_settings(options: Options, environment: Mapping[str, str]) -> None:
    """By the sidecar's own reading of its variables, so that what is admitted here starts there."""
    try:
        load({**environment, "SAFE_POD": "pod"}, "init" if options.mode == "init" else "run")
    except SettingsError as error:
        text = str(error)
        named = [name for name, variable in VARIABLES.items() if text.startswith(variable)]
        raise PodDenied(f"annotation {PREFIX}{named[0]}: {text}" if named else text) from None


def _check_sizes(environment: Mapping[str, str]) -> None:
    for name, variable in VARIABLES.items():
        if len(f"{variable}={environment.get(variable, '')}\0".encode(errors="replace")) > MAX_VARIABLE:
            raise PodDenied(
                f"annotation {PREFIX}{name} becomes a variable of the sidecar, and Linux starts no program with one "
                f"of more than {MAX_VARIABLE} bytes; shorten it, or mount templates from a ConfigMap"
            )


def _check_group(pod: Pod, options: Options) -> None:
    """A process without capabilities can give a file only to one of its own groups (chown(2))."""
    if not (text := options.environment.get("SAFE_FILE_GROUP")):
        return
    context, user = pods.security(pod), pods.sidecar_user(pod, options)
    # Without runAsGroup the container runtime chooses, by the image.
    first = [context["runAsGroup"]] if "runAsGroup" in context else [0, user, pods.USER]
    if int(text) not in (*first, context.get("fsGroup"), *(context.get("supplementalGroups") or ())):
        raise PodDenied(
            f"annotation {PREFIX}file-group: the sidecar is not a member of group {int(text)}; make it the fsGroup or "
            "one of the supplementalGroups of the pod"
        )
