"""The canaries of a store, and the words for each."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from statefulset.client.http import Client

PAGES: Final = 20
"""Of a hundred each. Dozens are under way at most; the rest would be undone ones that nobody has followed up."""
_CAUSE: Final = re.compile(r"([a-z0-9-]+)/\S+?(?:[:,] | \(| has not said)")
"""How a node begins a cause that names a pod (node/canaries/course.py)."""


def listed(client: Client) -> list[dict[str, Any]]:
    """As one node knows them, each with the `name` of its secret. Raises ClientError."""
    found, params = [], {"canary": "true", "consistency": "local"}
    for _ in range(PAGES):
        page = client.read("/v1/secrets", params).data
        found += [{"name": each["name"], **each["canary"]} for each in page["secrets"] if not each["deleted"]]
        if not page["next"]:
            break
        params["after"] = page["next"]
    return found


def in_words(canary: Mapping[str, Any], namespace: str = "") -> str:
    """How it goes, or how it ended. `namespace`: that of the readers, who are not told about pods of another."""
    if canary["state"] == "undone":
        why = canary["why"]
        if namespace and (pod := _CAUSE.match(why)) and pod[1] != namespace:
            why = "because of a pod in another namespace; `safe rollout status` has the cause"
        return f"version {canary['version']} was tried and taken back: {why}"
    wave = f"wave {canary['wave']} of {canary['waves']}"
    kept = "do not get the secret" if canary.get("absent") else f"have version {canary['before']}"
    others = f"; the others {kept}" if canary["wave"] < canary["waves"] else ", by all pods that can"
    return f"version {canary['version']} is being tried, {wave}{others}"


def untried(version: int) -> str:
    return f"version {version} is untried: it went to all pods, since no pod could try it first"
