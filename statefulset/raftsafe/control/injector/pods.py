"""Reads containers, users and volumes from a pod's spec, and defines the names that injection adds. Pure."""

import itertools
import posixpath
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

import msgspec

from raftsafe.control.injector import mesh
from raftsafe.control.injector.annotations import Options
from raftsafe.model.kube.pods import is_injected_init
from raftsafe.sidecar.settings.render_rules import ENV_PROGRAM
from raftsafe.sidecar.settings.replacement import VARIABLES

VOLUME: Final = "raftsafe"
VOLUME_PATH: Final = "/run/raftsafe/volume"
"""Where the sidecar mounts the whole secrets volume."""
FILES_DIRECTORY: Final = "files"
"""The subdirectory of the volume that applications mount. The sidecar creates it before they start.

They cannot use the volume's root, because the kubelet mounts a tmpfs with mode 1777. In such a directory, most
distributions let only a link's owner follow it, not even root, and applications usually run as another user.

https://docs.kernel.org/admin-guide/sysctl/fs.html#protected-symlinks
"""
FILES_PATH: Final = f"{VOLUME_PATH}/{FILES_DIRECTORY}"
REPLACED_VOLUME: Final = "raftsafe-replaced"
"""The second memory volume of a pod with replaced Secrets; see sidecar/settings/replacement.py."""
LAUNCHER_DIRECTORY: Final = "/.raftsafe"
"""Where a container mounts its replaced variables. It is at the top, so that it is inside no other volume."""
START_LAUNCHER: Final = (f"{LAUNCHER_DIRECTORY}/{VARIABLES}/{ENV_PROGRAM}", "--start", LAUNCHER_DIRECTORY)
"""What precedes the command of a container with replaced variables; see install/images/safe-env.c."""
PROBE_LAUNCHER: Final = (START_LAUNCHER[0], "--exec", LAUNCHER_DIRECTORY)
"""What precedes the commands of its probes and hooks."""
OWN_VARIABLES: Final = "RAFTSAFE_OWN_VARIABLES"
"""Tells the launcher for `raftsafe.io/env` which variables to leave alone."""
PROBES: Final = ("startupProbe", "readinessProbe", "livenessProbe")
HOOKS: Final = ("postStart", "preStop")
IDENTITY: Final = "raftsafe-identity"
SIDECAR: Final = "raftsafe-sidecar"
INIT: Final = "raftsafe-init"
INJECTED_CONTAINERS: Final = frozenset({SIDECAR, INIT})
DEFAULT_USER: Final = 65532
"""The user of the sidecar's image, which applies if the pod sets none."""
SCC: Final = "openshift.io/scc"
"""OpenShift sets this annotation when it assigns a pod's security context, which it does before it calls webhooks."""
MIN_ASSIGNED_USER: Final = 1 << 16
"""User IDs from here on come from a range that a platform assigns to a namespace. Images use lower ones."""
READ_ONLY_VOLUME_TYPES: Final = frozenset({"configMap", "secret", "projected", "downwardAPI"})
"""The volume types that the kubelet always mounts read-only (makeMounts in pkg/kubelet/kubelet_pods.go). Nothing can be
mounted inside them, because the runtime cannot create the mount point.
"""

Pod = Mapping[str, Any]
Container = Mapping[str, Any]


def containers(pod: Pod) -> Iterator[Container]:
    """Yield the pod's init containers, and then its regular containers."""
    for kind in ("initContainers", "containers"):
        yield from pod["spec"].get(kind) or ()


def is_injected(container: Container) -> bool:
    """Return whether injection has added a container, or leaves it alone because it has the name of one."""
    return container["name"] in INJECTED_CONTAINERS or is_injected_init(container)


def is_ours(container: Container) -> bool:
    """Return whether it is the sidecar or the added init container. A namesake of the latter is the pod's own."""
    return container["name"] == SIDECAR or is_injected_init(container)


def init_name(pod: Pod) -> str:
    """Return the name of the init container that injection has added, or would add."""
    if added := next(filter(is_injected_init, pod["spec"].get("initContainers") or ()), None):
        return str(added["name"])
    taken = {container["name"] for container in containers(pod)}
    names = itertools.chain([INIT], (f"{INIT}-{number}" for number in itertools.count(2)))
    return next(name for name in names if name not in taken)


