"""Computes which versions the application uses, which may be older than those in the files. It does no I/O.

A secret is pinned if the application reads it only at startup: as a variable, through a subPath of a replaced volume,
or in a pod that is restarted for changes or has only an init container. The application starts once the first set is
complete, so it uses the versions of that set. A container that restarts later reads newer ones without the sidecar
noticing. The reported version is therefore the oldest that may be in use, even if the files later return to the same
value.

A new version that changes nothing that the application uses counts as in use at once. It causes no restart, and does
not delay a rotation.

Other terms:

- `Manifest.started` has the version at startup of each secret that has changed since, or 0 if the secret was absent. It
  is None if those versions are unknown.
- A *former* secret has its value from a store that has since been recreated or restored, so its version cannot be
  compared with those of the current store.
- The *overlap fields* hold the previous and the next value of a field during a rotation.
"""

from collections.abc import Collection, Container, Iterable, Mapping
from typing import Final, NamedTuple

from raftsafe.sidecar.files.manifest import Manifest
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.settings.notify_rule import RESTART
from raftsafe.sidecar.settings.render_rules import ENVIRON, REPLACED, TEMPLATE, RenderRule
from raftsafe.sidecar.settings.replacement import Volume
from raftsafe.sidecar.wire import names

OVERLAP_SUFFIXES: Final = names.OVERLAP_SUFFIXES
"""The endings of the two fields that accompany each generated field in a rotation with overlap."""

Fields = Mapping[str, bytes]


class Usage(NamedTuple):
    """What a receipt reports about the application's use of its secrets."""

    started: Mapping[str, int] | None = None
    """The version at startup of each pinned secret that has changed since. None if unknown, or if nothing is pinned."""
    missing: tuple[str, ...] = ()
    """The secrets that a replacement pod would wait for."""


def restarts_on_change(settings: Settings) -> bool:
    """Return whether the pod has `notify: restart`."""
    return settings.notify is not None and settings.notify.kind == RESTART


def pinned_secrets(settings: Settings) -> tuple[str, ...]:
    """Return the names of the pinned secrets, or ALL_PINNED for all of them or for too many to list.

    An init container pins everything, unless a sidecar container follows it and keeps the files up to date.
    """
    if settings.mode == "init":
        return () if settings.followed else names.ALL_PINNED
    if restarts_on_change(settings):
        return names.ALL_PINNED
    pinned = {name for rule in settings.render if rule.format == ENVIRON for name in rule.secrets}
    pinned |= settings.replaced.pinned() if settings.replaced else set()
    return tuple(sorted(pinned)) if len(pinned) <= names.MAX_PINNED else names.ALL_PINNED


def named_secrets(settings: Settings, own_namespace: str) -> frozenset[str]:
    """Return the secrets that the pod's annotations and required references name. A new pod waits for each of them."""
    rendered = (name for rule in settings.render for name in rule.secrets)
    return names.qualified((*settings.secrets, *rendered), own_namespace).difference(settings.optional_secrets)


def needs_restart(
    settings: Settings, secret: str, old: Fields, new: Fields, own_namespace: str, changed_files: Collection[str]
) -> bool:
    """Return whether the application goes on using the old version of a pinned secret until it restarts.

    `changed_files` are the paths of the rendered files, including those for variables, that the update may change.
    """
    if not settings.render:  # nothing shows what the application uses
        return True
    if not changed_files:
        return not is_unused_change(settings, secret, old, new, own_namespace)
    changed_rules = (rule for rule in settings.render if rule.path in changed_files)
    if restarts_on_change(settings) or any(map(_may_pin_overlap, changed_rules)):
        return True
    # The application is not known to reload the files that have changed, so its current values must stay.
    return not _changes_only_overlap(old, new)


