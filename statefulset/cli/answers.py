"""What several commands do with an answer of the admin API, or ask before they change something."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from statefulset import output
from statefulset.client.canaries import in_words
from statefulset.client.errors import ClientError

if TYPE_CHECKING:
    from statefulset.client.http import Client
    from statefulset.client.retries import Failure

WAVES = "one pod gets it first, then a quarter, then all"


def note_untried(names: str) -> None:
    """A canary was asked for where there was no earlier value."""
    output.note(f"note: untried: there is no value of {names} to go back to, so all who are given it get it at once")


def show(answer: Any, as_json: bool, text: str) -> None:
    """The answer for scripts, or `text` for people."""
    if as_json:
        output.say_json(answer)
    else:
        output.say(text)


def note_stale(stale: bool, what: str = "answer") -> None:
    """`stale`: as the client says of an answer."""
    if stale:
        output.note(f"note: this node has no quorum now; the {what} may be out of date")


def note_failures(failures: Iterable[Failure]) -> None:
    """Names each server that did not answer, with the reason."""
    for failure in failures:
        output.note(f"{failure.server} did not answer: {failure.message}")


def fields(record: dict[str, Any]) -> str:
    """Names and sizes, of a secret or of one of its versions."""
    return ", ".join(f"{field['name']} ({output.size(field['size'])})" for field in record["fields"])


def validity(record: dict[str, Any]) -> str:
    """When workloads get a secret, or why they do not."""
    if record["deleted"]:
        return "deleted"
    start, end = record["not_before_ms"], record["expires_ms"]
    if start is None and end is None:
        return "always"
    if end is not None and end <= time.time() * 1000:
        return f"expired {output.when(end)}"
    return f"from {output.when(start)} until {output.when(end)}".replace("from - ", "").replace(" until -", "")


def canary(record: dict[str, Any]) -> str:
    """How a version that few pods try first is, or was; "" if there is none."""
    found = record.get("canary")
    return in_words(found) if found else ""


def current(client: Client, name: str) -> dict[str, Any]:
    """The secret as it is before it is changed. Raises ClientError as a change does."""
    try:
        found: dict[str, Any] = client.read(f"/v1/secrets/{name}", patient=True).data
        return found
    except ClientError as error:
        if error.code == "no_quorum":  # the node's hint is one for reads
            error.hint = "nothing was changed; this works again when a majority of nodes is back"
        raise


def covers(grant: str, workload: str) -> bool:
    """Whether a grant reaches a workload, by a wildcard or by name."""
    return all(part in ("*", word) for part, word in zip(grant.split("/"), workload.split("/"), strict=True))


def covered(grants: Sequence[str], workload: str) -> bool:
    return any(covers(grant, workload) for grant in grants)
