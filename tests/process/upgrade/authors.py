"""One secret that is written in every phase of an upgrade, and what its history must say on a new node."""

from collections.abc import Iterator
from typing import Any, Final

from raftsafe.dev.issuer import ADMIN
from raftsafe.node.store.records import Limits

from .api import Client
from .inheritance import text

PATH: Final = "/v1/secrets/authors/db"
AUTHOR: Final = ":".join(("system", "serviceaccount", *ADMIN))


class AuthoredSecret:
    def __init__(self) -> None:
        self._authors: dict[int, dict[str, str]] = {}
        """The expected author of each version."""

    def write(self, client: Client) -> None:
        """Change one of two fields."""
        fields = {"counter": text(f"{len(self._authors):04}")}
        if self._authors:
            answer = client.call("PATCH", PATH, {"fields": fields})
        else:
            answer = client.call("PUT", PATH, {"fields": fields | {"constant": text("same")}})
        self._authors[answer["version"]] = {"kind": "serviceaccount", "name": AUTHOR}

    def problems(self, client: Client) -> Iterator[str]:
        versions: list[Any] = client.call("GET", f"{PATH}/history")["versions"]
        found = [(each["version"], each.get("author")) for each in versions]
        expected = list(reversed(self._authors.items()))[: Limits().history + 1]
        if found != expected:
            yield f"the history has the authors {found} and not {expected}"
        for each in versions[:-1]:
            if each.get("changes", {}).get("changed") != ["counter"]:
                yield f"version {each['version']} has the changes {each.get('changes')}"
