"""Adds a canary to the writes of a secret that is verified or has `always_canary`, as if their callers had asked.

So neither adds a stage to a canary, or a row to node/store/rules.py. node/store/canary_requirement.py has the store's
part.
"""

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.api.answers_changes import CANARY_ADDED, AppliedSecret, ContentWarning, Written
from raftsafe.model.api.requests import Declared, Patch, Put
from raftsafe.model.attributes import KEPT
from raftsafe.model.errors import Rejected, level_too_low
from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.records import Record

type Write = Put | Patch | Declared


def lacks_canary(record: Record | None, body: Write, wall_ms: int) -> bool:
    """Return whether a new version needs a canary that its request has not asked for. A first one needs none."""
    if record is None or body.canary or _skips_canary(body):
        return False
    if not (record.verified or record.attributes.always_canary or body.always_canary):  # the common case
        return False
    # The request has plaintext, which the store's modules never get.
    return record.requires_canary(wall_ms, replace(KEPT, always_canary=body.always_canary))


def _skips_canary(body: Write) -> bool:
    return not isinstance(body, Declared) and body.no_canary


def with_setting[Body: (Put, Patch, Declared)](record: Record | None, body: Body, level: int) -> Body:
    """Return the request with its `always_canary` as a store at `level` needs it.

    Raises Rejected if a put, or a patch of fields, would end the protection. Generated clients send their defaults with
    each write, so null in such a request also leaves false as it is.
    """
    if not body.removes_always_canary:
        return body
    stored = None if record is None else record.attributes.always_canary
    if isinstance(body, Put) or (isinstance(body, Patch) and body.fields):
        is_verified = record is not None and record.verified
        if stored or (stored is None and is_verified and body.always_canary is False):
            raise Rejected(
                "a write of values cannot turn always_canary off",
                hint="use no_canary for one value, or turn always_canary off in a patch without fields",
            )
        if body.always_canary is None and level >= Level.PLANS:
            return replace(body, always_canary=UNSET)
    return body if level >= Level.PLANS else _without_stored_false(record, body)


def _without_stored_false[Body: (Put, Patch, Declared)](record: Record | None, body: Body) -> Body:
    """Adapt a request to a level at which false only removes true. Raises Retry if that would not end the canaries."""
    if record is None or not record.verified or body.always_canary is None:
        return replace(body, always_canary=False if record is not None and record.attributes.always_canary else None)
    if isinstance(body, Declared):
        return body  # each of its writes says so again
    raise level_too_low(
        f"a workload verifies {record.name}, and the store keeps `always-canary: no` only from level {Level.PLANS}",
        hint="until `safe status` shows that level, write each value with --no-canary",
    )


def with_reasons(command: commands.Command, record: Record | None, body: Write, *, added: bool) -> commands.Command:
    """Do `part_with_reasons` for each part of the command."""
    if isinstance(command, commands.Batch):
        parts = (part_with_reasons(part, record, body, added=added) for part in command.changes)
        return replace(command, changes=tuple(parts))
    return part_with_reasons(command, record, body, added=added) if isinstance(command, commands.Put) else command


def part_with_reasons[Part: commands.Part](part: Part, record: Record | None, body: Write, *, added: bool) -> Part:
    """Tell the store why a put has a canary or none. `added` says that no user has asked for one."""
    if not isinstance(part, commands.Put):
        return part
    stored = None if record is None else record.attributes.always_canary
    setting = stored if body.always_canary is UNSET else body.always_canary
    no_canary = _skips_canary(body) and not part.canary
    is_implied = added and part.canary and not setting
    clears = body.always_canary is None and stored is not None
    if (no_canary, is_implied, clears) == (part.no_canary, part.is_implied, part.clears_always_canary):
        return part  # a copy would be validated again
    return replace(part, no_canary=no_canary, is_implied=is_implied, clears_always_canary=clears)


def with_warning[Answer: (Written, AppliedSecret)](answer: Answer) -> Answer:
    """Tell a caller whose write got a canary that pods may not have the value yet, unless no canary has begun.

    Only the leader finds out later whether a pod can test the value. A `safe` before 0.11.0 does not ask, and prints
    only this message, so the message must be true in any case.
    """
    has_warning = any(warning.code == CANARY_ADDED for warning in answer.warnings)
    if has_warning or answer.nothing_to_try or answer.untried or answer.undone:
        return answer
    message = (
        "every new value of this secret is tried in a canary, so pods may keep the old one for now; "
        f"`safe rollout status {answer.name} --wait` shows the outcome, or what the canary waits for; "
        "in an emergency, `safe put --no-canary` of 0.11.0 or later gives a value to all pods untested"
    )
    warning = ContentWarning(code=CANARY_ADDED, fields=(), message=message)
    return replace(answer, warnings=(*answer.warnings, warning))
