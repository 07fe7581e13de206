"""Detects manual changes by comparing each object with its last applied configuration. Performs no I/O."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftsafe.kube.ownership import last_applied
from raftsafe.model.kube.documents import Document

IGNORED_KEYS: Final = ("apiVersion", "kind", "metadata", "status")
"""The top-level keys of an object that are not part of its desired state."""
_QUANTITY: Final = re.compile(r"([0-9]+)(m|[kMGTPE]?|[KMGTPE]i)")
"""A Kubernetes quantity. The API server normalizes its spelling: 1024Mi becomes 1Gi."""


def changed_objects(documents: Mapping[str, Document]) -> Sequence[str]:
    """Return the names of the objects that changed since `kubectl apply`. Scaling does not count as a change."""
    names = []
    for name, live in documents.items():
        applied = {key: value for key, value in last_applied(live).items() if key not in IGNORED_KEYS}
        (applied.get("spec") or {}).pop("replicas", None)
        if not _contains(live, applied):
            names.append(name)
    return names


def _contains(live: Any, applied: Any) -> bool:
    """Return whether the live value contains everything in the applied value.

    Equality would be too strict, because the API server adds defaults and drops empty values.
    """
    if isinstance(applied, dict):
        return all(_contains((live or {}).get(key), value) for key, value in applied.items())
    if isinstance(applied, list):
        items = live or []
        return len(items) == len(applied) and all(map(_contains, items, applied, strict=True))
    # Scalars match if they are equal, are both empty, or are the same quantity in different spellings.
    return bool(live == applied or not (live or applied)) or _milli_units(live) == _milli_units(applied) != 0


def _milli_units(text: Any) -> int:
    """Parse a Kubernetes quantity into thousandths of its base unit. Return 0 if it is not a quantity."""
    match = _QUANTITY.fullmatch(text) if isinstance(text, str) else None
    if match is None:
        return 0
    prefix = match[2].removesuffix("i")
    power = 0 if prefix in ("", "m") else "KMGTPE".index(prefix.upper()) + 1
    factor = 1 if prefix == "m" else 1000 * (1024 if match[2].endswith("i") else 1000) ** power
    return int(match[1]) * factor
