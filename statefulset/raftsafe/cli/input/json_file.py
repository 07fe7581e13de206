"""Reads fields from a JSON object, or from what `safe get`, `kubectl get secret` or `vault kv get` print as JSON. No
message quotes a name or value.
"""

import base64
import contextlib
import json
from typing import Any, Final

from raftsafe.cli.input import files, tree
from raftsafe.client.errors import usage
from raftsafe.terminal import structure

MAX_VALUES: Final = 10_000
_EXAMPLE_HINT: Final = 'for example, {"user": "...", "password": "..."}'

Members = tuple[tuple[str, Any], ...]
"""A JSON object as (name, value) pairs, so that a duplicate name can be detected."""


def parse(data: bytes) -> list[tuple[str, bytes]]:
    """Return the fields. A number or a boolean is stored as it is written. Raises ClientError (usage)."""
    members = _parse_object(files.decode_text(data, "the JSON"))
    if stored := _fields_of_secret(dict(members)):
        return stored
    members = _unwrap_vault_response(members)
    if not members:
        raise usage("the JSON object is empty", _EXAMPLE_HINT)
    return [(name, _to_bytes(number, value)) for number, (name, value) in enumerate(members, start=1)]


def _parse_object(text: str) -> Members:
    """Parse the text as a JSON object, and keep numbers as their text. Raises ClientError (usage)."""
    parsed: Any = None
    detail = ""
    try:
        structure.check_json(text, MAX_VALUES)
        parsed = json.loads(text, object_pairs_hook=tuple, strict=False, parse_int=str, parse_float=str)
    except structure.TooComplexError as error:
        detail = f" of fields: {error}"
    except json.JSONDecodeError as error:
        cause = "it is empty" if not text.strip() else tree.json_cause(text)
        detail = f": {cause}" if cause else f" (line {error.lineno})"
    except RecursionError:
        detail = " of fields: it is nested too deeply"
    if not isinstance(parsed, tuple):
        raise usage(f"the input is not a JSON object{detail}", _EXAMPLE_HINT)
    return parsed


def _fields_of_secret(document: dict[str, Any]) -> list[tuple[str, bytes]]:
    """Return the fields of a Kubernetes Secret or of `safe get --reveal --json`, or none for any other object.

    Both have a nested object, so they cannot be meant as fields. Raises ClientError (usage).
    """
    if document.get("kind") == "Secret" and isinstance(document.get("metadata"), tuple):
        encoded = document.get("data") or ()
        texts = document.get("stringData") or ()
    elif {"name", "version"} <= document.keys() and isinstance(document.get("fields"), tuple | list):
        encoded = document["fields"] if document.get("encoding") == "base64" else ()
        texts = ()
    else:
        return []
    fields = {}
    with contextlib.suppress(ValueError, TypeError, AttributeError):
        from_base64 = {name: base64.b64decode(text, validate=True) for name, text in encoded}
        from_text = {name: text.encode() for name, text in texts}
        fields = from_base64 | from_text  # in Kubernetes, `stringData` overrides `data`
    if not fields:
        hint = "use `safe get NAME --reveal --json`, or `kubectl get secret NAME -o json`"
        raise usage("the JSON describes a secret, but its values are missing or are not base64", hint)
    return list(fields.items())


def _unwrap_vault_response(members: Members) -> Members:
    """Return the secret inside a response of Vault or OpenBao, and any other object unchanged. Raises ClientError.

    Such a response has a nested object, so it cannot be meant as fields. Version 2 of their KV engine nests the secret
    once more, beside its metadata.
    """
    response = dict(members)
    if isinstance(response.get("sops"), tuple):
        raise usage("the JSON is encrypted by SOPS", "sops decrypt FILE | safe put NAMESPACE/NAME --from-json -")
    if not {"request_id", "lease_id", "renewable"} <= response.keys() or not isinstance(response.get("data"), tuple):
        return members
    payload = dict(response["data"])
    metadata = dict(payload["metadata"]) if isinstance(payload.get("metadata"), tuple) else {}
    if payload.keys() != {"data", "metadata"} or not {"version", "created_time", "destroyed"} <= metadata.keys():
        return tuple(response["data"])
    if not isinstance(payload["data"], tuple):
        raise usage(
            "this version of the secret is deleted in Vault", "undelete it there, or select another with -version"
        )
    return payload["data"]


def _to_bytes(number: int, value: Any) -> bytes:
    """Convert a member's value to bytes. Errors name the member by its `number`. Raises ClientError (usage).

    The parser returns an object as a tuple and a number as its text, so a float can only be NaN or Infinity.
    """
    what = f"member number {number} of the JSON object"
    if value is None:
        raise usage(f"{what} is null", 'for an empty value, write ""')
    if isinstance(value, tuple | list):
        hint = (
            "a field is text; if the fields are nested, as in Vault's .data.data, select them with jq first; to store "
            "a list or an object among them as JSON text, then add jq 'map_values(tostring)'"
        )
        raise usage(f"{what} is {'a list' if isinstance(value, list) else 'an object'}", hint)
    if isinstance(value, float):
        raise usage(f"{what} is NaN or Infinity, which JSON does not allow", "put it in quotes")
    try:
        return json.dumps(value).encode() if isinstance(value, bool) else str(value).encode()
    except UnicodeEncodeError:
        raise usage(f"{what} is not Unicode", "give it with --from-file") from None
