"""Chooses the version that a rollback restores if none is named. The store and `safe` share this rule. Pure."""

from typing import Final

from raftsafe.model.api.answers import History, Version
from raftsafe.model.errors import Rejected

CANARY_ONLY_MARKS: Final = ("undone", "superseded")
"""Marks of versions that never passed their canary."""


def default_version(history: History, *, with_grants: bool) -> Version:
    """Return the newest older version that all pods have had, even if it has the same value. Raises Rejected.

    While a canary runs or after its undo, the result is the version before it. `with_grants` affects only a hint.
    """
    name = history.name
    older = history.versions[1:]
    canary = history.canary
    settled = [version for version in older if version.mark not in CANARY_ONLY_MARKS]
    if canary:
        settled = [version for version in settled if version.version == canary.before]
    if not older:
        hint = "there is nothing to go back to; put a new value"
        raise Rejected(f"no older version of {name} is kept", code="not_found", hint=hint)
    if not settled:
        message = f"the older versions of {name} that are kept were only delivered as canaries"
        hint = f"put a new value, or choose one from `safe history {name}` with --to"
        raise Rejected(message, code="not_found", hint=hint)
    chosen = settled[0]
    if history.previous_removed:
        message = f"the previous version of {name} was removed, because the namespace is at its quota"
        hint = f"if the last different value is still valid, restore it: safe rollback {name} --to {chosen.version}"
        raise Rejected(message, code="not_found", hint=hint)
    if chosen.mark == "deleted" and not history.deleted:
        message = f"{name} was deleted at version {chosen.version}, so that value is restored only with --to"
        hint = f"safe rollback {name} --to {chosen.version}"
        hint += " --with-grants" if with_grants or chosen.before_restore else ""
        raise Rejected(message, code="conflict", hint=hint)
    return chosen
