"""Adapts a copy of an injected pod, such as one that a cluster backup restores. Pure.

The copy keeps its sidecar, which may be of any release. Its settings name the namespace and the store of the original,
and Velero may fill its memory volumes with the original's files.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from raftsafe.control.injector import pod_files, pods
from raftsafe.control.injector.annotations import Options
from raftsafe.control.injector.patch import IDENTITY_PATH, REPLACED_PATH, InjectorSettings
from raftsafe.control.injector.pods import VOLUME, VOLUME_PATH, Container, Pod
from raftsafe.sidecar.settings import render_rules, replacement

_CLEANUP: Final = "raftsafe-cleanup"
_RESTORE_HELPERS: Final = ("restore-wait", "restic-wait")
"""The names of Velero's init container, which mounts the volumes that are restored and waits for their files."""
_SIDECAR_DIRECTORIES: Final = (
    pods.FILES_PATH,
    *(f"{REPLACED_PATH}/{name}" for name in (replacement.TARGET, replacement.VOLUMES, replacement.VARIABLES)),
)
_CLEANUP_SCRIPT: Final = f"""\
import glob, os, shutil, sys
done, *directories = sys.argv[1:]
if not os.path.exists(done):
    for directory in filter(os.path.exists, directories):
        for unlistable in glob.glob(directory + "/*/{replacement.HIDDEN}"):
            os.chmod(unlistable, 0o700)
        shutil.rmtree(directory)
    os.mkdir(done)
"""
"""Acts once per pod, because init containers run again when the pod's sandbox is recreated."""
_STORE_ADDRESS: Final = re.compile(r"\bsafe-delivery\.[a-z0-9-]+")


def without_restored_files(pod: Pod) -> Pod:
    """Return the pod with an init container that deletes the files that Velero restores, if there are any.

    The sidecar would take them for its own: the application would start with old or revoked values, and the pod would
    report the versions that the original started with.
    """
    inits = list(pod["spec"].get("initContainers") or ())
    sidecar = pods.sidecar(pod)
    if sidecar is None or sidecar not in inits or not is_from_webhook(sidecar):
        return pod
    is_filled = any(container["name"] in _RESTORE_HELPERS and pods.memory_mounts(container) for container in inits)
    if not is_filled or any(container["name"] == _CLEANUP for container in inits):
        return pod
    arguments = [f"{VOLUME_PATH}/..cleaned-$(POD_UID)", *_SIDECAR_DIRECTORIES]
    cleanup = {
        "name": _CLEANUP,
        **{key: sidecar[key] for key in ("image", "imagePullPolicy", "resources", "securityContext") if key in sidecar},
        "command": ["python3", "-P", "-c", _CLEANUP_SCRIPT, *arguments],
        "env": [{"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
        "volumeMounts": pods.memory_mounts(sidecar),
    }
    inits.insert(inits.index(sidecar), cleanup)
    return {**pod, "spec": {**pod["spec"], "initContainers": inits}}


def in_this_namespace(pod: Pod, options: Options, injector: InjectorSettings) -> Pod:
    """Return the pod with the secrets and the store that a new pod would get here. Validate the options first.

    A setting that differs in more than namespaces was written by the pod's author, and stays.
    """
    if pods.sidecar(pod) is None:
        return pod
    wanted = {"SAFE_NODES": injector.nodes, **options.environment, **pod_files.plan_access(pod, options).settings}
    draft = {**pod, "spec": pods.deep_copy(pod["spec"])}
    for container in filter(is_from_webhook, pods.containers(draft)):
        for variable in container.get("env") or ():
            if variable["name"] in wanted and (strip := _WITHOUT_NAMESPACES.get(variable["name"])):
                value = pods.escape(wanted[variable["name"]])
                if strip(variable.get("value") or "") == strip(value):
                    variable["value"] = value
    return draft


def is_from_webhook(container: Container) -> bool:
    mounts = {mount["name"]: mount["mountPath"] for mount in container.get("volumeMounts") or ()}
    has_our_mounts = mounts.get(pods.IDENTITY) == IDENTITY_PATH and mounts.get(VOLUME) == VOLUME_PATH
    return pods.is_injected(container) and has_our_mounts


def _short_name(secret: str) -> str:
    return secret.rpartition("/")[2]


def _rules_with_short_names(text: str) -> object:
    try:
        return [rule._replace(secrets=tuple(map(_short_name, rule.secrets))) for rule in render_rules.parse(text)]
    except ValueError:
        return text


_WITHOUT_NAMESPACES: Final[Mapping[str, Callable[[str], object]]] = {
    "SAFE_NODES": lambda text: _STORE_ADDRESS.sub("safe-delivery", text),
    "SAFE_SECRETS": lambda text: set(map(_short_name, text.split(","))),
    "SAFE_OPTIONAL_SECRETS": lambda text: set(map(_short_name, text.split(","))),
    "SAFE_RENDER": _rules_with_short_names,
}
"""The settings into which the webhook writes namespaces, except for SAFE_REPLACE, which every review writes again."""
