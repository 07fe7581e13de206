"""Write secrets continuously through the admin API, and record each acknowledgement.

    python -m raftsafe.dev.chaos.writer '{"servers": [URL, ...], "ca": PATH, "token": PATH, "seed": N,
        "shares": [{"period": SECONDS, "secrets": [{"name": "ns/name", "fields": [...], "grants": [...]}]}],
        "tell": SECONDS}'

`safe chaos pods` runs this module in images of other releases, so its name, argument and output must not change.

The process writes each secret once, and then keeps writing until SIGTERM. Every `tell` seconds (default 1), it prints
a JSON line for logs.py. After the last line it keeps running for a while, because a log disappears with its pod.

A write without a response may have been applied. The next write gets the next number, so the files show which it was.
"""

import dataclasses
import functools
import json
import random
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftsafe.client.connection import Connection
from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.client.http import Client
from raftsafe.dev.chaos import payload
from raftsafe.dev.chaos.assignments import Assignment
from raftsafe.dev.chaos.history import Ack, Secret
from raftsafe.model.api import requests, routes

WRITE_TIMEOUT_SECONDS: Final = 30.0
"""Time for one write, including retries."""
RETRY_PAUSE_SECONDS: Final = 0.5
"""The pause after a failed write."""
RETURN_SECONDS: Final = 8.0
"""A writer returns to its first node after this time. A client stays with the node that responded last, so after a few
outages all writers would use the same one.
"""
REPORT_SECONDS: Final = 1.0
STOP: Final = frozenset({signal.SIGTERM})
LINGER_SECONDS: Final = 60.0
"""Time for the run to read the last line of the log."""


def body(secret: Secret, number: int) -> requests.Put:
    """Build the request for a write. Each field's contents include `number`, so that a reader can tell which write it
    has.
    """
    fields = {field: payload.content(f"{secret.name}/{field}", number) for field in secret.fields}
    return requests.Put(fields=fields, grants=tuple(secret.grants))


class Writer(threading.Thread):
    """A thread that writes a random one of `secrets` every `period` seconds on average. `client` creates an API client
    that starts with this writer's first node.
    """

    def __init__(self, client: Callable[[], Client], secrets: Sequence[Secret], period: float, seed: int) -> None:
        super().__init__(daemon=True)
        self.acks: list[Ack] = []
        self.failed: list[tuple[float, str]] = []
        """The time and description of each failed write."""
        self.problem = ""
        """The exception that stopped the thread, if any."""
        self.numbers: dict[str, int] = dict.fromkeys((secret.name for secret in secrets), 0)
        """The number of writes sent for each secret."""
        self.secrets = tuple(secrets)
        self._new_client = client
        self._period = period
        self._client = client()
        self._client_created_at = time.monotonic()
        self._rng = random.Random(seed)  # noqa: S311  # not for security
        self._ended = threading.Event()
        """Set when the thread should stop."""

    def end(self) -> None:
        """Ask the thread to stop after its current write."""
        self._ended.set()

    def stop(self) -> None:
        """Stop the thread and wait for it."""
        self.end()
        self.join(2 * WRITE_TIMEOUT_SECONDS)

    def put(self, secret: Secret) -> None:
        """Send the next write of a secret, and record whether it was acknowledged."""
        number = self.numbers[secret.name] = self.numbers[secret.name] + 1
        begin = time.time()
        try:
            version = self._client.send(routes.PUT_SECRET, secret.name, body(secret, number)).version
        except ClientError as error:
            self.failed.append((time.time(), f"{secret.name} write {number}: {error}"))
            self._ended.wait(RETRY_PAUSE_SECONDS)
            return
        self.acks.append(Ack(secret.name, number, version, begin, time.time()))

    def run(self) -> None:
        """Keep writing at random intervals until end() is called. An exception stops the thread, and is kept in
        `problem`.
        """
        try:
            while not self._ended.wait(self._rng.uniform(0.5, 1.5) * self._period):
                self.put(self._rng.choice(self.secrets))
                self._return_to_first_node()
        except Exception as error:
            self.problem = f"{type(error).__name__}: {error}"

    def _return_to_first_node(self) -> None:
        """Replace the client every RETURN_SECONDS. A client stays with the node that responded last, and a new one
        starts with this writer's first node again.
        """
        if time.monotonic() - self._client_created_at > RETURN_SECONDS:
            self._client.__exit__()
            self._client = self._new_client()
            self._client_created_at = time.monotonic()