def _may_pin_overlap(rule: RenderRule) -> bool:
    """Return whether a container may get this file's overlap fields only at startup: as variables, or by a subPath."""
    volume = rule.replaces
    if not isinstance(volume, Volume):
        return rule.format in (ENVIRON, REPLACED)
    # Without optional sources and `items`, the required paths are the fields that are mounted with a subPath.
    if volume.required_paths and not any(source.optional or source.items for source in volume.sources):
        return any(path.endswith(OVERLAP_SUFFIXES) for path in volume.required_paths)
    return volume.pinned


def _changes_only_overlap(old: Fields, new: Fields) -> bool:
    changed = (field for field in old.keys() | new.keys() if old.get(field) != new.get(field))
    return all(field.endswith(OVERLAP_SUFFIXES) for field in changed)


def is_unused_change(settings: Settings, secret: str, old: Fields, new: Fields, own_namespace: str) -> bool:
    """Return whether the application can do without a change that leaves its variables and rendered files as they are.

    It may also read the files of a secret that `env` or `render` names, such as a certificate beside a password. So
    only the overlap fields of such a secret count as unused. A private secret has no files of its own."""
    if secret in settings.private_secrets:
        return True
    rendered = names.qualified((name for rule in settings.render for name in rule.secrets), own_namespace)
    if secret in rendered:
        return _changes_only_overlap(old, new)
    # A pod that lists its secrets uses all of them. Any other pod only happens to be granted this one.
    return not settings.secrets


def usage(settings: Settings, files: Manifest, own_namespace: str) -> Usage:
    """Return the versions that the application started with, and the secrets that are missing.

    Without pinned or replaced secrets, a pod reports nothing. A former secret counts as missing, because
    the current store would not deliver it to a new pod.
    """
    pinned_names = names.qualified(pinned_secrets(settings), own_namespace)
    if not pinned_names and not settings.replaced:
        return Usage()
    # The secrets that the pod names, and that the current store has not delivered.
    missing = named_secrets(settings, own_namespace) - (files.secrets.keys() - files.former)
    if any(rule.format == TEMPLATE and not rule.secrets for rule in settings.render):
        missing |= files.former  # the template may need any of them, and a new pod would not get them
    if files.started is None or not pinned_names:
        return Usage(None, tuple(sorted(missing)))
    started = {name: version for name, version in files.started.items() if names.is_pinned(pinned_names, name)}
    return Usage(started, tuple(sorted(missing)))


def next_started_versions(
    before: Manifest, after: Manifest, changed: Collection[str], reduced: Collection[str] = ()
) -> Mapping[str, int] | None:
    """Compute `Manifest.started` for the next generation. `changed` are the secrets that differ or are removed.

    The `reduced` secrets lose a field, and so differ from what the application started with under the same version.
    """
    # The application has not started yet, so it will read the new versions.
    if not before.complete:
        return {}
    if before.started is None:
        return None
    old = before.versions()
    new = after.versions()
    # A secret that has changed before keeps its first entry.
    started = {name: old.get(name, 0) for name in changed} | dict(before.started)
    if started and _is_from_former_store(before, after, started):
        return None
    # A store on restored volumes has another value under the number that the application started with.
    replaced = {name for name in changed if name not in reduced and name in old and old[name] == new.get(name)}
    if any(started[name] == old[name] for name in replaced):
        return None
    differing = {*reduced, *(name for name, version in before.started.items() if version == old.get(name))}
    return {name: version for name, version in started.items() if version != new.get(name, 0) or name in differing}


def started_versions_after_loss(files: Manifest, lost: Iterable[str]) -> Mapping[str, int] | None:
    """Compute `Manifest.started` after the files of the `lost` secrets were deleted from the current generation."""
    if files.started is None or not files.complete:
        return files.started
    return {name: files.secrets[name].version for name in lost} | dict(files.started)


def _is_from_former_store(before: Manifest, after: Manifest, names: Container[str]) -> bool:
    """Return whether the version of any of these secrets comes from a store that has since been replaced.

    That is true of all secrets if the store changes between the two manifests, and of those that `before` lists as
    former.
    """
    return before.store not in ("", after.store) or any(name in names for name in before.former)
