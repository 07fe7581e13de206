"""SAFE_REPLACE: what a pod's references to Kubernetes Secrets are replaced with. The webhook writes it, as JSON.

The sidecar then works in a volume of its own, of which each container mounts only the parts that it referenced:

    all/                 SAFE_TARGET, which no application mounts
    volumes/NAME/        the files of the pod's volume NAME
    variables/NAME/      the launcher of the container NAME, and its variables in ..hidden/HIDDEN_NAME/
    started/NAME/        the variables that the container NAME started with, saved by the launcher

The launcher runs as the container's user, whom the image may choose, so no mode can keep other users from the
variables. Instead, nobody can list `..hidden`, and the random *hidden name* is only in the `env` of the container and
of the sidecar. As with a Secret, a process that lacks the container's environment cannot get the values.

All secrets have full names here.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from raftsafe.sidecar.wire import names

VARIABLE: Final = "SAFE_REPLACE"
HIDDEN_NAME_VARIABLE: Final = "SAFE_REPLACE_HIDDEN_NAME"
"""Has the hidden name. Without it, the variables are beside the launcher."""
RESTRICTED_VARIABLE: Final = "SAFE_REPLACE_RESTRICTED"
"""Lists the containers whose variables get SAFE_FILE_MODE and SAFE_FILE_GROUP."""
ARGUMENT: Final = "--replace-secrets"
"""Follows the mode on the sidecar's command line. A sidecar that would ignore VARIABLE rejects it, so that its pod does
not start with empty directories.
"""
TARGET: Final = "all"
VOLUMES: Final = "volumes"
VARIABLES: Final = "variables"
STARTED: Final = "started"
HIDDEN: Final = "..hidden"
VALUES_FILE: Final = "values"
"""The file with a container's variables; see install/images/safe-env.c."""


class VariableSource(NamedTuple):
    """An entry of a container's `envFrom` or `env` that decides the value of a replaced variable."""

    position: int
    """Of two entries that define a variable, the one with the higher position wins."""
    name: str
    """The variable, or the prefix of all variables if `key` is empty."""
    secret: str = ""
    """Empty for an entry that is not replaced, and that overrides the variable."""
    key: str = ""
    optional: bool = False
    anchor: str = ""
    """Where the entry was among those that stay. Only the webhook reads it, when it reviews the pod again."""


class Item(NamedTuple):
    """One key of a Secret, and its file in a volume."""

    key: str
    path: str
    mode: int


class VolumeSource(NamedTuple):
    """One Secret in a volume."""

    secret: str
    mode: int
    """The mode of all files, if there are no `items`."""
    optional: bool = False
    items: tuple[Item, ...] = ()
    """The keys to write. Empty means all, under their own names."""


class Volume(NamedTuple):
    """A Secret volume, or a projection of Secrets."""

    sources: tuple[VolumeSource, ...]
    pinned: bool = False
    """Whether a container mounts a subPath, which is never updated."""
    required_paths: tuple[str, ...] = ()
    """The subPaths that must exist, because the kubelet would create an empty directory instead."""
    mount_points: tuple[str, ...] = ()
    """The directories on which a container mounts other volumes."""


Variables = tuple[VariableSource, ...]


class Replacement(NamedTuple):
    """The value of SAFE_REPLACE."""

    files: str
    """The directory for the pod's ordinary files."""
    private: tuple[str, ...]
    """The secrets that are left out of `files`."""
    volumes: Mapping[str, Volume]
    containers: Mapping[str, Variables]

    def referenced(self) -> set[str]:
        parts: list[Volume | Variables] = [*self.volumes.values(), *self.containers.values()]
        return {source.secret for part in parts for source in references(part)}

    def excluded(self, rendered: Iterable[str]) -> tuple[str, ...]:
        """Return the private secrets that nothing in the pod refers to. `rendered` are those that its rules name."""
        used = self.referenced().union(rendered)
        # A private secret is in the pod's namespace, which a rule may omit.
        return tuple(name for name in self.private if not {name, name.partition("/")[2]} & used)

    def pinned(self) -> set[str]:
        """Return the secrets that a container reads only at startup: as variables, or through a subPath."""
        parts: list[Volume | Variables] = [volume for volume in self.volumes.values() if volume.pinned]
        parts += self.containers.values()
        return {source.secret for part in parts for source in references(part)}


