"""The manifest of a generation (one directory of files): its names, versions and paths, but never values.

A restarted sidecar reads it to report what it has, and to refuse older versions. Names become paths, so each is
validated again on reading. A manifest with any invalid entry is ignored, and all secrets are then fetched again.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from raftsafe.sidecar.settings.render_rules import is_path
from raftsafe.sidecar.wire import names

if TYPE_CHECKING:
    from raftsafe.sidecar.files.inventory import FilesUpdate  # importing it would make `check` load the wire messages

RAW: Final = "..raw"
"""The directory in a generation for secrets whose path a rendered file uses. No link points to it."""
FILE: Final = "..manifest.json"
NOTIFICATION_PENDING: Final = "..owed"
"""An empty marker file: the application has not been notified of this generation yet. It is not in the manifest,
because deleting a file also works on a full volume.
"""
COMPLETE: Final = "..complete"
"""An empty marker file: this generation has a complete set. The image's shell implementation of `check` tests it."""
HELD: Final = "..held"
"""An empty marker file: the pod must not become Ready (sidecar/hold). It is in the generation, so that it appears and
is restored together with the files. The readiness probe that the webhook adds tests it.
"""
VERIFIED: Final = "..verified"
"""What HELD is renamed to when the health check has passed with `Manifest.trials`. That works on a full volume too."""
TRIAL: Final = ".trial"
"""Takes the place of HELD if an init container is the check. That container tests it, so it is shown like a secret."""
FORMAT: Final = 1
MAX_BYTES: Final = 8 << 20
"""2048 secrets and as many removed ones, with the longest names and a few fields each, need under 4 MiB."""


class SecretEntry(NamedTuple):
    version: int
    path: str
    """Relative to the generation. It is a file if the only field is `value`, and otherwise a directory."""
    fields: tuple[str, ...]

    def files(self) -> Iterable[tuple[str, str]]:
        """Return (field, path relative to the generation) for each of the secret's files."""
        if self.fields == (names.PLAIN_FIELD,):
            return [(names.PLAIN_FIELD, self.path)]
        return [(name, f"{self.path}/{name}") for name in self.fields]

    @property
    def top(self) -> str:
        """The first component of the path."""
        return self.path.partition("/")[0]


@dataclass(frozen=True, slots=True)
class Manifest:
    index: int = 0
    """The index in the store's log up to which the files are current."""
    complete: bool = False
    """Whether the first complete set of secrets has been written."""
    secrets: Mapping[str, SecretEntry] = field(default_factory=dict)
    floors: Mapping[str, int] = field(default_factory=dict)
    """The lowest acceptable version of each secret, including removed ones."""
    rendered: Mapping[str, int] = field(default_factory=dict)
    """Maps the path of each rendered file to the checksum of its rule and template."""
    store: str = ""
    """The identity of the store that the index, versions and floors belong to, or "" if unknown."""
    former: frozenset[str] = frozenset()
    """The secrets whose value is from an earlier store."""
    started: Mapping[str, int] | None = field(default_factory=dict)
    """For each secret that has changed since the application started, its version at that time, or 0 if it was absent.
    None if that is unknown. See in_use.py.
    """
    trials: Mapping[str, int] = field(default_factory=dict)
    """With `hold=yes`, the versions of the first complete set that were on trial when it was written."""
    written: Mapping[str, int] = field(default_factory=dict)
    """When the store wrote the version of each secret, if it has said so."""

    def versions(self) -> dict[str, int]:
        return {name: entry.version for name, entry in self.secrets.items()}

    def top_level_names(self) -> set[str]:
        """Return the top-level names in the generation, each of which needs a link in the volume's root."""
        top_names = {entry.top for entry in self.secrets.values()} | {path.partition("/")[0] for path in self.rendered}
        return top_names - {RAW}

    def paths(self) -> set[str]:
        """Return the paths of all files, relative to the generation."""
        return {path for entry in self.secrets.values() for _, path in entry.files()} | self.rendered.keys()

    def former_secrets(self, store: str) -> frozenset[str]:
        """Return the secrets whose value in the files is not from `store`."""
        return self.former if self.store in ("", store) else frozenset(self.secrets)

    def misses_version(self, update: FilesUpdate) -> bool:
        """Return whether a secret may have had a version between the one in the files and the one in `update`."""
        former = self.former_secrets(update.store)
        return any(
            name in former or secret.version > self.secrets[name].version + 1
            for name, secret in update.changes.items()
            if secret is not None and name in self.secrets
        )

    def has_same_contents(self, other: Self) -> bool:
        """Return whether both manifests are equal, ignoring the index and the floors."""
        held = (self.secrets, self.rendered, self.complete, self.store, self.former, self.started)
        return held == (other.secrets, other.rendered, other.complete, other.store, other.former, other.started)


def paths_collide(path: str, other: str) -> bool:
    """Return whether two files cannot both exist: the paths are equal, or one is a parent directory of the other."""
    return path == other or path.startswith(f"{other}/") or other.startswith(f"{path}/")


def secret_path(name: str, own_namespace: str) -> str:
    """Return a secret's path: `name` in the pod's own namespace, and `@namespace/name` in another.

    Raises ValueError for an invalid name, so that it never becomes a path.
    """
    if not names.is_secret(name):
        raise ValueError("not the name of a secret")
    namespace, _, base = name.partition("/")
    return base if namespace == own_namespace else f"@{namespace}/{base}"


