"""`safe rollback`: bring back an older version of a secret."""

from __future__ import annotations

from typing import Any

import click

from statefulset.cli import answers, options, parsing
from statefulset.client.errors import REFUSED, ClientError


def _before(found: dict[str, Any]) -> int:
    """The version that a rollback means which names none. One that was only tried is never given to everybody so."""
    canary = found.get("canary")
    before: int = canary["before"] if canary else found["versions"][1]["version"]
    return before


@parsing.command()
@options.secret_argument
@click.option("--to", type=click.IntRange(min=1), metavar="N", help="The version to bring back; without it the last.")
@options.if_version_option
@options.json_and_timeout
def rollback(name: str, to: int | None, if_version: int | None, as_json: bool, timeout: float) -> None:
    """Bring the fields of an older version back, as a new version. Grants and window stay as they are.

    `safe history` shows which there are. Without --to it is the one before the current; twice is back again. While a
    version is tried (`safe put --canary`), and after it was undone, it is the one before that.
    """
    with options.client(timeout) as client:
        if to is None:
            found = client.read(f"/v1/secrets/{name}/history", patient=True).data
            versions: list[dict[str, Any]] = found["versions"]
            if len(versions) < 2:
                hint = "there is nothing to go back to; put a new value"
                raise ClientError(f"no older version of {name} is kept", code="not_found", exit_code=REFUSED, hint=hint)
            # What was looked at is what is replaced, or nothing is.
            to, if_version = _before(found), if_version or versions[0]["version"]
        body = {"to": to} if if_version is None else {"to": to, "if_version": if_version}
        answer = client.change("POST", f"/v1/secrets/{name}/rollback", body=body).data
    answers.show(answer, as_json, f"{name} is at version {answer['version']}, with the fields of version {to}")
