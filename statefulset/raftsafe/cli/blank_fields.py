"""Keeps blank fields (model/blank.py) from replacing stored values where no node checks them.

A blank field has no value in its file, which is what an unset variable leaves in a template. A preview by a user who
may not write reaches no check of a node. The check then runs here, on what the user may read.
"""

import contextlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from raftsafe.cli import batches
from raftsafe.client.errors import REFUSED, ClientError
from raftsafe.model import blank
from raftsafe.model.api import routes
from raftsafe.model.api.requests import Declared, Patch, Put

if TYPE_CHECKING:
    from raftsafe.client.http import Client


class CannotCompareError(ClientError):
    """The user may not read enough of a secret to see whether a blank field would replace a value."""


def check_declared(client: Client, secrets: list[Declared], *, preview: bool, ask_store: bool) -> list[Declared]:
    """Check the blank fields of an apply before its first write, and return the secrets to send. Raises ClientError.

    With `ask_store`, the node does the check if it can, and the secrets are returned unchanged. Otherwise the check
    runs here, and `blank_fields` is cleared, because they have been checked. A `preview` skips secrets that the user
    may not read.
    """
    with_blanks = [secret for secret in secrets if secret.blank_fields]
    if not with_blanks or (ask_store and _is_checked_by_store(client, with_blanks)):
        return secrets
    tolerated = (CannotCompareError,) if preview else ()
    for secret in with_blanks:
        with contextlib.suppress(*tolerated):
            check(client, secret.name, _blank_values(secret))
    return [replace(secret, blank_fields=()) for secret in secrets]


def check(client: Client, name: str, blank_values: Mapping[str, bytes]) -> None:
    """Raise ClientError if one of these values would replace a different value that is not empty."""
    try:
        lost = _first_overwritten_field(client, name, blank_values)
    except ClientError as error:
        if error.code != "forbidden":
            raise
        raise _cannot_compare(name) from None
    if lost is not None:
        refusal = blank.refusal(name, lost)
        raise ClientError(refusal.message, code=refusal.code, exit_code=REFUSED, hint=refusal.hint)


def _cannot_compare(name: str) -> CannotCompareError:
    message = (
        f"{name} has a field that is blank or null; whether it would replace a stored value is unknown, "
        "because you may not read the secret"
    )
    return CannotCompareError(message, code="invalid", exit_code=REFUSED, hint=blank.HINT)


def _is_checked_by_store(client: Client, secrets: Sequence[Declared]) -> bool:
    """Find out with a dry run whether the node checks blank fields for this user. Raises the node's refusal."""
    try:
        batches.predict(client, batches.split(secrets))
    except ClientError as error:
        if error.code == "forbidden":
            return False
        raise
    return True


def _blank_values(request: Declared | Put | Patch) -> dict[str, bytes]:
    """Return the value that the request would write to each of its blank fields."""
    return {field: request.fields[field] or b"" for field in request.blank_fields}


def _first_overwritten_field(client: Client, name: str, blank_values: Mapping[str, bytes]) -> str | None:
    """Return the first field whose stored value is not empty and differs from its blank value, or None.

    The store compares the values only if both have the same size.
    """
    try:
        secret = client.get(routes.GET_SECRET, name).data
    except ClientError as error:
        if error.code == "not_found":
            return None
        raise
    for field in () if secret.deleted else secret.fields:
        new = blank_values.get(field.name)
        if new is None or field.size == 0:
            continue
        if field.size != len(new):
            return field.name
        same = batches.same_fields(client, {name: {field.name: new}}).get(name)
        if same is None:
            raise _cannot_compare(name)
        if not same:
            return field.name
    return None
