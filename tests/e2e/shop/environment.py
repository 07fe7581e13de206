"""A namespace with an application and one secret, and the measurement of what its customers see."""

import contextlib
import functools
import os
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from ... import waiting
from ..applications.pods import Pods
from ..healing.store import Store
from .pipeline import ROLES, Pipeline
from .traffic import OK, Traffic, failures_among

PASSED: Final = 0
UNDONE: Final = 1
"""The exit codes of a command that follows a canary."""

until = functools.partial(waiting.until, seconds=600, pause=0.5)
"""A condition that starts a process needs a longer pause."""


@dataclass
class Run:
    """The figures of one change. They are complete after the block that measures it."""

    name: str
    requests: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    jobs: list[bool] = field(default_factory=list)
    """Whether each job succeeded."""
    load: float = 0
    """The host's load average over the last five minutes."""
    seconds: float = 0
    """How long the block took, unless it sets a more exact time."""
    remark: str = ""

    def __str__(self) -> str:
        parts = [f"{self.name}: {self.seconds:.0f} s", f"{self.failures.total()} of {self.requests} requests failed"]
        parts += [f"{count} with {answer}" for answer, count in self.failures.items()]
        if self.jobs:
            parts.append(f"{self.jobs.count(False)} of {len(self.jobs)} jobs failed")
        parts.append(f"load {self.load:.0f}")
        if self.remark:
            parts.append(self.remark)
        return "; ".join(parts)


class Environment:
    def __init__(self, store: Store, ci: Pipeline, namespace: str, secret_name: str) -> None:
        self.store = store
        self.ci = ci
        self.namespace = namespace
        self.secret = f"{namespace}/{secret_name}"
        self.other_secrets: list[str] = []
        """Those that a test adds. They are purged too."""
        self.pods = Pods(store.lab, namespace, secret_name, selector="app in (web, worker)")
        self.traffic = Traffic(store.lab)
        self.runs: list[Run] = []
        self._closing = contextlib.ExitStack()

    @contextlib.contextmanager
    def created(self) -> Iterator[None]:
        self.store.lab.kubectl("create", "namespace", self.namespace)
        with self._closing:
            self._closing.callback(self._remove)
            self._closing.callback(self.traffic.close)
            self._closing.enter_context(self.pods.watched())
            self.ci.bind(self.namespace, *ROLES)
            yield

    def _remove(self) -> None:
        # The store refuses to purge a secret while its SafeSecret exists.
        self.kubectl("delete", "deployments,safesecrets", "--all")
        self.kubectl("delete", "namespace", self.namespace, "--wait=false")
        for secret in (self.secret, *self.other_secrets):
            self.store.safe("purge", secret, "--yes")

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """Run kubectl as the cluster's admin. What the team does goes through `ci`."""
        return self.store.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def address(self) -> str:
        """Return the IP address of the Service `web`."""
        return self.kubectl("get", "service", "web", "-o", "jsonpath={.spec.clusterIP}")

    def send_requests(self) -> None:
        """Send requests through the Service `web`, from its first success until the test ends."""
        address = self.address()
        until(lambda: self.traffic.request(address, "/checkout") == OK, "the Service responds")
        self._closing.enter_context(self.traffic.flowing(address, "/checkout"))

    def jobs(self) -> list[bool]:
        """Return whether each background job so far succeeded."""
        return []

    def stored(self) -> Any:
        """Return what the store says of the secret."""
        return self.store.ask("get", self.secret, "--timeout", "60")

    def seconds_until_undo(self, version: int) -> float:
        """Return the time from this version's write to that of the next, which for an undone version is its undo."""
        history = self.store.ask("history", self.secret)["versions"]
        written_ms = {each["version"]: each["created_ms"] for each in history}
        return (written_ms[version + 1] - written_ms[version]) / 1000

    @contextlib.contextmanager
    def measured(self, name: str) -> Iterator[Run]:
        """Count the block's seconds, requests and jobs. The suite prints them, also if the test fails."""
        run = Run(name)
        self.runs.append(run)
        began = time.monotonic()
        first_request = len(self.traffic.requests)
        first_job = len(self.jobs())
        try:
            yield run
        finally:
            run.seconds = run.seconds or time.monotonic() - began
            run.load = os.getloadavg()[1]
            run.jobs = self.jobs()[first_job:]
            answers = self.traffic.answers(since=first_request) if self.traffic.requests else []
            run.requests = len(answers)
            run.failures = failures_among(answers)
            self.ci.log(str(run))

    def report(self) -> str:
        """For whoever has only the output of a failed test."""
        status = self.store.safe("rollout", "status", self.secret)
        routine = {"Scheduled", "Pulled", "Created", "Started"}
        events = [line[:300] for line in self.kubectl("events").splitlines() if routine.isdisjoint(line.split())]
        objects = self.kubectl("get", "pods,safesecrets", "-o", "wide")
        return "\n".join([status.stdout + status.stderr, objects, *self.pods.history.values(), *events])
