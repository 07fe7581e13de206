"""Reads and writes the logins that a secret with an applier and overlap must go on accepting. Pure.

A "login" has one value for each generated field. It is kept whole, because a user name and its password belong
together. A version has three "slots" for logins: the generated fields, their `.previous` and their `.next`.

Every version is written with exactly the logins that are in use. So the versions that were released to applications
are the record of those logins, and a version that was never released contributes none. Their rotation says since when
no pod has used an older login: `confirmed_ms`, or `spare_unused_ms` for the "spare" slot, which the step does not need.

docs/internals/delivery.md#timelines shows the slots through a rotation.

A login stays even if it expires meanwhile. If a pod that still uses it connects during the overlap, that time starts
again once the pod has moved on. A pod that lags also keeps later logins valid, because a container that has restarted,
or a pod that is disconnected, may have any login released since its own. A login that was only in `.next` is dropped as
soon as it is replaced.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.attributes import NEXT_SUFFIX, PREVIOUS_SUFFIX, Attributes
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record
from raftsafe.node.store.rotation import CLEANUP, NEXT, PREVIOUS, Rotation

Fields = Mapping[str, bytes]
Login = tuple[bytes, ...]

OTHER_SLOTS: Final = (PREVIOUS_SUFFIX, NEXT_SUFFIX)
SLOTS: Final = ("", *OTHER_SLOTS)
REPORT_PODS_MS: Final = 7000
"""This long after a release, the leader has recorded either that all pods have the version, or which do not."""


class Use(NamedTuple):
    """A login that must stay accepted: the one in `slot` of `fields`."""

    fields: Fields
    slot: str = ""
    unused_ms: int = 0
    """Since when no live pod has used it, or 0 if one still may."""

    def __repr__(self) -> str:
        return "<Use>"  # the fields are plaintext


class SlotsFull(Exception):
    """Pods may use more logins than a version can hold."""


def login_in(fields: Fields, slot: str, names: Iterable[str]) -> Login:
    """Return the login in a slot. `names` are the generated fields. A missing slot counts as the current one."""
    return tuple(fields.get(name + slot, fields.get(name, b"")) for name in sorted(names))


def logins_of(fields: Fields, names: Iterable[str]) -> set[Login]:
    """Return the logins that a version accepts."""
    return {login_in(fields, slot, names) for slot in SLOTS}


def with_login(fields: Fields, slot: str, names: Iterable[str], login: Login) -> dict[str, bytes]:
    return {**fields, **{name + slot: value for name, value in zip(sorted(names), login, strict=True)}}


def accepts(applied: Fields, fields: Fields, attributes: Attributes) -> bool:
    """Return whether `applied` has every login of a version in some slot, and each other value in the same field."""
    names = attributes.patterns
    others = fields.keys() - {*names, *attributes.reserved}
    has_logins = logins_of(fields, names) <= logins_of(applied, names)
    return has_logins and all(applied.get(name) == fields[name] for name in others)


def is_same_without_overlap(fields: Fields, other: Fields, attributes: Attributes) -> bool:
    """Return whether two versions have the same values, apart from `.previous` and `.next`."""
    return all(fields.get(name) == other.get(name) for name in {*fields, *other} - attributes.reserved)


def drops_login(old: Record, old_fields: Fields, attributes: Attributes, fields: Fields) -> bool:
    """Return whether a version with `attributes` and `fields` no longer accepts the current login of `old`."""
    names = old.attributes.patterns.keys() & attributes.patterns.keys()
    return login_in(old_fields, "", names) not in logins_of(fields, names)


def spare_slot(rotation: Rotation) -> str:
    return PREVIOUS_SUFFIX if rotation.step == NEXT else NEXT_SUFFIX


def is_live(version: Record, now_ms: int) -> bool:
    """Return whether pods may have this version: it exists, is not deleted, and has not expired."""
    return bool(version.version) and not version.deleted and not version.attributes.has_expired(now_ms)


def is_outside_window(record: Record, now_ms: int) -> bool:
    """Return whether applications keep an older version because the settled one is outside its validity window.

    It is False if no version has generated fields.
    """
    released = record.released()
    settled = record.settled()
    generates = any(version.rotation is not None for version in (released, settled, record))
    return generates and released.is_valid(now_ms) and not settled.is_valid(now_ms)


def replaced_at_once(record: Record) -> Record:
    """Return the version whose generated values `rotate --now` replaces if `is_outside_window`: the released one.

    If that has none, those of its fields count that the waiting version generates, because that may have kept their
    values. It gets no other setting or field, so that an apply of the waiting version writes that again.
    """
    released = record.released()
    settled = record.settled()
    if released.rotation is not None:
        return released
    patterns = {**record.attributes.patterns, **settled.attributes.patterns}
    shared = {field: patterns[field] for field, _ in released.fields if field in patterns}
    return replace(released, attributes=replace(released.attributes, generate=shared or None))


def with_slots_of(version: Record, newer: Record) -> Record:
    """Return `version` with an overlap: its own, or else that of `newer` for the fields that both have, if any."""
    own = version.attributes
    patterns = newer.attributes.patterns
    shared = {field: patterns[field] for field, _ in version.fields if field in patterns}
    if own.overlap or not shared:
        return version
    borrowed = replace(own, generate={**shared, **own.patterns}, overlap=newer.attributes.overlap)
    return replace(version, attributes=borrowed)


def confirmed_version(record: Record, version: Record, unused_ms: int) -> int:
    """Return the version that all known pods had at `unused_ms`. A pod with an older one may use an older login."""
    written = (old for old in (*record.history, record.content()) if old.created_ms < unused_ms)
    released = (
        old.version for old in written if old.mark not in (SUPERSEDED, UNDONE) and old.version <= version.version
    )
    return max(released, default=record.history[0].version if record.history else 0)


def versions_in_use(record: Record, now_ms: int) -> list[Record]:
    """Return the versions that were released to applications, outside and inside a canary, and are not withdrawn."""
    return [
        version
        for version, kept in ((record.released(), record.kept), (record.released_trial(), record.kept_trial))
        if version is not None and is_live(version, now_ms) and not (kept is not None and kept.withdrawn)
    ]


def uses_of(version: Record, fields: Fields, now_ms: int) -> list[Use]:
    """Return the logins of a released version whose overlap has not ended. No pod uses one that is only staged."""
    rotation = version.rotation
    uses = [Use(fields)]
    if rotation is not None and rotation.step:
        if rotation.step != NEXT:
            uses.append(Use(fields, PREVIOUS_SUFFIX, rotation.confirmed_ms))
        uses.append(Use(fields, spare_slot(rotation), rotation.spare_unused_ms or rotation.confirmed_ms))
    return [use for use in uses if not use.unused_ms or now_ms < use.unused_ms + version.attributes.overlap_ms]


def logins_in_use(record: Record, versions: Sequence[tuple[Record, Fields]], now_ms: int) -> list[Use]:
    """Return the logins of `versions_in_use`, given with their fields, that the other system may accept."""
    uses: list[Use] = []
    for version, fields in sorted(versions, key=lambda entry: entry[0].version):
        names = version.attributes.patterns
        # When the applier confirmed a version, the older logins that it lacks have ended.
        if version.attributes.overlap and record.is_applied:
            uses = [use for use in uses if not use.slot or _has_login(fields, use, names)]
        uses += uses_of(version, fields, now_ms)
    # No pod has the login of a version that was released before its time. Keep it only if that costs nothing.
    for version, fields in versions:
        if not version.is_valid(now_ms) and (len(versions) > 1 or not record.is_applied):
            names = version.attributes.patterns
            unused = login_in(fields, "", names)
            uses = [use for use in uses if _is_current(use, fields) or login_in(use.fields, use.slot, names) != unused]
    return uses


def _is_current(use: Use, beside: Fields) -> bool:
    """Return whether `use` is the current login of another version than the one with the fields `beside`."""
    return not use.slot and use.fields is not beside


def _has_login(fields: Fields, use: Use, names: Iterable[str]) -> bool:
    shared = [name for name in names if name in use.fields]
    return login_in(use.fields, use.slot, shared) in logins_of(fields, shared)


def with_logins_in_use(
    fields: Fields, attributes: Attributes, rotation: Rotation | None, uses: Iterable[Use], now_ms: int, *, is_new: bool
) -> tuple[Fields, Rotation | None]:
    """Return the fields and the rotation of a new version whose other slots have exactly the logins of `uses`.

    A rotation in progress continues if it has room for them, unless the current login `is_new` and replaces one of
    them. Otherwise the step CLEANUP removes them after the overlap. A login that no pod uses gives up its slot early if
    that is needed. Raises SlotsFull.
    """
    names = attributes.patterns
    if not attributes.overlap:
        return fields, rotation
    current = login_in(fields, "", names)
    others = other_logins(fields, names, uses)
    continues = not is_new or others.keys() <= logins_of(fields, names)
    older = {login: unused_ms for login, unused_ms in others.items() if login != login_in(fields, NEXT_SUFFIX, names)}
    if rotation is not None and rotation.step == NEXT and continues and len(older) <= 1:
        login, unused_ms = next(iter(older.items()), (current, 0))
        return with_login(fields, PREVIOUS_SUFFIX, names, login), replace(rotation, spare_unused_ms=unused_ms)
    for slot, login in zip(OTHER_SLOTS, [*others, current, current], strict=False):
        fields = with_login(fields, slot, names, login)
    if not others:
        return fields, rotation and replace(rotation, spare_unused_ms=0)
    if rotation is None or rotation.step not in (PREVIOUS, CLEANUP) or not continues:
        rotation = replace(rotation or Rotation(now_ms), step=CLEANUP, since_ms=now_ms)
    confirmed_ms, spare_ms = [*others.values(), 0][:2]
    return fields, replace(
        rotation, confirmed_ms=confirmed_ms, spare_unused_ms=0 if spare_ms == confirmed_ms else spare_ms
    )


def other_logins(fields: Fields, names: Iterable[str], uses: Iterable[Use]) -> dict[Login, int]:
    """Return the logins for the other slots, most recently used first, each with its `unused_ms`. Raises SlotsFull."""
    # A field that an older version lacks is no part of its login, and gets the new value.
    new_values = {name: fields.get(name, b"") for name in names}
    others: dict[Login, int] = {}
    for use in sorted(uses, key=lambda use: (bool(use.unused_ms), -use.unused_ms)):
        others.setdefault(login_in({**new_values, **use.fields}, use.slot, names), use.unused_ms)
    others.pop(login_in(fields, "", names), None)
    if sum(not unused_ms for unused_ms in others.values()) > len(OTHER_SLOTS):
        raise SlotsFull
    return dict(list(others.items())[: len(OTHER_SLOTS)])


def slots_full_error(record: Record, now_ms: int) -> Rejected | Retry:
    """Return the error for a change that has no slot for its login. It is temporary while pods may be catching up."""
    name = record.name
    rotation = record.released().rotation
    canary = record.trying
    waiting = () if rotation is None else rotation.waiting
    tried = record.kept_trial and record.kept_trial.rotation
    pods = [pod for pod, _ in (*waiting, *(tried.waiting if tried else ())) if pod]
    pods += [] if canary is None else canary.named_pods
    # The caller may have no right to see the pods of other namespaces.
    shown = dict.fromkeys(
        pod if namespace_of(pod) == namespace_of(name) else "pods of other namespaces" for pod in pods
    )
    users = ", ".join(shown) or f"pods that `safe history {name} --pods` lists"
    message = f"{name} has no room for another value: {users} may still use an older one"
    if canary is not None:
        remedy = f"end the canary with `safe rollout undo {name}`, and wait until all pods have that version"
    elif record.applying is not None:
        remedy = f"wait for the applier, or discard the change that waits for it with `safe rollback {name}`"
    else:
        remedy = f"restart those pods, or stop waiting for them with `safe rotate {name} --force`"
    hint = f"{remedy}; `safe rotate {name} --now` replaces all values at once"
    if canary is None and not waiting and now_ms < record.updated_ms + REPORT_PODS_MS:
        return Retry(message, hint=hint)
    return Rejected(message, code="conflict", hint=hint)
