"""Converts the store's records to API responses. These hold only metadata, never a value or its ciphertext.

node/store/rotation.py describes the steps of a rotation.
"""

from collections.abc import Iterable
from typing import Final

from aiohttp import web
from msgspec import UNSET, UnsetType

from raftsafe.model import grants
from raftsafe.model.api import answers
from raftsafe.node.store import overlap
from raftsafe.node.store.records import UNTRIED, Record, Version
from raftsafe.node.store.rotation import CLEANUP, PREVIOUS, Rotation

_HEADERS: Final = {"Content-Type": "application/json; charset=utf-8"}


def response(data: bytes) -> web.Response:
    """Return a 200 response with already encoded JSON."""
    return web.Response(body=data, headers=_HEADERS)


def secret(
    record: Record,
    visible_canary: answers.Canary | None,
    visible_rotation: answers.Rotation | None = None,
    wall_ms: int = 0,
) -> answers.Secret:
    """Return a secret's metadata, with its canary and rotation as raftsafe.node.api.privacy has filtered them for the
    caller.
    """
    return answers.Secret(
        name=record.name,
        version=record.version,
        created_ms=record.created_ms,
        updated_ms=record.updated_ms,
        **record.attributes.shown(),
        fields=_field_sizes(record.fields),
        grants=record.grants,
        deleted=record.deleted,
        index=record.index,
        canary=visible_canary,
        untried=record.mark == UNTRIED,
        no_canary=record.no_canary or UNSET,
        rotation=visible_rotation or UNSET,
        applying=applying(record, wall_ms),
        verified=record.verified,
    )


def applying(record: Record, wall_ms: int) -> answers.Applying | UnsetType:
    """Return the state of the wait for the secret's applier, or UNSET if nothing is waiting for it."""
    if (waiting := record.applying) is None:
        return UNSET
    # The stored cause lags behind, so whether the applier lacks a grant is decided from the current grants instead.
    cause: str = "" if waiting.cause == "not_granted" else waiting.cause
    if cause == "behind" and record.needs_clearance:
        cause = "provisional"
    if (applier := record.attributes.applier) and not grants.cover(record.grants, applier):
        cause = "not_granted"
    gets_nothing = record.awaits_applier and not record.released().is_valid(wall_ms)
    trial = record.released_trial() if record.awaits_applier else None
    tried = trial.version if trial and trial.version > waiting.released and overlap.is_live(trial, wall_ms) else UNSET
    return answers.Applying(
        released=0 if gets_nothing else waiting.released, since_ms=waiting.since_ms, cause=cause, tried=tried
    )


def version(stored: Version) -> answers.Version:
    """Return the metadata of one version, with the grants and attributes that a restore replaced, if any."""
    saved = stored.access
    return answers.Version(
        version=stored.version,
        created_ms=stored.created_ms,
        fields=_field_sizes(stored.fields),
        mark=stored.mark,
        continued_in=stored.continued_in or UNSET,
        before_restore=None if saved is None else answers.Access(grants=saved.grants, **saved.attributes.shown()),
    )


def rotation(record: Record, wall_ms: int) -> answers.Rotation | None:
    """Return the secret's rotation, if any. It names pods of any namespace, so responses must use privacy.py."""
    if (stored := record.rotation) is None:
        return None
    name = record.name
    attributes = record.attributes
    next_ms = stored.next_ms(name, attributes)
    # The old value's remaining time starts only when every pod has confirmed the new version.
    until_ms = stored.due_ms(name, attributes) if stored.confirmed_ms else None
    return answers.Rotation(
        rotated_ms=stored.rotated_ms,
        # The next rotation does not start before the old value is dropped. None means no schedule.
        next_ms=next_ms and max(next_ms, until_ms or 0),
        step=_step_name(record, stored),
        until_ms=until_ms,
        waiting=tuple(answers.Holdup(pod=pod, reason=reason) for pod, reason in stored.waiting),
        waiting_count=stored.waiting_count,
        overdue=record.is_rotation_overdue(wall_ms),
        failure=stored.failure,
    )


def _step_name(record: Record, rotation: Rotation) -> str:
    """Return the name that the API reports for the rotation's current step."""
    if rotation.step:
        return PREVIOUS if rotation.step == CLEANUP else rotation.step  # both end by removing the other value
    # A canary is a rotation if the version on trial was rotated at another time than the version before it.
    before = None if record.trying is None else record.trying.rotation
    if before is not None and before.rotated_ms != rotation.rotated_ms:
        return "canary"
    return "idle" if record.applying is None else PREVIOUS  # the applier may still accept the old value


def _field_sizes(fields: Iterable[tuple[str, int]]) -> tuple[answers.FieldSize, ...]:
    return tuple([answers.FieldSize(name=name, size=size) for name, size in fields])
