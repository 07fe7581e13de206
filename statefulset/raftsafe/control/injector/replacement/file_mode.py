"""Decides who may read a container's replaced variables. Pure.

The launcher reads them from a file, as the container's user. That file is world-readable, unless the pod's spec proves
that this user can read it with a tighter mode, because the container could not start otherwise.
"""

from collections.abc import Collection, Iterator

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, Options
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.control.injector.replacement import owner
from raftsafe.sidecar.settings import replacement


def settings(pod: Pod, launched: Collection[str], options: Options) -> dict[str, str]:
    """Return the sidecar's variable that names those of the `launched` containers that get the tighter mode."""
    restricted = ",".join(sorted(_readers(pod, options).intersection(launched)))
    # A later review must be able to empty the list of an earlier one.
    if restricted or _is_listed_already(pod) or not options.file_mode & 0o004:
        return {replacement.RESTRICTED_VARIABLE: restricted}
    return {}


def _is_listed_already(pod: Pod) -> bool:
    variables = (pods.sidecar(pod) or {}).get("env") or ()
    return any(each["name"] == replacement.RESTRICTED_VARIABLE for each in variables)


def warnings(pod: Pod, launched: Collection[str], options: Options) -> Iterator[str]:
    """Yield a warning for each of the `launched` containers to which `file-mode` does not apply."""
    for name in () if options.file_mode & 0o004 else sorted(set(launched) - _readers(pod, options)):
        yield (
            f"{PREFIX}file-mode: every user in container {name} can read its replaced variables, because it might not "
            f"start with mode {options.file_mode:04o}; set its runAsUser and {PREFIX}user to the same user, or use "
            "mode 0440 with an fsGroup"
        )


def _readers(pod: Pod, options: Options) -> set[str]:
    """Return the containers that are certain to be able to read their variables with the tighter mode."""
    sidecar = pods.sidecar(pod)
    file_owner = pods.user(pod, sidecar) if sidecar else pods.sidecar_user(pod, options)
    context = pods.security_context(pod)
    group = options.environment.get("SAFE_FILE_GROUP") or context.get("fsGroup", context.get("runAsGroup"))
    group_reads = group is not None and bool(replacement.restricted_mode(options.file_mode) & 0o040)
    all_in_group = str(group) in map(str, (context.get("fsGroup"), *(context.get("supplementalGroups") or ())))

    def can_read(container: Container) -> bool:
        user = pods.user(pod, container)
        if user is not None and (user == file_owner or (user == 0 and owner.overrides_permissions(container))):
            return True
        return group_reads and (all_in_group or str(group) == str(pods.security_setting(pod, container, "runAsGroup")))

    return {container["name"] for container in pods.containers(pod) if can_read(container)}
