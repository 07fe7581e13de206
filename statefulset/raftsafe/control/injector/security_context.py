"""Finds the security settings that the sidecar takes over from the pod's own containers. Pure.

A policy may require a setting on every container. The sidecar takes one over only if all applications have it, and if
it cannot keep the sidecar from working or change who can read a file. A seccomp or AppArmor profile that was written
for an application could do the first, and an application's user the second.
"""

from collections.abc import Iterator
from typing import Any, Final

from raftsafe.control.injector import pod_files, pods
from raftsafe.control.injector.annotations import Options
from raftsafe.control.injector.pods import Pod
from raftsafe.sidecar.settings import replacement

_HARMLESS: Final = {"appArmorProfile": {"type": "RuntimeDefault"}, "privileged": False, "procMount": "Default"}
_GROUP_READS = 0o040
_ALL_READ = 0o004


def shared_settings(pod: Pod, options: Options, access: pod_files.FileAccess) -> dict[str, Any]:
    """Return the fields for the sidecar's security context. Those of the pod's apply to it anyway."""
    contexts = [container.get("securityContext") or {} for container in pods.applications(pod)]
    if not contexts:
        return {}
    shared = {key: value for key, value in _HARMLESS.items() if all(each.get(key) == value for each in contexts)}
    groups = [each.get("runAsGroup") for each in contexts]
    if all(groups) and "runAsGroup" not in pods.security_context(pod) and not _group_matters(pod, options, access):
        shared["runAsGroup"] = groups[0]
    return shared


def _group_matters(pod: Pod, options: Options, access: pod_files.FileAccess) -> bool:
    """Return whether the sidecar's group decides who can read its files, or whether it can read the pod's."""
    if any(mount["name"] != pod_files.TEMPLATES_VOLUME for mount in access.mounts):
        return True
    context = pods.security_context(pod)
    if file_group := options.environment.get("SAFE_FILE_GROUP"):  # the sidecar must stay a member of it
        return int(file_group) not in (context.get("fsGroup"), *(context.get("supplementalGroups") or ()))
    if "fsGroup" in context:  # the files get that group
        return False
    return any(mode & _GROUP_READS and not mode & _ALL_READ for mode in _file_modes(options))


def _file_modes(options: Options) -> Iterator[int]:
    yield options.file_mode
    yield from (rule.mode for rule in options.rules if rule.mode)
    if options.has_replacement:
        for volume in replacement.parse(options.environment[replacement.VARIABLE]).volumes.values():
            for source in volume.sources:
                yield from [item.mode for item in source.items] or [source.mode]
