"""Writes the status field by which the CRD keeps `alwaysCanary` from a safe-control that would ignore it. Pure.

A safe-control before 0.11.0 never writes the field, and would give the values of such a spec to all pods untried. So
base/crd.yaml refuses the key while the field is absent, and lets the spec count as stored only while the field is true.
"""

from collections.abc import Mapping
from typing import Any, Final

_FIELD: Final = "hasAlwaysCanary"


def with_note(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return `status` with the field, which shows that a safe-control that knows the key manages the resource."""
    return {_FIELD: False, **status}


def accepted_note(spec: Mapping[str, Any]) -> dict[str, bool]:
    """Return the field for a spec that the store has just accepted."""
    return {_FIELD: bool(spec.get("alwaysCanary"))}
