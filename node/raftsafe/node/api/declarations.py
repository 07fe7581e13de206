"""Refuses a write that the SafeSecret of its secret would revert.

It compares the outcome that the command would have with the spec (reverts.py). So one check serves every route.
"""

import functools
from collections.abc import Container
from typing import Final

from msgspec.structs import replace

from raftsafe.model import shell
from raftsafe.model.api import routes
from raftsafe.model.errors import DOCS, Rejected
from raftsafe.model.kube.documents import Document
from raftsafe.node.api import authorship, comebacks, reverts
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.store import commands

_ROUTES: Final = (
    routes.PUT_SECRET,
    routes.PATCH_SECRET,
    routes.APPLY,
    routes.ROLLBACK,
    routes.GRANTS,
    routes.DELETE_SECRET,
    routes.PURGE,
)
_ACTIONS: Final = frozenset(route.action for route in _ROUTES)
"""A rotation, an undo and a restore are not among them: they must work whatever a manifest says."""
_CHANGES: Final = (
    commands.Put,
    commands.PatchMeta,
    commands.Rollback,
    commands.Grant,
    commands.Revoke,
    commands.Delete,
    commands.Purge,
    commands.Batch,
)
"""The commands of those routes, except those that promote or resume a canary."""


async def find_specs(services: Services, action: str, command: commands.Command) -> dict[str, Document]:
    """Return the specs with which the command of a request for this `action` must be compared, by secret name."""
    if services.safesecret_specs is None or action not in _ACTIONS or not isinstance(command, _CHANGES):
        return {}
    if authorship.is_safe_control(command.actor, services.settings.namespace):
        return {}
    if services.store.answered(command.rid) is not None:  # a retry gets its first result
        return {}
    names = {part.name for part in commands.parts_of(command) if services.store.get(part.name)}
    return await services.safesecret_specs(names) if names else {}


def refuse_reverted(services: Services, command: commands.Command, specs: dict[str, Document]) -> None:
    """Raise Rejected if one of these specs would revert a part of the command. The local copy must be current."""
    changed = services.store.foresee(command)  # empty if the store refuses it, whose own error then says why
    is_emergency = any(isinstance(part, commands.Put) and part.no_canary for part in commands.parts_of(command))
    for name in sorted(specs.keys() & changed.keys()):
        before = services.store.get(name)
        declared = _unseal(services, name, specs[name])
        if before is None or declared is None:
            continue
        decrypt = functools.partial(fields_to_compare, services, name)
        if part := reverts.reverted_part(declared, before, changed[name], decrypt, is_emergency=is_emergency):
            raise _refusal(name, part, list(declared.values))


def with_preserved(services: Services, command: commands.Command, declared: Container[str]) -> commands.Command:
    """Mark the puts that a SafeSecret must not revert later. Returns the same command if there are none.

    `declared` has the secrets for which `find_specs` has found a SafeSecret.
    """

    def marked[Part: commands.Command](part: Part) -> Part | commands.Put:
        if not isinstance(part, commands.Put) or (record := services.store.get(part.name)) is None:
            return part
        decrypt = functools.partial(fields_to_compare, services, part.name)
        is_needed = comebacks.must_preserve(record, part, decrypt, has_safesecret=part.name in declared)
        return replace(part, preserves=True) if is_needed else part

    if not isinstance(command, commands.Batch):
        return marked(command)
    changes = tuple(map(marked, command.changes))
    return command if changes == command.changes else replace(command, changes=changes)


def _unseal(services: Services, name: str, spec: Document) -> reverts.Declaration | None:
    """Return None if a value cannot be decrypted, because the store then accepts nothing from the SafeSecret."""
    sealed = spec.get("sealed") or {}
    try:
        values = {field: services.sealing.open(name, field, text) for field, text in sealed.items()}
    except ValueError:
        return None
    return reverts.Declaration(spec, values)


def _refusal(name: str, part: str, sealed_fields: list[str]) -> Rejected:
    secret = shell.names(name)
    field = shell.names(*sealed_fields) if len(sealed_fields) == 1 else "FIELD"
    patch = f"safe patch {secret} --field {field} --no-canary"
    replace_value = patch if sealed_fields else f"safe rotate {secret} --now"
    remove = f"kubectl delete safesecret --cascade=orphan -n {shell.names(*name.split('/'))}"
    return Rejected(
        f"the SafeSecret {name} declares this secret, and would revert {part}",
        code="conflict",
        hint=f"make the change in its manifest; if Git is down, `{replace_value}` replaces a leaked value, and "
        f"`{remove}` allows any other change: see {DOCS}/git.md#in-an-emergency",
    )
