"""Converts between JSON and the types of model.

A decoded response keeps its original JSON, so that --json prints the fields that only a newer node sends, and does not
invent those that an older node lacks.
"""

import json
from typing import Any

import msgspec

from raftsafe.client.errors import UNAVAILABLE, ClientError


def decode[Decoded](data: object, kind: type[Decoded], sender: str) -> Decoded:
    """Convert parsed JSON to the type `kind`. Raises ClientError, which names the field but never its value."""
    try:
        decoded = msgspec.convert(data, kind)
    except msgspec.ValidationError as error:
        message = f"the response from {sender} cannot be parsed: {error}"
        hint = "use the same release as the store, and check that no other service listens at this address"
        raise ClientError(message, code="invalid_answer", exit_code=UNAVAILABLE, hint=hint) from None
    _attach_json(decoded, data)
    return decoded


def prepare_decoding(kind: type) -> None:
    """Have msgspec evaluate a type's annotations now. It keeps the result, and otherwise does this in `decode`."""
    msgspec.json.Decoder(kind)


def encode(body: object) -> bytes:
    """Encode a request as JSON. Fields with default values are omitted, because a node rejects unknown keys."""
    return json.dumps(msgspec.to_builtins(body)).encode()


def _attach_json(decoded: Any, data: object) -> None:
    """Attach to each decoded struct, recursively, the JSON that it came from, as its `json` attribute."""
    if isinstance(data, list) and isinstance(decoded, tuple | list):
        for item, original in zip(decoded, data, strict=True):
            _attach_json(item, original)
    elif isinstance(data, dict) and hasattr(decoded, "__dict__"):
        vars(decoded)["json"] = data
        for key in decoded.__struct_fields__:
            _attach_json(getattr(decoded, key), data.get(key))


def to_json(answer: msgspec.Struct) -> dict[str, Any]:
    """Return the JSON that a struct was decoded from, or its fields if it was constructed locally."""
    data: dict[str, Any] = getattr(answer, "json", None) or msgspec.to_builtins(answer)
    return data


def amended[Struct: msgspec.Struct](answer: Struct, **changes: Any) -> Struct:
    """Return a copy of a struct with some fields changed, both in the struct and in its attached JSON."""
    copy = msgspec.structs.replace(answer, **changes)
    vars(copy)["json"] = to_json(answer) | msgspec.to_builtins(changes)
    return copy
