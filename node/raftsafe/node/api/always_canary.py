"""Adds a canary to the writes of a secret that has `always_canary`, as if their callers had asked for one.

Nothing after that can tell the difference, so the attribute adds no stage to a canary, and no row to
node/store/rules.py. node/store/canary_requirement.py has the store's part.
"""

from msgspec.structs import replace

from raftsafe.model.api.answers_changes import CANARY_ADDED, AppliedSecret, ContentWarning, Written
from raftsafe.model.api.requests import Declared, Patch, Put
from raftsafe.model.errors import Rejected
from raftsafe.node.store import commands
from raftsafe.node.store.records import Record


def is_required(record: Record | None) -> bool:
    return record is not None and bool(record.attributes.always_canary)


def lacks_canary(record: Record | None, body: Put | Patch | Declared) -> bool:
    """Return whether the request needs a canary that it has not asked for. A new secret has nothing to protect."""
    return record is not None and body.lacks_canary(record.attributes)


def as_required[Body: (Put, Patch, Declared)](record: Record | None, body: Body) -> Body:
    """Return the request with the canary that the secret requires. Raises Rejected as `with_removal` does."""
    body = with_removal(record, body)
    if lacks_canary(record, body):
        return replace(body, canary=True)
    return body


def with_removal[Body: (Put, Patch, Declared)](record: Record | None, body: Body) -> Body:
    """Return the request with a removal of `always_canary` as the store needs it: False, or None if it has no effect.

    Raises Rejected for a put, and for a patch of fields. Generated clients send their defaults with each write, and
    that must not end the protection.
    """
    if not body.removes_always_canary:
        return body
    if not is_required(record):
        return replace(body, always_canary=None)
    if isinstance(body, Put) or (isinstance(body, Patch) and body.fields):
        raise Rejected(
            "a write of values cannot turn always_canary off",
            hint="use no_canary for one value, or turn always_canary off in a patch without fields",
        )
    return replace(body, always_canary=False)


def with_no_canary(command: commands.Command, body: Put | Patch) -> commands.Command:
    """Pass the request's `no_canary` on to the put that all pods get, for the history and the audit log."""
    if not body.no_canary:
        return command
    if isinstance(command, commands.Batch):
        return replace(command, changes=tuple(map(_skipping_canary, command.changes)))
    if isinstance(command, commands.Put):
        return _skipping_canary(command)
    return command


def _skipping_canary(part: commands.Part) -> commands.Part:
    if isinstance(part, commands.Put) and not part.canary:
        return replace(part, no_canary=True)
    return part


def with_warning[Answer: (Written, AppliedSecret)](answer: Answer) -> Answer:
    """Tell a caller whose write got a canary that pods may not have the value yet, unless no canary has begun.

    Only the leader finds out later whether a pod can test the value. A `safe` before 0.11.0 does not ask, and prints
    only this message, so the message must be true in any case.
    """
    if answer.nothing_to_try or answer.untried or answer.undone:
        return answer
    message = (
        "every new value of this secret is tried in a canary, so pods may keep the old one for now; "
        f"`safe rollout status {answer.name} --wait` shows the outcome, or what the canary waits for; "
        "in an emergency, `safe put --no-canary` of 0.11.0 or later gives a value to all pods untested"
    )
    warning = ContentWarning(code=CANARY_ADDED, fields=(), message=message)
    return replace(answer, warnings=(*answer.warnings, warning))
