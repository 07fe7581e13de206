"""Declares a secret's *attributes*: its properties other than fields and grants, such as its validity window and
rotation settings. Requests, responses, commands and records all carry the same type.

To add an attribute, add a field to `Attributes`, marked `since_level(LEVEL)` with a new storage level, and its rules to
`merge`. The API, the log, snapshots, backups, restore and undo then include it.
"""

import operator
from collections.abc import Mapping
from typing import Annotated, Any, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from raftsafe.model.basic import END, Duration, FieldName, Millis, Workload, milliseconds, since_level
from raftsafe.model.errors import Rejected
from raftsafe.model.levels import Level

PREVIOUS_SUFFIX = ".previous"
NEXT_SUFFIX = ".next"
MAX_GENERATED: Final = 16
"""With their .previous and .next fields, these take 48 of a secret's 64 fields."""
MAX_PATTERN: Final = 256
_Pattern = Annotated[
    str, Meta(max_length=MAX_PATTERN, pattern=f"^[ -~]+{END}", examples=["[A-Za-z0-9]{32}", "bytes:32", "base64:32"])
]
Patterns = Annotated[
    dict[FieldName, _Pattern],
    Meta(min_length=1, max_length=MAX_GENERATED, description="Field name -> the pattern that the store generates."),
]
_DURATION_HINT: Final = Meta(extra={"hint": "a duration of at least 1s, for example 30d, 1h30m or 720h0m0s"})
_RotateEvery = Annotated[Duration, _DURATION_HINT, Meta(description="How often the generated fields are rotated.")]
_Overlap = Annotated[
    Duration,
    _DURATION_HINT,
    Meta(description="Adds FIELD.next and FIELD.previous. How long previous is kept after all pods use the new value."),
]
_RotateCanary = Annotated[bool, Meta(description="Rotations go through a canary.")]
_AlwaysCanary = Annotated[
    bool,
    Meta(
        description="true: every new value goes through a canary, unless its write has no_canary. false: only a write "
        "that asks for a canary gets one. null: like true while the secret is `verified`. Omitted: unchanged."
    ),
]
_Applier = Annotated[
    Workload,
    Meta(extra={"hint": "namespace/serviceaccount, without wildcards"}),
    Meta(description="The service account whose pods get each new version first, and must confirm it through verify."),
]


