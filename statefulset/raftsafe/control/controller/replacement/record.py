"""Defines the replacement state that is stored in a ConfigMap between steps. Pure.

It lets any replica of safe-control, or `safe replace`, take the next step. The ConfigMap's resourceVersion prevents two
of them from replacing two members at once. The field names of Outage and Replacement are stored keys.
"""

import dataclasses
import json
from collections.abc import Mapping
from typing import Any, Final

STATE: Final = "state"
"""The ConfigMap's key for the outages and the current replacement, as JSON."""
ZONES: Final = "zones"
"""The key that exists while a zone holds an avoidable majority. Store nodes mount it, and export it as a metric."""
_VOLUMES: Final = "volumes"
"""The key that exists while a restart would lose the volumes of a quorum. Store nodes export it in the same way. Every
other key is a pod's name, with a note for operators.
"""


@dataclasses.dataclass(frozen=True, slots=True)
class Outage:
    """The period for which a member has been missing."""

    machine: str
    """The name of the failed Kubernetes node."""
    since: float
    """When the member was first found missing there, in Unix seconds."""


@dataclasses.dataclass(frozen=True, slots=True)
class Replacement:
    """A replacement that has been decided."""

    member: str
    pod: str
    """The UID of the pod to delete, or "" if the pod is not scheduled."""
    claim: str
    """The UID of the PVC to delete, or "" if the volume is reused."""
    apart: bool
    """Whether the new pod must not share a Kubernetes node with another member."""
    manual: bool
    """Whether `safe replace` started it."""
    at: float
    """When it was decided, in Unix seconds."""


@dataclasses.dataclass(frozen=True, slots=True)
class Record:
    """The content of the ConfigMap. `outages` and `notes` are keyed by pod name."""

    outages: Mapping[str, Outage] = dataclasses.field(default_factory=dict)
    current: Replacement | None = None
    notes: Mapping[str, str] = dataclasses.field(default_factory=dict)
    zones: str = ""
    """Describes a zone that holds a majority while another is available; empty if none does."""
    volumes: str = ""
    """Describes the volumes that a restart would lose, if that would cost the quorum."""

    def data(self) -> dict[str, str]:
        """Return the ConfigMap's `data`, without empty entries for the state and the reports."""
        parts = dataclasses.asdict(self)
        state = {key: parts[key] for key in ("outages", "current") if parts[key]}
        reserved = {
            STATE: json.dumps(state, sort_keys=True) if state else "",
            ZONES: self.zones,
            _VOLUMES: self.volumes,
        }
        return {**self.notes, **{key: text for key, text in reserved.items() if text}}

    @classmethod
    def parse(cls, data: Mapping[str, str]) -> Record:
        """Parse the ConfigMap's `data`. An unreadable state counts as empty, so every wait starts again."""
        notes = {key: text for key, text in data.items() if key not in (STATE, ZONES, _VOLUMES)}
        zones = data.get(ZONES, "")
        volumes = data.get(_VOLUMES, "")
        try:
            state = json.loads(data.get(STATE) or "{}")
            outages = {name: _from_json(Outage, fields) for name, fields in state.get("outages", {}).items()}
            current = _from_json(Replacement, state["current"]) if "current" in state else None
            return cls(outages, current, notes, zones, volumes)
        except ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError:
            return cls(notes=notes, zones=zones, volumes=volumes)


def _from_json(data_class: Any, values: Mapping[str, Any]) -> Any:
    """Build a dataclass from JSON, converting each field to its type. Keys that a newer release added are ignored."""
    types: dict[Any, Any] = {str: str, bool: bool, float: _parse_time}
    return data_class(*(types[field.type](values[field.name]) for field in dataclasses.fields(data_class)))


def _parse_time(value: float) -> float:
    """Return a stored Unix time, or raise ValueError if it is out of range."""
    # 2**35 seconds is after the year 3000.
    if not 0 <= value < 2**35:
        raise ValueError("not a time")
    return float(value)
