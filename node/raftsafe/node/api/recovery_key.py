"""Refuses a change that would leave the store without a recovery key, or with one that it has given up. Pure."""

from collections.abc import Mapping

from raftsafe.model import suspicious
from raftsafe.model.errors import Rejected
from raftsafe.node.backup.header import RECOVERY_KEY, public_key

_REPLACE = "to replace it, run `safe backup keygen FILE --replace`"


def check_removal(name: str) -> None:
    if name == RECOVERY_KEY:
        message = f"{name} is the store's recovery key, and no backup can be saved without it"
        raise Rejected(message, code="conflict", hint=f"nothing was changed; {_REPLACE}")


def check_rollback(name: str) -> None:
    if name == RECOVERY_KEY:
        message = f"{name} is the store's recovery key, and an earlier one may be lost or stolen"
        raise Rejected(message, code="conflict", hint=f"nothing was changed; {_REPLACE}")


def check_write(name: str, fields: Mapping[str, bytes]) -> None:
    if name != RECOVERY_KEY:
        return
    try:
        for value in fields.values():
            public_key(value)
    except Rejected:
        raise suspicious.refusal(name, "this is not a recovery key, so no backup could be saved", _REPLACE) from None