def sidecar(pod: Pod) -> Container | None:
    """Return the first injected container, if the pod has one: it is being reviewed again, is a copy, or declares the
    container itself.
    """
    return next((container for container in containers(pod) if is_injected(container)), None)


def applications(pod: Pod) -> list[Container]:
    """Return the containers that neither injection nor a service mesh added, with init containers last. In a mesh's
    gateway, which has only the proxy, the proxy counts as the application.
    """
    regular, inits = (
        [container for container in pod["spec"].get(kind) or () if not is_injected(container)]
        for kind in ("containers", "initContainers")
    )
    if all(container["name"] in mesh.CONTAINERS for container in regular):
        return [*regular, *inits]
    return [container for container in (*regular, *inits) if container["name"] not in mesh.CONTAINERS]


def targets(pod: Pod, names: Collection[str]) -> list[Container]:
    """Return the pod's own containers that get the files: those in `names`, or all if it is empty.

    Init containers that another webhook put before the sidecar are excluded. No file exists when they run, and for
    their mount the kubelet would create the files directory with the mode of the volume.
    """
    inits = pod["spec"].get("initContainers") or []
    sidecar_position = next((position for position, container in enumerate(inits) if is_injected(container)), 0)
    candidates = (*inits[sidecar_position:], *(pod["spec"].get("containers") or ()))
    wanted = set(names)
    return [
        container
        for container in candidates
        if not is_injected(container) and (not wanted or container["name"] in wanted)
    ]


def volume(pod: Pod, name: str) -> Mapping[str, Any]:
    """Return the pod's volume with this name, or {} if there is none."""
    return next((entry for entry in pod["spec"].get("volumes") or () if entry["name"] == name), {})


def volumes_by_name(pod: Pod) -> dict[str, Mapping[str, Any]]:
    """Return what volume() finds for each name, for callers that look up many."""
    return {entry["name"]: entry for entry in reversed(pod["spec"].get("volumes") or ())}


def memory_mounts(container: Container) -> list[dict[str, Any]]:
    """Return the container's mounts of the memory volumes that injection adds."""
    return [mount for mount in container.get("volumeMounts") or () if mount["name"] in (VOLUME, REPLACED_VOLUME)]


def security_context(pod: Pod) -> Mapping[str, Any]:
    return pod["spec"].get("securityContext") or {}


def exec_actions(container: Container, kinds: Collection[str] = (*PROBES, *HOOKS)) -> list[dict[str, Any]]:
    """Return the `exec` of each of the container's probes and lifecycle hooks that runs a command."""
    handlers = {**container, **(container.get("lifecycle") or {})}
    actions = ((handlers.get(kind) or {}).get("exec") or {} for kind in kinds)
    return [action for action in actions if action.get("command")]


def security_setting(pod: Pod, container: Container, name: str) -> Any:
    """Return a field of the container's security context, or else of the pod's, or None."""
    return (container.get("securityContext") or {}).get(name, security_context(pod).get(name))


def user(pod: Pod, container: Container) -> int | None:
    """Return the container's `runAsUser` or else the pod's. None means that its image decides."""
    user_id: int | None = security_setting(pod, container, "runAsUser")
    return user_id


def mesh_user(pod: Pod, options: Options) -> int | None:
    """Return the user ID that the sidecar needs to resolve names in a service mesh, or None if any will do.

    Also return None if the pod's annotations set the user, or turn off bypassing the mesh.
    """
    return (
        mesh.dns_user(list(containers(pod)), INJECTED_CONTAINERS)
        if options.bypass_mesh and options.user is None
        else None
    )