class Attributes(Struct, frozen=True, kw_only=True):
    """A secret's attributes, or a change to them. In a change, UNSET keeps a value and None clears it. A record has no
    UNSET.
    """

    not_before_ms: Millis | UnsetType | None = UNSET
    expires_ms: Millis | UnsetType | None = UNSET
    generate: Annotated[Patterns | UnsetType | None, since_level(Level.SECRET_ROTATION)] = UNSET
    rotate_every: Annotated[_RotateEvery | UnsetType | None, since_level(Level.SECRET_ROTATION)] = UNSET
    overlap: Annotated[_Overlap | UnsetType | None, since_level(Level.SECRET_ROTATION)] = UNSET
    rotate_canary: Annotated[_RotateCanary | UnsetType | None, since_level(Level.SECRET_ROTATION)] = UNSET
    applier: Annotated[_Applier | UnsetType | None, since_level(Level.APPLICATIONS)] = UNSET
    always_canary: Annotated[_AlwaysCanary | UnsetType | None, since_level(Level.ALWAYS_CANARY)] = UNSET

    def given(self) -> dict[str, Any]:
        """Return the attributes that are not UNSET, by name, without the fields of a subclass."""
        values = _VALUES(self)
        if values == _OMITTED:  # the common case
            return {}
        return {name: value for name, value in zip(NAMES, values, strict=True) if value is not UNSET}

    def shown(self) -> dict[str, Any]:
        """Return the attributes for a response or an audit line: those with a value, and cleared window bounds."""
        if self is NONE:
            return _NONE_SHOWN.copy()
        return {name: value for name, value in self.given().items() if value is not None or name in _NONE_SHOWN}

    def over(self, current: Attributes) -> Attributes:
        """Return `current` with this change applied, without validation. Use `merge` for anything that is stored."""
        given = self.given()
        return Attributes(**current.given() | given) if given else current

    def with_always_canary(self, setting: bool | UnsetType | None) -> Attributes:
        """Return the attributes of a record with this `always_canary`."""
        changed = Attributes(always_canary=None if setting is UNSET else setting).over(self)
        return NONE if changed == NONE else changed

    def or_always_canary(self, other: Attributes) -> Attributes:
        """Return the attributes of a record, with the `always_canary` of `other` if that has one."""
        return self.with_always_canary(other.always_canary) if isinstance(other.always_canary, bool) else self

    @property
    def removes_always_canary(self) -> bool:
        """Return whether this change sets `always_canary` to false, or clears it."""
        return self.always_canary is None or self.always_canary is False

    def requires_canary(self, *, verified: bool) -> bool:
        """Return whether each change is tried without being asked to, given whether a workload verifies the secret."""
        return self.always_canary if isinstance(self.always_canary, bool) else verified

    @property
    def tries_rotations(self) -> bool:
        """Return whether these attributes ask for a canary for each step of a rotation."""
        return bool(self.rotate_canary or self.always_canary)

    @property
    def window(self) -> tuple[int | None, int | None]:
        """Return the start and the end of the validity window, with None for an open bound."""
        begin = self.not_before_ms
        end = self.expires_ms
        return None if begin is UNSET else begin, None if end is UNSET else end

    @property
    def start_ms(self) -> int:
        """Return the first moment of the validity window, or 0 if it has no start."""
        return self.not_before_ms or 0

    @property
    def end_ms(self) -> int | None:
        """Return the first moment after the validity window, or None if it has no end."""
        return None if self.expires_ms is UNSET else self.expires_ms

    def starts_after(self, at_ms: int) -> bool:
        return at_ms < self.start_ms

    def has_expired(self, at_ms: int) -> bool:
        return (end_ms := self.end_ms) is not None and end_ms <= at_ms

    def is_within_window(self, at_ms: int) -> bool:
        return not self.starts_after(at_ms) and not self.has_expired(at_ms)

    @property
    def patterns(self) -> Mapping[str, str]:
        """Return the pattern of each generated field."""
        return self.generate or {}

    @property
    def reserved(self) -> set[str]:
        """Return the .previous and .next field names.

        Only the store writes them, even without overlap, because a rollback can bring them back.
        """
        return {field + suffix for field in self.patterns for suffix in (PREVIOUS_SUFFIX, NEXT_SUFFIX)}

    @property
    def companions(self) -> set[str]:
        """Return the names of the fields that overlap adds, or none without overlap."""
        return self.reserved if self.overlap else set()

    @property
    def period_ms(self) -> int:
        """Return the time between scheduled rotations, or 0 without a schedule."""
        return milliseconds(self.rotate_every) if self.rotate_every else 0

    @property
    def overlap_ms(self) -> int:
        """Return how long the previous value is kept, or 0 without overlap."""
        return milliseconds(self.overlap) if self.overlap else 0


NAMES: Final = Attributes.__struct_fields__
_VALUES: Final = operator.attrgetter(*NAMES)
_OMITTED: Final = (UNSET,) * len(NAMES)
KEPT: Final = Attributes()
"""The change that keeps every attribute. `request.over(KEPT)` extracts the attributes from a request."""
NONE: Final = Attributes(**dict.fromkeys(NAMES))
"""The attributes of a secret that has none, and the change that clears all."""
RECIPE: Final = ("generate", "rotate_every", "overlap", "rotate_canary")
"""The rotation settings. They say where fields come from, so a write of all fields also replaces all of these."""
WINDOW_KEPT: Final = Attributes(**dict.fromkeys(RECIPE))
"""The change that clears the rotation settings, and keeps the validity window, the applier and `always_canary`."""
ONLY_APPLIER_KEPT: Final = Attributes(**{name: None for name in NAMES if name not in ("applier", "always_canary")})
"""The default change of a put. It clears everything but the applier, whose removal needs the permission to grant, and
`always_canary`."""
_NONE_SHOWN: Final[dict[str, Any]] = {"not_before_ms": None, "expires_ms": None}


def merge(current: Attributes, change: Attributes, subject: str = "") -> Attributes:
    """Return `current` with `change` applied. Raises Rejected if the resulting attributes contradict each other.

    The store passes the secret's name as `subject`; those messages are replicated, so their wording must never change.
    Without it, this validates a request before it is proposed.
    """
    merged = change.over(current)
    begin, end = merged.window
    if begin is not None and merged.has_expired(begin):
        if not subject:
            raise Rejected("expires_ms is not after not_before_ms", hint="set an end time that is after the start time")
        message = f"{subject} would end (at {end} ms) before it begins (at {begin} ms)"
        raise Rejected(message, hint="give both not_before_ms and expires_ms")
    if merged.generate is None and (merged.rotate_every or merged.overlap or merged.rotate_canary):
        raise Rejected(f"{subject or 'the secret'} has no generated field to rotate", hint="give generate too")
    # Return the constant itself, because callers test for it with `is`.
    return NONE if merged == NONE else merged
