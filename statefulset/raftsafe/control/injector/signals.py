"""Finds the reasons in a pod's spec why a `signal` notification cannot arrive. Pure.

The sidecar has to see the process and, because it has no capabilities, run as the same user (kill(2)). The runtime's
default AppArmor profile also lets it signal only processes that have the same profile.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, VARIABLES, Options
from raftsafe.control.injector.pods import Container, Pod

_APPARMOR_ANNOTATION: Final = "container.apparmor.security.beta.kubernetes.io/"
_ANNOTATED_TYPES: Final = {"unconfined": "Unconfined", "runtime": "RuntimeDefault", "localhost": "Localhost"}


def mistakes(pod: Pod, options: Options) -> Iterator[str]:
    """Yield each reason why the signal cannot arrive, with the change to the pod that corrects it."""
    sidecar_user = _sidecar_user(pod, options)
    receivers = _receivers(pod, options)
    users = [pods.user(pod, container) for container in receivers]
    if not pod["spec"].get("shareProcessNamespace") and not pod["spec"].get("hostPID"):
        text = f"annotation {PREFIX}notify: a signal cannot reach another container; add "
        text += "`shareProcessNamespace: true` to the pod's spec"
        # A user of None is decided by the container's image, so it may or may not be the sidecar's.
        if None in users and sidecar_user not in users and options.user is None:
            text += (
                f'. Unless the image runs as user {sidecar_user}, also add the annotation `{PREFIX}user: "UID"` with '
                "its user (0 for root)"
            )
        yield text
    if users and None not in users and sidecar_user not in users:
        yield (
            f"annotation {PREFIX}notify: the sidecar runs as user {sidecar_user} and cannot signal container "
            f'{receivers[0]["name"]}, which runs as user {users[0]}; add the annotation `{PREFIX}user: "{users[0]}"`'
        )


def warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Warn if the sidecar has the default profile and no receiver has. What a Localhost profile allows is unknown."""
    receivers = _receivers(pod, options)
    sidecar = pods.sidecar(pod) or {"name": pods.SIDECAR}
    types = [_apparmor_type(pod, container) for container in receivers]
    if types and "RuntimeDefault" not in types and _apparmor_type(pod, sidecar) == "RuntimeDefault":
        yield (
            f"{PREFIX}notify: on a node with AppArmor, the sidecar cannot signal container {receivers[0]['name']}, "
            f"whose profile is {types[0]}; set that `appArmorProfile` in the pod's securityContext, or notify by http"
        )


def _apparmor_type(pod: Pod, container: Container) -> str:
    """Returns the type of a container's profile. The kubelet prefers its field, then its annotation, then the pod's."""
    context = container.get("securityContext") or {}
    annotation = (pod["metadata"].get("annotations") or {}).get(_APPARMOR_ANNOTATION + container["name"]) or ""
    declared = (
        (context.get("appArmorProfile") or {}).get("type")
        or _ANNOTATED_TYPES.get(annotation.partition("/")[0])
        or (pods.security_context(pod).get("appArmorProfile") or {}).get("type")
        or "RuntimeDefault"
    )
    # The runtime does not apply its default profile to a privileged container.
    if declared == "RuntimeDefault" and context.get("privileged"):
        return "Unconfined"
    return str(declared)


def _sidecar_user(pod: Pod, options: Options) -> int:
    """Returns the sidecar's user. A sidecar that the pod already has keeps its own, unless a mesh requires another."""
    present = pods.sidecar(pod)
    declared = pods.user(pod, present) if present and not pods.mesh_user(pod, options) else None
    return pods.sidecar_user(pod, options) if declared is None else declared


def _receivers(pod: Pod, options: Options) -> list[Container]:
    """Returns the containers that may run the process: the one with its name, or else all that keep running."""
    regular = set(map(id, pod["spec"].get("containers") or ()))
    running = [
        container
        for container in pods.applications(pod)
        if id(container) in regular or container.get("restartPolicy") == "Always"
    ]
    # The annotation has the form `signal SIGNAL PROCESS`.
    process = options.environment[VARIABLES["notify"]].split()[2]
    return [container for container in running if container["name"] == process] or running