def references(part: Volume | Variables) -> list[VariableSource | VolumeSource]:
    return [*part.sources] if isinstance(part, Volume) else [source for source in part if source.secret]


def optional_secrets(part: Volume | Variables) -> set[str]:
    """Return the secrets to which all references of one volume or container are optional."""
    sources = references(part)
    return {source.secret for source in sources} - {source.secret for source in sources if not source.optional}


def volume_directory(target: str, volume: str) -> str:
    """Return the directory with a volume's files. `target` is SAFE_TARGET."""
    return f"{target.rpartition('/')[0]}/{VOLUMES}/{volume}"


def variables_directory(target: str, container: str, hidden_name: str = "") -> str:
    """Return the directory with a container's launcher, or the hidden one inside it. `target` is SAFE_TARGET."""
    mounted = f"{target.rpartition('/')[0]}/{VARIABLES}/{container}"
    return f"{mounted}/{HIDDEN}/{hidden_name}" if hidden_name else mounted


def is_volume_path(path: str) -> bool:
    """Return whether this is a normalized path inside a volume, and not one of the sidecar's own `..` names."""
    return not path.startswith("..") and "\0" not in path and not {"", ".", ".."} & set(path.split("/"))


def unparse(replacement: Replacement) -> str:
    """Encode the value that parse() reads. Each tuple becomes an array."""
    return json.dumps(replacement, separators=(",", ":"))


def parse(text: str) -> Replacement:
    """Parse SAFE_REPLACE. Raises ValueError."""
    try:
        files, private, volumes, containers = json.loads(text)
        return Replacement(
            _checked(files, files.startswith("/")),
            tuple(map(_secret, private)),
            {_label(name): _parse_volume(*volume) for name, volume in volumes.items()},
            {_label(name): tuple(_parse_variable(*item) for item in items) for name, items in containers.items()},
        )
    except json.JSONDecodeError, TypeError, AttributeError, RecursionError:
        raise ValueError("is not what the webhook writes") from None


def _parse_volume(sources: Any, pinned: Any, required_paths: Any, mount_points: Any) -> Volume:
    parsed = tuple(_parse_volume_source(*source) for source in sources)
    return Volume(
        _checked(parsed, bool(parsed)), bool(pinned), tuple(map(_path, required_paths)), tuple(map(_path, mount_points))
    )


def _parse_volume_source(secret: Any, mode: Any, optional: Any, items: Any) -> VolumeSource:
    parsed = tuple(Item(_key(key), _path(path), _mode(item_mode)) for key, path, item_mode in items)
    return VolumeSource(_secret(secret), _mode(mode), bool(optional), parsed)


def _parse_variable(position: Any, name: Any, secret: Any, key: Any, optional: Any, anchor: Any) -> VariableSource:
    return VariableSource(
        _checked(position, type(position) is int and position >= 0),
        _checked(name, name.isascii() and name.isprintable() and "=" not in name),
        "" if secret == "" else _secret(secret),
        "" if key == "" else _key(key),
        bool(optional),
        _checked(anchor, isinstance(anchor, str)),
    )


def _checked(value: Any, is_valid: bool) -> Any:
    if not is_valid:
        raise ValueError(f"{str(value)[:100]!r} is not valid here")
    return value


def _label(name: str) -> Any:
    return _checked(name, names.is_namespace(name))  # volumes and containers are named like namespaces


def _secret(name: Any) -> Any:
    return _checked(name, names.is_secret(name))


def _key(key: Any) -> Any:
    return _checked(key, names.is_field(key))


def _path(path: Any) -> Any:
    return _checked(path, is_volume_path(path))


def _mode(mode: Any) -> Any:
    return _checked(mode, type(mode) is int and 0 <= mode <= 0o777)
