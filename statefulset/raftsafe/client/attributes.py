"""Converts between a secret's attributes and their spellings in options, apply files, SafeSecrets and messages.

All spellings are derived from the names in model/attributes.py. A name that ends in `_ms` is a point in time.

`RECIPE` has the attributes that are rotation settings. In a *change* of attributes, UNSET keeps a value and None clears
it. `given()` returns those that are not UNSET.
"""

import re
import time
from collections.abc import Mapping
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.client import timestamps
from raftsafe.model import durations
from raftsafe.model.attributes import NAMES, NONE, RECIPE, Attributes
from raftsafe.model.errors import LOCAL_READ, WITH_SAFE
from raftsafe.terminal import output

_IMPLIED: Final = ("generate", "rotate_canary")
"""Attributes without an option of their own. The options for fields and canaries set them: see `with_patterns`."""
OPTION_NAMES: Final = {name: name.removesuffix("_ms").replace("_", "-") for name in NAMES if name not in _IMPLIED}
"""The option of each attribute, without the leading dashes. It is also the key in an apply file."""
_SPEC_KEYS: Final = {name: re.sub("-(.)", lambda match: match[1].upper(), word) for name, word in OPTION_NAMES.items()}
"""The camelCase key of each attribute in a SafeSecret."""
_SHOWN_SEPARATELY: Final = ("not_before_ms", "expires_ms", "always_canary", *RECIPE)
"""Attributes that `describe` does not list individually, because they are shown in other forms."""
_OPTIONS: Final = OPTION_NAMES | {"if_version": "if-version", "keep_window": "keep-window", "no_canary": "no-canary"}
_REQUEST_KEY: Final = rf"\b(?:{'|'.join(name for name in _OPTIONS if '_' in name)})\b"
_DATE: Final = "[0-9]{4}-[0-9]{2}-[0-9]{2}"
_SAFE_HINT_SUFFIX: Final = re.escape(WITH_SAFE) + r"[^)]*\)$"


def is_time(name: str) -> bool:
    return name.endswith("_ms")


def parse_time(text: str, *, end: bool) -> int | None:
    """Convert a time with a zone, or a UTC date, to milliseconds since the epoch. Returns None for any other text.

    A date such as 2027-01-31 means its first millisecond, or with `end` its last, so a range includes both dates.
    """
    if re.fullmatch(_DATE, text):
        text += "T23:59:59.999Z" if end else "T00:00Z"
    return timestamps.milliseconds(text)


def is_end(name: str) -> bool:
    """Return whether a date in this attribute means the end of that day."""
    return name == "expires_ms"


def with_option_names(text: str, prefix: str = "--") -> str:
    """Replace the request keys in a node's message with command-line options.

    Pass "" as `prefix` to get the keys of an apply file instead.
    """
    # A node's hints address both API clients and users of `safe`. Keep one wording, with the options of `safe`.
    text = re.sub(_SAFE_HINT_SUFFIX, "", text).replace(LOCAL_READ, "--local")
    return re.sub(_REQUEST_KEY, lambda match: prefix + _OPTIONS[match.group()], text)


def with_spec_keys(text: str) -> str:
    """Replace the request keys in a node's message with the keys of a SafeSecret."""
    return re.sub(_REQUEST_KEY, lambda key: f"spec.{_SPEC_KEYS[key[0]]}" if key[0] in _SPEC_KEYS else key[0], text)


def validity(attributes: Attributes) -> str:
    """Describe the period in which workloads receive the secret, or when it expired."""
    start, end = attributes.window
    if start is None and end is None:
        return "always"
    if end is not None and attributes.has_expired(int(time.time() * 1000)):
        return f"expired {output.when(end)}"
    bounds = [f"{word} {output.when(ms)}" for word, ms in (("from", start), ("until", end)) if ms is not None]
    return " ".join(bounds)


def describe(attributes: Attributes) -> list[tuple[str, str]]:
    """Return (label, text) rows for the validity period and for each other attribute that is set."""
    others = {
        name: value for name, value in attributes.given().items() if name not in _SHOWN_SEPARATELY and value is not None
    }
    rest = [(OPTION_NAMES[name], _as_text(name, value)) for name, value in others.items()]
    return [("valid", validity(attributes)), *rest]


def _as_text(name: str, value: Any) -> str:
    return output.when(value) if is_time(name) else str(value)


def changes(change: Attributes) -> list[str]:
    """Describe each attribute that a patch sets or clears, as in "expires cleared"."""
    return [f"{OPTION_NAMES.get(name, name)} {_describe_change(value)}" for name, value in change.given().items()]


def _describe_change(value: object) -> str:
    if value is False:
        return "turned off"
    return "cleared" if value is None else "set"


def rotates(change: Attributes) -> bool:
    """Return whether a change includes rotation settings, in which case the store generates the fields."""
    return not change.given().keys().isdisjoint(RECIPE)


def with_patterns(change: Attributes, patterns: Mapping[str, str], canary: bool) -> Attributes:
    """Return `change` with the patterns of the generated fields added, if there are any.

    `canary` means that the write goes to a few pods first. Later rotations of the secret then do so too.
    """
    if not patterns:
        return change
    return replace(change, generate=dict(patterns), **({"rotate_canary": True} if canary else {}))


def to_spec(attributes: Attributes) -> dict[str, Any]:
    """Convert the attributes that are set to the keys and values of a SafeSecret's spec."""
    given = {name: value for name, value in attributes.given().items() if value is not None}
    keys = {"generate": "generate", **_SPEC_KEYS}
    return {
        key: output.when(given[name]) if is_time(name) else given[name] for name, key in keys.items() if name in given
    }


def from_spec(spec: Mapping[str, Any]) -> Attributes:
    """Convert a SafeSecret's spec to attributes. Raises ValueError with a message for users.

    Attributes that the spec omits are cleared, except for the applier and `alwaysCanary`: like the grants, they stay
    unchanged. An empty applier removes it.
    """
    values = {name: _from_spec_value(name, spec.get(key)) for name, key in _SPEC_KEYS.items()}
    values["applier"] = UNSET if spec.get("applier") is None else spec["applier"] or None
    if spec.get("alwaysCanary") is None:  # `safe seal` prints a whole manifest, and the option is easily forgotten
        values["always_canary"] = UNSET
    return with_patterns(replace(NONE, **values), spec.get("generate") or {}, bool(spec.get("canary")))


def _from_spec_value(name: str, value: Any) -> Any:
    """Convert one value of a spec to its stored form. Raises ValueError."""
    if value is None:
        return None
    if name in durations.ATTRIBUTES:
        try:
            return durations.to_stored(str(value))
        except ValueError as error:
            raise ValueError(f"spec.{_SPEC_KEYS[name]}: {error}") from None
    return _parse_spec_time(name, str(value)) if is_time(name) else value


def _parse_spec_time(name: str, text: str) -> int:
    """Parse a date or time from a spec into ms since the epoch. Raises ValueError with a message for users."""
    key = _SPEC_KEYS[name]
    if timestamps.lacks_zone(text):
        raise ValueError(f"spec.{key} has no time zone; {timestamps.ZONE_HINT}")
    ms = parse_time(text, end=is_end(name))
    if ms is None:
        raise ValueError(f"spec.{key} is not a time; use for example 2030-01-31 or 2030-01-31T12:00:00Z")
    return ms