def versions(client: Client, secrets: Iterable[str]) -> Iterator[tuple[str, int]]:
    """Yield the name and current version of each secret that exists. Raise ClientError."""
    for secret in secrets:
        with Tolerating("not_found"):
            yield secret, client.get(routes.GET_SECRET, secret, patient=True).data.version


class Reporter:
    """Prints the writers' new results as JSON lines. They are numbered, because a log can lose its beginning."""

    def __init__(self, writers: Sequence[Writer]) -> None:
        self._writers = writers
        self._shown = [(0, 0)] * len(writers)
        """For each writer: how many of its acknowledged writes, and how many of its failed ones, have been printed."""
        self._lines = 0

    def report(self, ready: bool = False, ended: bool = False) -> None:
        """Print one line. `ready` means that each secret was written once, and `ended` that the writers have
        stopped.
        """
        self._lines += 1
        acks: list[tuple[Any, ...]] = []
        failed: list[tuple[float, str]] = []
        for index, writer in enumerate(self._writers):
            # Both are pairs: the number of acknowledged writes, and that of failed ones.
            printed = self._shown[index]
            total = (len(writer.acks), len(writer.failed))
            acks += map(dataclasses.astuple, writer.acks[printed[0] : total[0]])
            failed += writer.failed[printed[1] : total[1]]
            self._shown[index] = total
        line = {
            "n": self._lines,
            "at": time.time(),
            "acks": acks,
            "failed": failed,
            "tried": {name: count for writer in self._writers for name, count in writer.numbers.items()},
            "problem": next((writer.problem for writer in self._writers if writer.problem), ""),
            "ready": ready,
            "ended": ended,
        }
        sys.stdout.write(json.dumps(line) + "\n")
        sys.stdout.flush()


def make_writers(
    assignments: Iterable[Assignment], servers: tuple[str, ...], client: Callable[[tuple[str, ...]], Client], seed: int
) -> list[Writer]:
    """Create a writer for each assignment. Each starts with a different server, to spread the writes."""
    writers = []
    for number, assignment in enumerate(assignments):
        first_server = number % len(servers)
        ordered = servers[first_server:] + servers[:first_server]
        writers.append(Writer(functools.partial(client, ordered), assignment.secrets, assignment.period, seed + number))
    return writers


def from_argument(argument: Mapping[str, Any]) -> list[Writer]:
    """Create the writers that the process's JSON argument describes."""
    assignments = [
        Assignment(
            share["period"],
            tuple(
                Secret(secret["name"], tuple(secret["fields"]), tuple(secret["grants"])) for secret in share["secrets"]
            ),
        )
        for share in argument["shares"]
    ]

    def client(servers: tuple[str, ...]) -> Client:
        return Client(Connection(servers, Path(argument["ca"]), Path(argument["token"])), WRITE_TIMEOUT_SECONDS)

    return make_writers(assignments, tuple(argument["servers"]), client, argument["seed"])


def main() -> None:
    """Write every secret once, keep writing and reporting until SIGTERM, and then print the last line."""
    signal.pthread_sigmask(signal.SIG_BLOCK, STOP)  # in all threads, so that sigtimedwait() receives it
    argument = json.loads(sys.argv[1])
    writers = from_argument(argument)
    reporter = Reporter(writers)
    for writer in writers:
        for secret in writer.secrets:
            # Repeat each secret's first write until it is acknowledged, or SIGTERM arrives.
            while not STOP & signal.sigpending() and not any(ack.secret == secret.name for ack in writer.acks):
                writer.put(secret)
                reporter.report()
    for writer in writers:
        writer.start()
    reporter.report(ready=True)
    while signal.sigtimedwait(STOP, argument.get("tell", REPORT_SECONDS)) is None:
        reporter.report(ready=True)
    # Ask all writers to stop before waiting for any of them.
    for writer in writers:
        writer.end()
    for writer in writers:
        writer.stop()
    reporter.report(ready=True, ended=True)
    time.sleep(LINGER_SECONDS)


if __name__ == "__main__":
    main()
