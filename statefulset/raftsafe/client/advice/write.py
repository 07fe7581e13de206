"""A write of a secret, with the facts that the rules about it share. Pure."""

import functools
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import CANARY_ADDED, AppliedSecret, Written
from raftsafe.model.api.requests import Declared, Patch, Put
from raftsafe.model.attributes import NONE, ONLY_APPLIER_KEPT, WINDOW_KEPT, Attributes

Answer = Written | AppliedSecret
"""The store's response to a put or a patch, or to one secret of an apply."""
_SEALING_BYTES: Final = 4 + 32 + 16
"""What sealing adds to a value: the key's ID, the encapsulated key and the tag."""


class Write(msgspec.Struct, frozen=True, dict=True):
    """One request, with the secret that it changes."""

    name: str
    request: Put | Patch | Declared
    stored: Secret | None
    """None if it does not exist, or cannot be read. A write inherits the grants and attributes of a deleted one too."""
    generated: Mapping[str, str] = {}
    """The patterns that the user gave, by field. The command or the store draws their values."""
    allows_empty: bool = False
    is_safesecret: bool = False
    is_dry_run: bool = False

    def __repr__(self) -> str:
        return f"Write({self.name!r})"  # the request has values

    @property
    def is_patch(self) -> bool:
        return isinstance(self.request, Patch)

    @property
    def is_put(self) -> bool:
        return isinstance(self.request, Put)

    @property
    def has_canary(self) -> bool:
        """Whether it asks for a canary, or the stored secret does."""
        stored = self.stored
        is_required = stored is not None and self.request.lacks_canary(stored, verified=stored.verified)
        return self.request.canary or is_required

    @property
    def values(self) -> dict[str, bytes]:
        """The values that are not sealed, by field. In a patch, None stands for a removal."""
        return {field: value for field, value in self.request.fields.items() if value is not None}

    @property
    def writes_fields(self) -> bool:
        """False for a patch that changes only settings."""
        return not self.is_patch or bool(self.request.fields)

    @property
    def grants(self) -> Sequence[str] | None:
        """The grants that it sets; None if it keeps them."""
        return None if isinstance(self.request, Patch) else self.request.grants

    @functools.cached_property
    def attributes(self) -> Attributes:
        """The attributes that the secret has afterwards."""
        # `a.over(b)` takes from b whatever a leaves unset.
        current = (self.stored or NONE).over(NONE)
        if self.is_patch:
            inherited = current
        elif isinstance(self.request, Put) and not self.request.keep_window:
            inherited = ONLY_APPLIER_KEPT.over(current)
        else:
            inherited = WINDOW_KEPT.over(current)
        return self.request.over(inherited)

    @functools.cached_property
    def sizes(self) -> dict[str, int]:
        """The size of each value in the request, sealed or not."""
        sizes = {field: len(value) for field, value in self.values.items()}
        if isinstance(self.request, Declared):
            for field, sealed in self.request.sealed.items():
                sizes[field] = unsealed_size(sealed)
        return sizes

    @functools.cached_property
    def old_sizes(self) -> dict[str, int]:
        """The size of each field that pods have had, without the .next and .previous fields."""
        if self.stored is None or self.stored.deleted:
            return {}
        reserved = self.stored.reserved
        return {field.name: field.size for field in self.stored.fields if field.name not in reserved}

    @functools.cached_property
    def removed(self) -> list[str]:
        """The fields that a patch removes by name, or that any other write leaves out."""
        if self.is_patch:
            return sorted(field for field, value in self.request.fields.items() if value is None)
        return sorted(self.old_sizes.keys() - self.sizes.keys() - self.request.patterns.keys())

    @property
    def added_grants(self) -> list[str]:
        old_grants = frozenset(self.stored.grants if self.stored is not None else ())
        return [grant for grant in self.grants or () if grant not in old_grants]

    def changes_values(self, answer: Answer) -> bool:
        """Return whether it has replaced the values of an existing secret, or in a dry run may replace them."""
        if isinstance(answer, AppliedSecret):
            revives_deleted = answer.result == "created" and answer.version > 1
            return revives_deleted or answer.result in ("updated", "unknown")
        return answer.version > 1 and self.writes_fields

    @property
    def sets_rotation(self) -> bool:
        return bool(self.request.rotate_every or self.request.applier)

    def may_be_missed(self, answer: Answer) -> bool:
        """Return whether a workload that uses the Kubernetes Secret of this name misses it, or its rotations."""
        return self.sets_rotation or (self.changes_values(answer) and not answer.undone)

    def concerns_applier(self, answer: Answer) -> bool:
        """Return whether it waits for an applier, or sets one or what one acts on."""
        if answer.in_progress and answer.in_progress.applier:
            return True
        if not self.attributes.applier:
            return False
        request = self.request
        return bool(request.applier or request.expires_ms or request.generate or request.rotate_every)


def has_changed(answer: Answer) -> bool:
    return isinstance(answer, Written) or answer.result != "unchanged"


def has_added_canary(answer: Answer) -> bool:
    """Return whether the store has begun a canary that the write did not ask for."""
    return any(warning.code == CANARY_ADDED for warning in answer.warnings)


def awaits_release(answer: Answer, *, canary: bool) -> bool:
    """Return whether pods keep an older version than the written one. `canary` means that one was requested."""
    progress = answer.in_progress
    if answer.undone:
        return False
    if progress and progress.applier == "waiting":
        return True
    return canary and not answer.untried


def unsealed_size(sealed: str) -> int:
    """Return the size of a sealed value, which needs no key: after the dot, four characters encode three bytes."""
    _, _, encoded = sealed.partition(".")
    sealed_bytes = len(encoded.rstrip("=")) * 3 // 4
    return sealed_bytes - _SEALING_BYTES
