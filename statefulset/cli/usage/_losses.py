"""Names the pods that lose a secret when it is deleted or purged."""

from __future__ import annotations

from typing import Final

from statefulset import output
from statefulset.client import merge
from statefulset.client.connection import Connection
from statefulset.client.errors import UNAVAILABLE, ClientError
from statefulset.client.http import Client
from statefulset.rollouts import rollouts

_TIMEOUT_SECONDS: Final = 2.0
_MAX_NAMED: Final = 10


class Losses:
    """A deletion may be the response to a leak, so a lookup never fails it, and only one lookup waits for an outage."""

    def __init__(self, connection: Connection) -> None:
        self._client = Client(connection, _TIMEOUT_SECONDS)
        self._has_failed = False

    def __enter__(self) -> Losses:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.__exit__()

    def describe(self, name: str) -> str:
        """Return the line to print after the deletion, or "". Call it before, while the pods still have the secret."""
        unknown = f"note: it is unknown which pods lose {name}: not every store node has answered"
        if self._has_failed:
            return unknown
        try:
            rollout = rollouts.ask(self._client, name)
        except ClientError as error:
            self._has_failed = error.exit_code == UNAVAILABLE
            return unknown if self._has_failed else ""
        self._has_failed = bool(rollout.failures)
        pods = [merge.full_name(pod) for pod in rollout.pods if pod.version and pod.counts]
        if not pods:
            return unknown if rollout.failures else ""
        count = output.counted(len(pods), "pod loses", "pods lose")
        at_least = "at least " if rollout.absent else ""
        return f"warning: {at_least}{count} {name}: {merge.few_pods(pods, _MAX_NAMED)}"
