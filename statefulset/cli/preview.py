"""What `safe apply` would change, by name: each secret as it is declared beside what the store has.

The store's dry run gives the result for each secret. Which fields and grants differ is found here, with the rights of
whoever asks: whether a value is the same shows only to those who may read it.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from statefulset.client.errors import ClientError

if TYPE_CHECKING:
    from statefulset.client.http import Client

NEW, CHANGED, GONE, PERHAPS, SAME = "new", "changed", "gone", "perhaps changed", "the same"
PERHAPS_UPDATED: Final = "perhaps updated"
_ORDER: Final = (NEW, CHANGED, GONE, PERHAPS, SAME)


def ask(
    client: Client, declared: Iterable[Mapping[str, Any]], predicted: Sequence[Mapping[str, Any]] | None
) -> list[dict[str, Any]]:
    """An entry for each: its name, the `result` that apply would have, the word for each field, and what becomes of
    grants and window. `predicted`: the entries of the store's dry run, if there was one. Raises ClientError."""
    if predicted is None:
        return [_entry(client, one) for one in declared]
    return [_explained(client, one, said) for one, said in zip(declared, predicted, strict=True)]


def _explained(client: Client, one: Mapping[str, Any], said: Mapping[str, Any]) -> dict[str, Any]:
    """The store's entry with the details. Most of a large file is new or unchanged, which takes no request."""
    entry: dict[str, Any] = {"fields": {}, "given": [], "taken": [], "window": False}
    if said["result"] == "unchanged":
        entry["fields"] = dict.fromkeys(one["fields"], SAME)
    elif (said["result"], said["version"]) == ("created", 1):
        entry |= {"fields": dict.fromkeys(one["fields"], NEW), "given": sorted(one.get("grants", ()))}
    else:
        try:
            entry = _entry(client, one)
        except ClientError as error:
            if error.code != "forbidden":  # somebody may write and not look
                raise
    if said["result"] == "unknown":
        return {"name": one["name"], **entry, "result": PERHAPS_UPDATED}
    return {**said, **entry, "result": said["result"]}


def _entry(client: Client, one: Mapping[str, Any]) -> dict[str, Any]:
    name = one["name"]
    given = {field: base64.b64decode(text) for field, text in one["fields"].items()}
    record = _read(client, f"/v1/secrets/{name}", "not_found")
    there = record is not None and not record["deleted"]
    sizes = {field["name"]: field["size"] for field in record["fields"]} if record is not None and there else {}
    values = None
    if any(sizes.get(field) == len(value) for field, value in given.items()):
        values = _read(client, f"/v1/secrets/{name}/value", "forbidden")
    fields = compare(given, sizes, None if values is None else values["fields"])
    before = set(record["grants"]) if record is not None else set()
    after = set(one.get("grants", before))
    bounds = [
        record is not None and one.get(key, record[key]) != record[key] for key in ("not_before_ms", "expires_ms")
    ]
    return {
        "name": name,
        "result": _result(set(fields.values()), beside=before != after or any(bounds)) if there else "created",
        "fields": fields,
        "given": sorted(after - before),
        "taken": sorted(before - after),
        "window": any(bounds),
    }


def _result(words: set[str], *, beside: bool) -> str:
    """Of a secret that is there. `beside`: whether grants or window change, which makes no version."""
    if words & {NEW, CHANGED, GONE}:
        return "updated"
    if PERHAPS in words:
        return PERHAPS_UPDATED
    return "changed" if beside else "unchanged"


def compare(given: Mapping[str, bytes], sizes: Mapping[str, int], values: Mapping[str, str] | None) -> dict[str, str]:
    """A word for each field. `sizes`: of the fields that the store has; `values`: in base64, None if they may not be
    read."""
    found = {}
    for field, value in given.items():
        if field not in sizes:
            found[field] = NEW
        elif sizes[field] != len(value):
            found[field] = CHANGED
        elif values is None:
            found[field] = PERHAPS
        else:
            found[field] = SAME if base64.b64decode(values.get(field, "")) == value else CHANGED
    return found | {field: GONE for field in sizes if field not in given}


def words(entry: Mapping[str, Any]) -> str:
    """For people: `password changed; user the same`."""
    parts = []
    for word in _ORDER:
        if fields := [field for field, what in entry["fields"].items() if what == word]:
            parts.append(f"{', '.join(fields)} {word}")
    parts += [f"given to {', '.join(entry['given'])}"] if entry["given"] else []
    parts += [f"taken from {', '.join(entry['taken'])}"] if entry["taken"] else []
    parts += ["another window"] if entry["window"] else []
    return "; ".join(parts)


def _read(client: Client, path: str, code: str) -> dict[str, Any] | None:
    """None for a refusal with that code."""
    try:
        found: dict[str, Any] = client.read(path).data
    except ClientError as error:
        if error.code != code:
            raise
        return None
    return found
