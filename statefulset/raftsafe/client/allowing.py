"""Sends a put or a patch whose user accepts some of the values that the store refuses."""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from raftsafe.client.errors import ClientError
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.api.requests import Patch, Put


def send[Body: (Put, Patch)](write: Callable[[Body], Written], body: Body, subcodes: Collection[str]) -> Written:
    """Write `body`, and again with `allow_suspicious` if the refusal has one of the `subcodes`. Raises ClientError.

    The first attempt goes without that field, because it lifts every refusal, and a node of 0.11.0 does not know it.
    """
    try:
        return write(body)
    except ClientError as error:
        if error.subcode not in subcodes:
            raise
    return write(replace(body, allow_suspicious=True))
