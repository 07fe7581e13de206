"""Chooses the sidecar's user and group, so that the same containers can read a replaced volume's files. Pure.

The kubelet's files belong to root, and to the pod's fsGroup or else group 0. The sidecar has no capabilities, so its
files belong to its own user. That user is root only for files that are not world-readable, where the owner decides who
may read them, or whether a program such as PostgreSQL accepts them. A pod that requires non-root users never gets root.
"""

import itertools
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, Options
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.sidecar.settings.replacement import Volume

_OWNER_READS = 0o400
_GROUP_READS = 0o040
_ALL_READ = 0o004
_NEED_OWN_USER: Final = frozenset({"SAFE_FILE_MODE", "SAFE_FILE_GROUP"})
"""The settings with which the pod's author relies on the sidecar's usual user and group."""
_TOO_OPEN_FOR_POSTGRESQL: Final = 0o037
"""The permissions with which PostgreSQL refuses even root's key. For another owner, it refuses the group's too."""
_POSTGRESQL_IMAGE: Final = re.compile("postgres|postgis|pgvector|timescale|spilo|patroni")
_POSTGRESQL_SETTING: Final = re.compile("PGDATA|ssl_key_file|PGSSLKEY|sslkey=")
"""What the server's container has, or that of a client whose library, libpq, has a similar rule."""
_KEY_FILE: Final = re.compile(r"key|\.pem$", re.IGNORECASE)


def choose(pod: Pod, replaced: Mapping[str, Volume], options: Options) -> Options:
    """Return the options with the sidecar's user and group for a pod that has not been rewritten."""
    if not replaced or _NEED_OWN_USER & options.environment.keys() or any(rule.mode for rule in options.rules):
        return options
    if any(mode & _GROUP_READS for _, modes in _restricted_files(pod, replaced) for mode in modes):
        options = replace(options, group=0)
    is_user_fixed = (
        options.user is not None
        or pods.mesh_user(pod, options)
        or pods.platform_assigns_users(pod)
        or options.environment.get("SAFE_NOTIFY", "").split()[:1] == ["signal"]
    )
    if is_user_fixed:
        return options
    has_private_files = any(not mode & _ALL_READ for volume in replaced.values() for mode in _modes(volume))
    if has_private_files and not all(
        pods.security_setting(pod, each, "runAsNonRoot") for each in pods.applications(pod)
    ):
        return replace(options, user=0)
    # Some programs, such as ssh, reject a key that is their own user's and that others can read.
    if pods.sidecar_user(pod, options) in _users(pod):
        return replace(options, user=_unused_user(pod))
    return options


def _users(pod: Pod) -> set[int | None]:
    return {pods.user(pod, container) for container in pods.applications(pod)}


def _unused_user(pod: Pod) -> int:
    users = _users(pod)
    return next(user for user in itertools.count(pods.DEFAULT_USER) if user not in users)


def of_sidecar(sidecar: Container, options: Options) -> Options:
    """Return the options with the user and group that an earlier review has chosen."""
    context = sidecar.get("securityContext") or {}
    return replace(options, user=context.get("runAsUser"), group=context.get("runAsGroup"))


def warnings(pod: Pod, replaced: Mapping[str, Volume], options: Options) -> Iterator[str]:
    """Yield a warning for each container that could have read the kubelet's files, but may not read or accept the
    sidecar's, and one if only the sidecar runs as root.
    """
    user = pods.sidecar_user(pod, options)
    is_root_unasked = user == 0 and f"{PREFIX}user" not in (pod["metadata"].get("annotations") or {})
    if replaced and is_root_unasked and not any(_may_be_root(pod, each) for each in pods.applications(pod)):
        yield (
            f"{PREFIX}replace-secrets: the sidecar runs as root so that root owns the files, as with a Secret, and a "
            f'policy may reject the pod; unless a program checks the owner, set {PREFIX}user: "{_unused_user(pod)}"'
        )
    for volume, name, mode in sorted(set(_unreadable(pod, replaced, user, options.group))):
        yield (
            f"{PREFIX}replace-secrets: container {name} may be unable to read the volume {volume}: its files have mode "
            f"{mode:04o}, and belong to user {user} instead of root; set the pod's fsGroup"
        )
    if user != 0:
        for volume in _postgresql_key_volumes(pod, replaced):
            yield (
                f"{PREFIX}replace-secrets: PostgreSQL refuses a TLS key in the volume {volume}, whose files belong to "
                f'user {user} instead of root; set {PREFIX}user: "0", or copy the key in an init container'
            )


