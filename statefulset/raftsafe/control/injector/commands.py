"""Finds the command that a container runs, so that the launcher can be put before it. Pure.

The *launcher* (install/images/safe-env.c) sets variables from the sidecar's files, and then executes the command.
No registry is asked for an image's command: that would need its credentials, mirrors and CA.
"""

from collections.abc import Sequence

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, Options, PodDenied, check_growth
from raftsafe.control.injector.entrypoint import ANY_CONTAINER
from raftsafe.control.injector.pods import Container
from raftsafe.model import shell


def command_of(container: Container, options: Options) -> list[str] | None:
    """Return what must precede the container's `args`, as in a pod's spec, or None if only its image says."""
    if container.get("command"):
        return list(container["command"])
    entrypoint = options.entrypoint.get(container["name"], options.entrypoint.get(ANY_CONTAINER))
    if entrypoint is None:
        return None
    # With a command in the spec, the runtime ignores the image's Cmd. The kubelet expands neither of the image's parts.
    return list(map(pods.escape, (*entrypoint.command, *(() if container.get("args") else entrypoint.default_args))))


def has_command(container: Container, options: Options) -> bool:
    """Return whether command_of() knows the container's command."""
    return (
        bool(container.get("command")) or container["name"] in options.entrypoint or ANY_CONTAINER in options.entrypoint
    )


def missing_command(container: Container, annotation: str) -> str:
    """Return the message for a container that needs the launcher because of `annotation`, and has no command."""
    name = container["name"]
    image = container.get("image") or "IMAGE"
    return (
        f"annotation {PREFIX}{annotation}: container {name} has no `command` in the pod's spec. Add the annotation "
        f"`{PREFIX}entrypoint: {name}=OUTPUT`, with the output of `docker inspect {shell.names(image)} -f "
        f"'{{{{json .Config.Entrypoint}}}} {{{{json .Config.Cmd}}}}'` or of `crane config {shell.names(image)} "
        "| jq -c '.config | .Entrypoint, .Cmd'`"
    )


def check(launched: Sequence[Container], options: Options, annotation: str) -> None:
    """Raise PodDenied unless the command is known of each container that needs the launcher because of `annotation`."""
    if unknown := [container for container in launched if not has_command(container, options)]:
        others = "".join(f"; {container['name']}=OUTPUT" for container in unknown[1:])
        advice = f". Other containers need it too, each for its own image: append `{others}`" if others else ""
        raise PodDenied(missing_command(unknown[0], annotation) + advice)
    check_unnamed_entrypoint(launched, options)


def check_unnamed_entrypoint(launched: Sequence[Container], options: Options) -> None:
    """Raise PodDenied if one entrypoint would start different images. `launched` are the containers that need one."""
    unnamed = [each for each in launched if not each.get("command") and each["name"] not in options.entrypoint]
    if ANY_CONTAINER in options.entrypoint and len({container.get("image") for container in unnamed}) > 1:
        suggestion = "; ".join(f"{container['name']}=COMMAND" for container in unnamed)
        raise PodDenied(f"annotation {PREFIX}entrypoint: the containers have different images, so write {suggestion}")
    if shared := options.entrypoint.get(ANY_CONTAINER):
        command, default_args = (sum(len(word) + 2 for word in words) for words in shared)
        copied = sum(command + (0 if container.get("args") else default_args) for container in unnamed)
        check_growth(copied, f"a copy of {PREFIX}entrypoint in each container")
