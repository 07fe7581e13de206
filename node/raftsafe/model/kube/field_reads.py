"""Reads from a pod's spec which fields of each secret its application gets. Pure.

A pod either names the fields that it reads, or gets all of them. Where it names some, it is assumed not to read the
others from the plain files that it may also have.
"""

import bisect
import functools
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from raftsafe.model.field_changes import Reading
from raftsafe.model.kube import pods, weight
from raftsafe.model.kube.pod import Pod
from raftsafe.sidecar.settings import render_rules, replacement
from raftsafe.sidecar.settings.render_rules import ALL_FIELDS, RenderRule
from raftsafe.sidecar.settings.replacement import Replacement, Volume
from raftsafe.sidecar.wire import names

_SETTINGS: Final = (replacement.VARIABLE, "SAFE_RENDER", "SAFE_ENV")
_LOOKUP: Final = re.compile(
    r"""\bsecret\(\s*["'](?P<secret>[a-z0-9./-]+)["']\s*(?:,\s*["'](?P<field>[\w.-]+)["']\s*)?\)|\bsecrets?\b"""
)
"""Matches each use of a secret in a template. The groups are set if it is a call with literal arguments."""
_TAG: Final = re.compile(r"\{[{%](.*?)(?:[%}]\}|\Z)", re.DOTALL)
_MAX_CACHED_CHARS: Final = 16 << 10
_MAX_PAIRS: Final = 4096
"""A subPath of a projected volume may be a field of any of its secrets. With more such pairs, a pod counts as getting
all fields.
"""
_MAX_SIDECARS: Final = 8
"""A pod with more sidecars counts as mounting its volumes whole. The webhook adds at most two."""

_Reference = tuple[str, str]
"""A secret or EVERY, and one of its fields or ALL_FIELDS."""


@dataclass(frozen=True)
class FieldReads:
    """What one pod gets of all its secrets."""

    referenced: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The fields, or ALL_FIELDS, by secret. EVERY stands for all secrets that are not `private`."""
    private: frozenset[str] = frozenset()
    """The secrets that have no plain files."""

    def of(self, secret: str) -> Reading:
        fields = self.referenced.get(secret, frozenset())
        has_plain_files = secret not in self.private and (not fields or names.EVERY in self.referenced)
        return Reading(fields - {ALL_FIELDS}, gets_all=ALL_FIELDS in fields or has_plain_files)

    def reduced_to(self, secret: str) -> FieldReads:
        """Keep only what `of` needs for one secret. Far more fields than a secret can have count as all of them."""
        kept = {name: self.referenced[name] for name in (secret, names.EVERY) if name in self.referenced}
        light = {name: frozenset({ALL_FIELDS}) if weight.is_heavy(fields) else fields for name, fields in kept.items()}
        return FieldReads(light, self.private & {secret})


def parse(pod: Pod, store: str) -> FieldReads:
    """Return what a Pod object gets through its sidecars of this store."""
    settings = tuple(tuple(env.get(name, "") for name in _SETTINGS) for env in pods.environments(pod, store))
    mounted = frozenset(_mounted_paths(pod) if len(settings) <= _MAX_SIDECARS else ())
    size = sum(len(text) + 1 for texts in (*settings, mounted) for text in texts)
    read = _parse if size <= _MAX_CACHED_CHARS else _parse.__wrapped__
    return read(pod.metadata.namespace, settings, mounted)


@functools.lru_cache(maxsize=64)  # the replicas of a workload share one result
def _parse(namespace: str, settings: tuple[tuple[str, ...], ...], mounted: frozenset[str]) -> FieldReads:
    references: list[_Reference] = []
    private: set[str] = set()
    for values in settings:
        env = dict(zip(_SETTINGS, values, strict=True))
        references += (reference for rule in pods.rules_of(env) for reference in _in_rule(rule))
        if replaced := pods.replacement_of(env):
            references += _in_replacement(replaced, mounted)
            private.update(replaced.private)
    referenced: dict[str, set[str]] = {}
    for secret, name in references:
        (full_name,) = names.qualified([secret], namespace)
        referenced.setdefault(full_name, set()).add(name)
    return FieldReads({secret: frozenset(fields) for secret, fields in referenced.items()}, frozenset(private))


def _mounted_paths(pod: Pod) -> Iterator[str]:
    """Yield VOLUME or VOLUME/PATH for each mount of a replaced volume. An expression could name any path."""
    for container in pod.spec.all_containers:
        for mount in container.volume_mounts:
            parts = (mount.sub_path or mount.sub_path_expr).split("/")
            if parts[0] == replacement.VOLUMES:
                parts = parts[1:] if mount.sub_path else parts[1:2]
                yield "/".join(part for part in parts if part not in ("", ".", "..data"))


def _in_replacement(replaced: Replacement, mounted: frozenset[str]) -> Iterator[_Reference]:
    for sources in replaced.containers.values():
        yield from ((source.secret, source.key or ALL_FIELDS) for source in sources if source.secret)
    paths: dict[str, set[str]] = {}
    for name, _, path in (each.partition("/") for each in mounted):
        paths.setdefault(name, set()).add(path)
    for name, volume in replaced.volumes.items():
        yield from _in_volume(volume, paths.get(name, {""}))
    # `raftsafe.io/secrets` lists these in order to get their plain files too.
    yield from ((secret, ALL_FIELDS) for secret in replaced.referenced().difference(replaced.private))


def _in_volume(volume: Volume, paths: set[str]) -> Iterator[_Reference]:
    """Yield the fields whose files are within the mounted `paths`, in which "" is the whole volume."""
    unlisted = {source.secret for source in volume.sources if not source.items}
    fields = paths if len(unlisted) == 1 or len(unlisted) * len(paths) <= _MAX_PAIRS else {""}
    yield from ((secret, path or ALL_FIELDS) for secret in unlisted for path in fields)
    lengths = sorted(set(map(len, paths)))
    for source in volume.sources:
        for item in source.items:
            ends = lengths[: bisect.bisect_right(lengths, len(item.path))]
            if "" in paths or any(item.path[end : end + 1] in ("", "/") and item.path[:end] in paths for end in ends):
                yield source.secret, item.key


def _in_rule(rule: RenderRule) -> Iterable[_Reference]:
    if rule.variables:
        return [(variable.secret, variable.field or ALL_FIELDS) for variable in rule.variables]
    if rule.format == render_rules.TEMPLATE and rule.template:
        lookups = [lookup for code in _TAG.findall(rule.template) for lookup in _LOOKUP.finditer(code)]
        if all(lookup["secret"] for lookup in lookups):
            return [(lookup["secret"], lookup["field"] or names.PLAIN_FIELD) for lookup in lookups]
    return [(secret, ALL_FIELDS) for secret in rule.secrets or [names.EVERY]]
