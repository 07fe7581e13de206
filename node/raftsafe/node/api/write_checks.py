"""Has the checks that a put, a patch and an apply share, and gives them the stored values to compare with."""

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers_changes import AppliedSecret, ContentWarning, Written
from raftsafe.model.api.requests import Patch, Put
from raftsafe.model.attributes import WINDOW_KEPT, Attributes
from raftsafe.node.api import (
    applier_settings,
    auth,
    context,
    recovery_key,
    refusals,
    repeats,
    side_effects,
)
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.logins import password_fields
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.api.values import comparer, logins_of
from raftsafe.node.certificates import comparison
from raftsafe.node.store import commands, quotas
from raftsafe.node.writes.editor import Fields


class RepeatGuard:
    """Adjusts the commands of one put or patch for a value that it repeats (repeats.py)."""

    def __init__(self, api: AdminApi, name: str) -> None:
        self._store = api.services.store
        self._name = name
        self._is_same = comparer(api, name)
        self._has_dropped_canary = False

    def needs_edit(self, put: commands.Put) -> bool:
        """Return whether `adjust` depends on the secret staying as it is, so that the put must go through `edit`."""
        arguments = self._store.get(self._name), put, self._is_same
        return repeats.is_on_trial(*arguments) or repeats.without_needless_canary(*arguments) is not None

    def adjust(self, command: commands.Command) -> commands.Command | None:
        """Return the command to propose, or None for none. The local copy must be current if it asks for a canary."""
        self._has_dropped_canary = False
        put, *others = commands.parts_of(command)
        if others or not isinstance(put, commands.Put):
            return command
        record = self._store.get(self._name)
        if repeats.is_on_trial(record, put, self._is_same):
            context.current().changes[self._name] = {"fields_set": []}
            return None
        put = self.keeping_way_back(put)
        if plain := repeats.without_needless_canary(record, put, self._is_same):
            put = plain
            self._has_dropped_canary = True
        return replace(command, changes=(put,)) if isinstance(command, commands.Batch) else put

    def keeping_way_back(self, put: commands.Put) -> commands.Put:
        namespace = quotas.namespace_of(self._name)
        limit = quotas.limit_of(self._store.quotas, namespace, "bytes")
        used = self._store.usage.get(namespace, quotas.NO_USAGE).bytes
        free_bytes = None if limit is None else max(0, limit - used)
        return repeats.keeping_way_back(self._store.get(self._name), put, self._is_same, free_bytes)

    def report(self, answer: Written) -> Written:
        """Add to the response whether the last command has dropped its canary."""
        return replace(answer, nothing_to_try=True) if self._has_dropped_canary else answer


def check_passwords(api: AdminApi, name: str, supplied: Fields) -> list[ContentWarning]:
    """Return a warning if the values that a caller has `supplied` bring back a replaced password."""
    record = api.services.store.get(name)
    return logins_of(api, record).check_write(supplied) if record is not None and password_fields(record) else []


def with_warnings[Answer: (Written, AppliedSecret)](answer: Answer, warnings: Sequence[ContentWarning]) -> Answer:
    """Add the warnings to a response, and their codes to its audit line."""
    if not warnings:
        return answer
    context.current().changes.setdefault(answer.name, {})["warnings"] = [warning.code for warning in warnings]
    return replace(answer, warnings=tuple(warnings))


async def require_right_for_applier(api: AdminApi, name: str, change: Attributes) -> None:
    """Require the permission to grant if `change` sets or removes the applier. Raises Rejected or Retry.

    The applier gets each new version first, so choosing it is a decision about who gets the secret.
    """
    if change.applier is not UNSET:
        await auth.require(api.services, routes.UPDATE_GRANT, name)


async def check_write(
    api: AdminApi,
    name: str,
    request: refusals.Request,
    fields: Fields,
    change: Attributes,
    now_ms: int,
    *,
    may_compare: bool = True,
) -> None:
    """Raise Rejected if a request is certain to do harm with these `fields` and this `change` to the attributes."""
    record = api.services.store.get(name)
    stored = refusals.Stored({}, {})
    not_before_ms = change.start_ms
    if record is not None and not record.deleted:
        if_version = getattr(request, "if_version", None)
        if if_version is not None and if_version < record.version:
            return  # the store answers with the conflict that the caller has asked to hear of
        settled = record.settled()
        newest_fields = fields_to_compare(api.services, name, record)
        settled_fields = newest_fields
        if record.trying is not None:
            settled_fields = {} if settled.deleted else fields_to_compare(api.services, name, settled)
        stored = refusals.Stored(settled_fields, newest_fields, may_compare)
        not_before_ms = change.over(settled.attributes).start_ms
    if not request.allow_suspicious:
        if change.applier or (record is not None and record.attributes.applier):
            # A put and an apply clear the rotation settings that their `change` omits.
            applier_settings.check(name, record, change.over(WINDOW_KEPT))
        recovery_key.check_write(name, fields)
        side_effects.check_expiry_is_ahead(record, change, now_ms)
        # An apply keeps the values of generated fields.
        if record is not None and record.attributes.overlap and isinstance(request, Put | Patch):
            side_effects.check_overlap_holds(record, change, _replaced_fields(request, fields, stored))
    await refusals.check(name, request, fields, stored, comparison.Times(now_ms, max(now_ms, not_before_ms or 0)))


def _replaced_fields(request: Put | Patch, fields: Fields, stored: refusals.Stored) -> set[str]:
    """Return the fields that get a value which pods do not have. Only a put regenerates an existing field."""
    replaced = {field for field in request.fields if not stored.has_already(fields, [field])}
    if isinstance(request, Put):
        replaced |= request.patterns.keys() - request.fields.keys()
    return replaced
