"""Decides whether a spec's values get a canary, and keeps `alwaysCanary` from an older safe-control. Pure.

A safe-control before 0.11.0 never writes the status field `hasAlwaysCanary`, and would give the values of such a spec
to all pods untried. So base/crd.yaml refuses the key while the field is absent, and lets the spec count as stored only
while the field is true.
"""

from collections.abc import Mapping
from typing import Any, Final

from msgspec import UNSET, UnsetType

from raftsafe.model.api.answers import Secret

_FIELD: Final = "hasAlwaysCanary"


def has_canary(spec: Mapping[str, Any], stored: Secret | None, now_ms: int) -> bool:
    """Return whether the spec's values are written with a canary.

    The store refuses to add one for safe-control, whose status must follow the outcome.
    """
    if spec.get("canary"):
        return True
    if stored is None:  # a first version is never tried
        return False
    if stored.has_expired(now_ms) and not (stored.canary and stored.canary.state == "running"):
        return False  # the present value serves no pod, so there is nothing to protect
    return bool(spec.get("alwaysCanary", stored.always_canary or stored.verified))


def setting(spec: Mapping[str, Any], stored: Secret | None) -> bool | UnsetType | None:
    """Return the `always_canary` to write.

    `safe seal` prints a whole manifest, so the key is easily forgotten, and its absence must never cost a canary. It
    leaves a stored true alone, and clears a stored false.
    """
    if "alwaysCanary" in spec:
        return bool(spec["alwaysCanary"])
    return None if stored is not None and stored.always_canary is False else UNSET


def with_note(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return `status` with the field, which shows that a safe-control that knows the key manages the resource."""
    return {_FIELD: False, **status}


def accepted_note(spec: Mapping[str, Any]) -> dict[str, bool]:
    """Return the field for a spec that the store has just accepted."""
    return {_FIELD: bool(spec.get("alwaysCanary"))}