def _unreadable(
    pod: Pod, replaced: Mapping[str, Volume], user: int, group: int | None
) -> Iterator[tuple[str, str, int]]:
    """Yield each volume, container and mode for which it matters that the files get this user and group."""
    shares_group_0 = 0 in (pods.security_context(pod).get("supplementalGroups") or ())
    for container, modes in _restricted_files(pod, replaced):
        container_user = pods.user(pod, container)
        overrides = _overrides_permissions(container)
        is_plain_root = _may_be_root(pod, container) and not overrides
        # A user gets group 0 if the image does not list it.
        is_in_group_0 = shares_group_0 or not pods.security_setting(pod, container, "runAsGroup")
        needs_group_0 = is_in_group_0 and not (container_user == 0 and overrides)
        for mode, names in modes.items():
            if needs_group_0 and mode & _GROUP_READS:
                is_lost = group != 0 and container_user != user
            else:
                is_lost = user != 0 and is_plain_root and bool(mode & _OWNER_READS)
            yield from ((name, container["name"], mode) for name in names if is_lost)


def _postgresql_key_volumes(pod: Pod, replaced: Mapping[str, Volume]) -> Iterator[str]:
    """Yield the volumes that PostgreSQL mounts, and that may have a key which it accepts only if root owns it."""
    mounted = {
        mount["name"]
        for container in pods.containers(pod)
        if replaced and container.get("volumeMounts") and _uses_postgresql(container)
        for mount in container["volumeMounts"]
    }
    for name, volume in replaced.items():
        # Without `items`, the files' names are unknown.
        modes = [source.mode for source in volume.sources if not source.items]
        modes += [item.mode for source in volume.sources for item in source.items if _KEY_FILE.search(item.path)]
        needs_root = any(mode & _GROUP_READS and not mode & _TOO_OPEN_FOR_POSTGRESQL for mode in modes)
        if needs_root and name in mounted:
            yield name


def _uses_postgresql(container: Container) -> bool:
    image_name = (container.get("image") or "").rpartition("/")[2]
    settings = json.dumps([container.get(key) for key in ("command", "args", "env")])
    return bool(_POSTGRESQL_IMAGE.search(image_name) or _POSTGRESQL_SETTING.search(settings))


def _restricted_files(pod: Pod, replaced: Mapping[str, Volume]) -> Iterator[tuple[Container, dict[int, list[str]]]]:
    """Yield each container with the modes for which the files' owner or group matters, and the volumes of each."""
    if not replaced or pods.security_context(pod).get("fsGroup") is not None:
        return  # every container is in this group, and the group can read every file
    restricted = {name: [mode for mode in _modes(volume) if not mode & _ALL_READ] for name, volume in replaced.items()}
    for container in pods.containers(pod):
        modes: dict[int, list[str]] = {}
        for name in {mount["name"] for mount in container.get("volumeMounts") or ()}:
            for mode in restricted.get(name, ()):
                modes.setdefault(mode, []).append(name)
        yield container, modes


def _modes(volume: Volume) -> set[int]:
    return {mode for source in volume.sources for mode in [item.mode for item in source.items] or [source.mode]}


def _may_be_root(pod: Pod, container: Container) -> bool:
    user = pods.user(pod, container)
    return user == 0 or (user is None and not pods.security_setting(pod, container, "runAsNonRoot"))


def _overrides_permissions(container: Container) -> bool:
    """Return whether root keeps a capability in this container with which it can read any file."""
    context = container.get("securityContext") or {}
    added, dropped = (
        {name.upper().removeprefix("CAP_") for name in (context.get("capabilities") or {}).get(key) or ()}
        for key in ("add", "drop")
    )
    is_added = added & {"ALL", "DAC_OVERRIDE", "DAC_READ_SEARCH"}
    return bool(context.get("privileged") or is_added or not dropped & {"ALL", "DAC_OVERRIDE"})