def sidecar_user(pod: Pod, options: Options) -> int:
    """Return the sidecar's user ID: from the annotation, a mesh or the pod, and otherwise the default.

    A platform that assigns user IDs may set them on each container instead of the pod, and rejects any other ID. In
    that case the sidecar takes the user of an application.
    """
    if options.user is not None:
        return options.user
    if required_by_mesh := mesh_user(pod, options):
        return required_by_mesh
    application_users = [user(pod, container) for container in applications(pod)]
    return security_context(pod).get("runAsUser") or (
        next(filter(None, application_users), DEFAULT_USER) if platform_assigns_users(pod) else DEFAULT_USER
    )


def platform_assigns_users(pod: Pod) -> bool:
    """Return whether the pod has OpenShift's annotation, or only user IDs above those that images use."""
    return SCC in (pod["metadata"].get("annotations") or {}) or all(
        (user(pod, container) or 0) >= MIN_ASSIGNED_USER for container in applications(pod)
    )


def may_not_read(pod: Pod, options: Options, container: Container, mode: int, owner: int | None = None) -> bool:
    """Return whether nothing in the pod's spec lets the container read a sidecar's file with this mode. A caller that
    asks about many containers passes sidecar_user() as `owner`.
    """
    container_user = user(pod, container)
    owner = sidecar_user(pod, options) if owner is None else owner
    # Root can read any file. If only the sidecar's user is set, assume that it matches the container's image.
    if container_user in (owner, 0) or (container_user is None and options.user is not None):
        return False
    shares_group = (
        options.environment.get("SAFE_FILE_GROUP") or {"fsGroup", "runAsGroup"} & security_context(pod).keys()
    )
    # 0o004 lets other users read the file, and 0o040 its group.
    return not mode & (0o044 if shares_group else 0o004)


def resolve_path(path: str) -> str:
    """Normalize a path as most images resolve it, with /var/run as a link to /run."""
    path = posixpath.normpath("/" + path.lstrip("/"))
    return path.removeprefix("/var") if is_within(path, "/var/run") else path


def is_within(path: str, folder: str) -> bool:
    """Return whether `path` is `folder` or is below it."""
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def overlap(first: str, second: str) -> bool:
    """Return whether two paths are equal, or one contains the other."""
    return is_within(first, second) or is_within(second, first)


# -- the kubelet's expansion of variables, command, arguments and subPathExpr --------------------------------------
# `$(NAME)` becomes the value of a variable that the container declares, and `$$` becomes `$`.
# https://kubernetes.io/docs/reference/kubernetes-api/workload-resources/pod-v1/#environment-variables
_TOKEN: Final = re.compile(r"\$\$|\$\(([^)]*+)(?:\)|\Z())")
"""Matches `$$`, a reference, or a `$(` that is never closed. Only the last has the second group."""


def deep_copy(part: Mapping[str, Any]) -> dict[str, Any]:
    """Return an independent copy of a part of a pod. `copy.deepcopy` would take a quarter of a review's time."""
    return dict(msgspec.to_builtins(dict(part)))


def escape(text: str) -> str:
    """Escape `text` so that the kubelet's expansion yields it unchanged."""
    return text.replace("$", "$$")


def unescape(text: str) -> str:
    """Undo `escape`."""
    return text.replace("$$", "$")


def expanded_texts(container: Container) -> Iterator[str]:
    """Yield the container's texts in which the kubelet expands `$(NAME)`."""
    yield from container.get("command") or ()
    yield from container.get("args") or ()
    yield from (entry.get("value") or "" for entry in container.get("env") or ())
    for action in exec_actions(container, PROBES):
        yield from action["command"]


def references(text: str) -> list[str]:
    """Return the names of the variables that `text` references as `$(NAME)`."""
    return [match[1] for match in _TOKEN.finditer(text) if match[1] and match[2] is None]


def substitute(text: str, replace: Callable[[str], str | None]) -> str:
    """Return `text` with each reference replaced by what `replace` returns for its name, unless that is None."""

    def replacement(match: re.Match[str]) -> str:
        result = replace(match[1]) if match[1] and match[2] is None else None
        return match[0] if result is None else result

    return _TOKEN.sub(replacement, text)


def prefix_references(text: str, prefix: str, names: Collection[str]) -> str:
    """Return `text` with `prefix` added to each reference to one of `names`."""
    return substitute(text, lambda name: f"$({prefix}{name})" if name in names else None)
