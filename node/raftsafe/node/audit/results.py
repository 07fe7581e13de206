"""Reads from the result of an applied command what its audit lines say about each secret."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftsafe.model.api.answers_changes import EFFECTS


class ChangedSecret(NamedTuple):
    """What a command did to one secret."""

    name: str | None
    """None, like `version`, if the command changes the store as a whole."""
    version: int | None
    effects: Mapping[str, Any] = {}
    """What became of the secret's change in progress and of its schedule, if the result says so."""

    def audit_fields(self) -> dict[str, Any]:
        return {} if self.name is None else {"secret": self.name, "version": self.version, **self.effects}


def changed_secrets(result: Mapping[str, Any]) -> list[ChangedSecret]:
    """Return one item for each audit line of a successful result (raftsafe.node.store.store.Store.apply)."""
    effects = {key: result[key] for key in EFFECTS if key in result}
    if "changed" in result:  # a batch
        return [
            ChangedSecret(name, version, {key: by_name[name] for key, by_name in effects.items() if name in by_name})
            for name, version, _ in result["changed"]
        ]
    if not result["name"]:
        return [ChangedSecret(None, None)]
    return [ChangedSecret(result["name"], result["version"], effects)]
