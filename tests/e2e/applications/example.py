"""The steps that every example goes through, with only the commands that its users have."""

import abc
import contextlib
import http.client
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, ClassVar, Final

import yaml

from ...lab import host
from ...lab.host import LabError, run, until
from ..healing.store import Store
from .load import REQUEST_PAUSE_SECONDS, StatusError, repeating, say
from .pods import Pods
from .row import Row

EXAMPLES: Final = host.ROOT / "docs" / "examples"
REQUEST_ERRORS: Final = (StatusError, OSError, http.client.HTTPException)


class Example(abc.ABC):
    """One directory of docs/examples. Its methods run in a thread that has entered a machine's network."""

    name: ClassVar[str]
    secret_name: ClassVar[str]
    field: ClassVar[str]
    """A field that every rotation changes."""
    max_restarts_per_rotation: ClassVar[int] = 0

    def __init__(self, store: Store, patience_seconds: float) -> None:
        self.store, self.patience_seconds = store, patience_seconds
        self.directory: Path = EXAMPLES / self.name
        self.namespace = f"example-{self.name}"
        self.secret = f"{self.namespace}/{self.secret_name}"
        self.pods = Pods(store.lab, self.namespace, self.secret_name)
        self.row = Row(self.name, self.max_restarts_per_rotation)
        self.address = ""
        """The cluster IP of the application's Service."""
        self.replicas = 0

    # -- what differs between the examples -----------------------------------------------------------------------------

    @abc.abstractmethod
    def install(self) -> None:
        """Install the example as its users do."""

    @abc.abstractmethod
    def request(self) -> None:
        """Use the application once, through its Service. Raises one of REQUEST_ERRORS."""

    @abc.abstractmethod
    def wrong_value(self) -> tuple[str, bytes]:
        """Return a field, and a value for it with which the application cannot work."""

    @abc.abstractmethod
    def put_canary(self, field: str, value: bytes) -> None:
        """Start a canary in which one field has this value."""

    @abc.abstractmethod
    def rotate(self) -> None:
        """Rotate the secret, wait until that has finished, and check the result."""

    @abc.abstractmethod
    def finish(self) -> None:
        """Run the example's own checks, after the rotations."""

    def rotate_with_faults(self) -> None:  # noqa: B027
        """Rotate the secret while parts of the example are down. Only the databases have such parts."""

    def record_failure(self, error: Exception, sent_at: float) -> None:
        """Count a failed request, which was sent at this monotonic time."""
        cause = f"{type(error).__name__}: {error}"
        if cause not in self.row.failures:
            self.say(f"a request failed: {cause}")
        self.row.failures[cause] += 1

    # -- the steps -----------------------------------------------------------------------------------------------------

    def remove(self, wait: bool = True) -> None:
        """Remove the example and its secrets, if they exist."""
        self.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", f"--wait={wait}")
        self.safe("purge", self.secret, f"{self.namespace}/applier", "--ignore-not-found", "--yes")

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Install the example, and send requests to it during the block."""
        with self.pods.watched():
            self.install()
            self.address = self.store.lab.get("-n", self.namespace, "service", "web")["spec"]["clusterIP"]
            self.replicas = self.store.lab.get("-n", self.namespace, "deployment", "web")["spec"]["replicas"]
            until(lambda: self.pods.are_ready(self.replicas), "the pods are Ready", seconds=self.patience_seconds)
            until(self.responds, "the Service responds", seconds=self.patience_seconds)
            self.say("installed")
            with repeating(self._count_request, REQUEST_PAUSE_SECONDS):
                yield

    def responds(self) -> bool:
        try:
            self.request()
        except REQUEST_ERRORS as error:
            raise LabError(str(error)) from None
        return True

    def _count_request(self) -> None:
        self.row.requests += 1
        sent_at = time.monotonic()
        try:
            self.request()
        except REQUEST_ERRORS as error:
            self.record_failure(error, sent_at)

    def try_wrong_value(self) -> None:
        field, wrong = self.wrong_value()
        good = self.pods.common(field)
        self.require(good is not None, f"the pods have no common {field}")
        with self.pods.sightings(field, wrong) as last_seen:
            began = time.time()
            self.put_canary(field, wrong)
            try:
                undone_at = self._wait_until_undone()
                self.wait("all pods have the old value", lambda: self.is_steady() and self.pods.common(field) == good)
            finally:
                self.row.wrong_pods = len(last_seen)
        self.row.undo_seconds = max([undone_at, *last_seen.values()]) - began
        self.say(f"the wrong value was undone after {self.row.undo_seconds:.1f} s")

    def _wait_until_undone(self) -> float:
        """Return the Unix time at which the store undid the canary."""

        def ended() -> Any:
            secret = self.describe()
            return None if secret["canary"] and secret["canary"]["state"] == "running" else secret

        secret = self.wait("the canary ends", ended, pause=2)
        if not secret["canary"]:
            self.row.manual_steps += 1
            raise LabError("the wrong value went to all pods")
        self.say(f"undone: {secret['canary']['why']}")
        return self.store.ask("history", self.secret, "--timeout", "60")["versions"][0]["created_ms"] / 1000

    def run_faults(self) -> None:
        with self._counting_restarts():
            self.rotate_with_faults()

    def run_rotations(self, count: int) -> None:
        with self._counting_restarts():
            for _ in range(count):
                self.rotate()
                self.count_rotation()
            self.finish()

    @contextlib.contextmanager
    def _counting_restarts(self) -> Iterator[None]:
        starts = self.pods.starts
        try:
            yield
            self.wait("the pods are Ready", self.is_steady)
        finally:
            self.row.restarts_per_pod += (self.pods.starts - starts) / self.replicas

    # -- helpers -------------------------------------------------------------------------------------------------------

    def count_rotation(self) -> None:
        self.row.rotations += 1
        self.say(f"rotation {self.row.rotations} has finished")

    def is_steady(self) -> bool:
        return self.pods.are_ready(self.replicas)

    def wait(self, what: str, condition: Callable[[], Any], pause: float = 0.3) -> Any:
        """Wait for something that must happen without a person. If it does not, that counts as a manual step."""
        try:
            return until(condition, what, seconds=self.patience_seconds, pause=pause)
        except LabError:
            self.row.manual_steps += 1
            raise

    def require(self, condition: bool, problem: str) -> None:
        if not condition:
            raise LabError(problem)

    def say(self, text: str) -> None:
        say(f"{self.name}: {text}")

    def run_script(self, *arguments: str | Path) -> None:
        run(self.directory / "install", *arguments, env=self.store.lab.env)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.store.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def safe(self, *arguments: str, stdin: str = "") -> None:
        done = self.store.safe(*arguments, "--timeout", "60", stdin=stdin)
        self.require(done.returncode == 0, f"safe {' '.join(arguments)}: exit code {done.returncode}: {done.stderr}")

    def describe(self) -> Any:
        return self.store.ask("get", self.secret, "--timeout", "60")

    def report(self) -> str:
        """Describe the example's state, for whoever has only the output of a failed run."""
        parts = [self.store.safe(*command, self.secret).stdout for command in (["get"], ["rollout", "status"])]
        logs = ["logs", "--selector=app", "--all-containers", "--prefix", "--tail=8", "--ignore-errors"]
        for command in (["get", "pods"], ["events"], logs):
            with contextlib.suppress(LabError):
                parts += [line[:250] for line in self.kubectl(*command).splitlines()[-50:]]
        return "\n".join(parts)


class GeneratedExample(Example):
    """An example whose secret.yaml declares generated values with overlap."""

    overlap: ClassVar[str]
    """Replaces the overlap of secret.yaml, which is too long for a test."""

    def install(self) -> None:
        self.run_script()
        self.safe("patch", self.secret, "--overlap", self.overlap)

    def put_canary(self, field: str, value: bytes) -> None:
        declared = yaml.safe_load((self.directory / "secret.yaml").read_text())["secrets"][self.secret]
        declared |= {"canary": True, "overlap": self.overlap}
        declared["fields"][field] = value.decode()
        self.safe("apply", "-f", "-", stdin=yaml.safe_dump({"secrets": {self.secret: declared}}))

    def wait_until_rotated(self, old: bytes | None) -> None:
        """Wait until the files have replaced this value of `field`, and the store reports no change in progress."""

        def is_replaced() -> bool:
            values = {self.pods.common(self.field + suffix) for suffix in ("", ".previous")}
            return len(values) == 1 and values.isdisjoint({old, None})

        def is_idle() -> bool:
            secret = self.describe()
            return secret["rotation"]["step"] == "idle" and "applying" not in secret

        self.wait("all pods have the new value", is_replaced)
        self.wait("the rotation finishes", is_idle, pause=1)