def next_manifest(before: Manifest, update: FilesUpdate, own_namespace: str, rendered: Mapping[str, int]) -> Manifest:
    """Return the manifest of the next generation. A secret whose path a rendered file uses moves below RAW.

    Raises ValueError for a name that is not safe as a path.
    """
    secrets = {
        name: SecretEntry(entry.version, secret_path(name, own_namespace), entry.fields)
        for name, entry in before.secrets.items()
    }
    for name, secret in update.changes.items():
        if secret is None:
            secrets.pop(name, None)
            continue
        fields = tuple(sorted(secret.fields))
        if secret.name != name or not fields or not all(map(names.is_field, fields)):
            raise ValueError("not the fields of this secret")
        secrets[name] = SecretEntry(secret.version, secret_path(name, own_namespace), fields)
    if not all(map(is_path, rendered)):
        raise ValueError("not a path inside the directory")
    for name, entry in secrets.items():
        if any(paths_collide(path, secret_file) for path in rendered for _, secret_file in entry.files()):
            secrets[name] = entry._replace(path=f"{RAW}/{entry.path}")
    former = update.former & secrets.keys()
    trials = before.trials
    if update.complete and not before.complete:
        trials = {name: version for name, version in (update.trials or {}).items() if name in secrets}
    after = Manifest(
        update.index, update.complete, secrets, dict(update.floors), rendered, update.store, former, trials=trials
    )
    return replace(after, written=_next_write_times(before, update))


def _next_write_times(before: Manifest, update: FilesUpdate) -> dict[str, int]:
    written = {name: at for name, at in before.written.items() if name in before.secrets and name not in update.changes}
    for name, secret in update.changes.items():
        if secret is not None and secret.written_ms:
            written[name] = secret.written_ms
    return written


def encode(manifest: Manifest) -> bytes:
    """Encode a manifest as JSON. To save space, lists follow the order of the sorted secret names."""
    secrets = {
        name: {"version": entry.version, "path": entry.path, "fields": list(entry.fields)}
        for name, entry in manifest.secrets.items()
    }
    body = {
        "format": FORMAT,
        "index": manifest.index,
        "complete": manifest.complete,
        "secrets": secrets,
        "floors": dict(manifest.floors),
        "rendered": dict(manifest.rendered),
        "store": manifest.store,
        "former": sorted(manifest.former),
        "started": None if manifest.started is None else dict(manifest.started),
    }
    if manifest.trials:
        body["trials"] = dict(manifest.trials)
    if manifest.written:
        body["written"] = [manifest.written.get(name) for name in sorted(secrets)]
    return json.dumps(body, separators=(",", ":")).encode("ascii")


def _check_integer(value: Any, low: int) -> int:
    """Return `value` if it is an integer of at least `low`. Raises ValueError."""
    if type(value) is not int or value < low:
        raise ValueError("not a count")
    return value


def _decode_entry(name: str, body: Any) -> SecretEntry:
    """Validate and decode one secret's entry, whose path must be the one that its name implies."""
    fields = body["fields"]
    path = body["path"]
    if type(fields) is not list or not 1 <= len(fields) <= names.MAX_FIELDS or len(set(fields)) != len(fields):
        raise ValueError("not a list of fields")
    if not all(type(item) is str and names.is_field(item) for item in fields):
        raise ValueError("not a list of fields")
    # The pod's namespace is unknown here, so accept the path both for the pod's own and for another one.
    namespace = name.partition("/")[0]
    if type(path) is not str or path.removeprefix(f"{RAW}/") not in (
        secret_path(name, namespace),
        secret_path(name, ""),
    ):
        raise ValueError("not the path of this secret")
    return SecretEntry(_check_integer(body["version"], 1), path, tuple(fields))


def _decode_started(body: Any) -> dict[str, int] | None:
    """Validate and decode `Manifest.started`, in which 0 is a valid version. Raises ValueError."""
    if body is None:
        return None
    if not all(map(names.is_secret, body.keys())):
        raise ValueError("not the name of a secret")
    return {name: _check_integer(version, 0) for name, version in body.items()}


def _decode_trials(body: Any) -> dict[str, int]:
    """Validate and decode `Manifest.trials`. Raises ValueError."""
    if not all(map(names.is_secret, body.keys())):
        raise ValueError("not the name of a secret")
    return {name: _check_integer(version, 1) for name, version in body.items()}


def _decode_by_position(body: Any, ordered: list[str]) -> dict[str, int]:
    """Decode a list that has a number or null for each of the `ordered` secrets."""
    return {
        name: _check_integer(version, 0) for name, version in zip(ordered, body, strict=True) if version is not None
    }


def decode(data: bytes) -> Manifest | None:
    """Decode a manifest, or return None if any part of it is invalid."""
    try:
        body = json.loads(data)
        if body["format"] != FORMAT or type(body["complete"]) is not bool:
            return None
        floors = {name: _check_integer(version, 1) for name, version in body["floors"].items()}
        secrets = {name: _decode_entry(name, entry) for name, entry in body["secrets"].items()}
        # A floor is the lowest acceptable version of a secret. No two secrets may have the same path.
        if not all(map(names.is_secret, floors)) or len({entry.path for entry in secrets.values()}) != len(secrets):
            return None
        rendered = {path: _check_integer(checksum, 0) for path, checksum in body.get("rendered", {}).items()}
        if not all(map(is_path, rendered)):
            return None
        store = body.get("store", "")
        former = frozenset(body.get("former", ()))
        if type(store) is not str or not former <= secrets.keys():
            return None
        index = _check_integer(body["index"], 0)
        started = _decode_started(body.get("started"))
        trials = _decode_trials(body.get("trials", {}))
        written = _decode_by_position(body["written"], sorted(secrets)) if "written" in body else {}
        return Manifest(index, body["complete"], secrets, floors, rendered, store, former, started, trials, written)
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return None


def load(directory: str) -> Manifest | None:
    """Read the manifest in a generation's directory. Return None if it is missing or invalid."""
    try:
        with open(f"{directory}/{FILE}", "rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError:
        return None
    return decode(data) if len(data) <= MAX_BYTES else None
