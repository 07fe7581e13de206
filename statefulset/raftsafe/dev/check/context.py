"""The state that the steps of a check share.

Every value that a step writes must be registered with plant(), because the last step searches the disk for all of them.
"""

import dataclasses
import json
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from raftsafe.dev.harness import CommandResult, DevCluster, Workload
from raftsafe.dev.watch import Watcher
from raftsafe.model.api import requests, routes

STEP_TIMEOUT_SECONDS: Final = 20.0
"""Time for anything that a step waits for. It is far above the normal duration."""
GRANT: Final = "demo/web"


class StepError(Exception):
    """A guarantee that does not hold. `logs` names the processes whose logs to show; the default is all nodes."""

    def __init__(self, expected: str, seen: str, logs: Sequence[str] = ()) -> None:
        super().__init__(f"expected {expected}; seen: {seen}")
        self.expected = expected
        self.seen = seen
        self.logs = tuple(logs)


@dataclasses.dataclass(frozen=True)
class StoredValue:
    """The last acknowledged value of a secret."""

    value: bytes = dataclasses.field(repr=False)
    version: int = 0


@dataclasses.dataclass(frozen=True)
class StepResult:
    """The result of a step that passed: a line for people, and the same facts for JSON."""

    line: str
    figures: dict[str, Any] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(frozen=True)
class Write:
    """An acknowledged write through the API, with the monotonic times of its request and its response."""

    version: int
    sent_at: float
    at: float


class Context:
    """The cluster, and what the check has done to it. Secret names are relative to the namespace `demo`."""

    def __init__(self, cluster: DevCluster, random_bytes: Callable[[int], bytes]) -> None:
        self.cluster = cluster
        self.random_bytes = random_bytes
        self.client = cluster.client(STEP_TIMEOUT_SECONDS)
        self.acknowledged: dict[str, StoredValue] = {}
        """The last acknowledged value of each secret."""
        self.planted: list[bytes] = []
        """Every value that was written. The last step searches for them."""
        self.printed: list[str] = []
        """The output of the commands, which the last step searches too."""
        self.killed: list[str] = []
        """The nodes that were killed, and have not been restarted yet."""

    @property
    def web(self) -> Workload:
        """The simulated pod whose files the steps check."""
        return self.cluster.workloads["web"]

    def random_value(self) -> bytes:
        """Return and register a random line of text that cannot occur anywhere by chance."""
        return self.plant(b"canary-" + self.random_bytes(16).hex().encode())

    def plant(self, value: bytes) -> bytes:
        """Register a value for the final search for plaintext, and return it."""
        self.planted.append(value)
        return value

    # -- writing -----------------------------------------------------------------------------------------------------

    def safe(self, *arguments: str, stdin: bytes = b"") -> CommandResult:
        """Run a `safe` command, and keep its output for the final search for plaintext."""
        result = self.cluster.safe(*arguments, stdin=stdin)
        self.printed += [result.out, result.err]
        return result

    def listed_versions(self, *options: str) -> dict[str, int]:
        """Return each secret's version, according to `safe list` with these options."""
        done = self.safe("list", *options, "--json")
        if done.code != 0:
            raise StepError("`safe list` to succeed", f"exit code {done.code}: {done.err.strip()}")
        return {record["name"]: record["version"] for record in json.loads(done.out)["secrets"]}

    def put(self, name: str, value: bytes) -> int:
        """Write a value with `safe put`, and return its version. Raise StepError unless that is the next version."""
        result = self.safe("put", f"demo/{name}", "--for", GRANT, "--allow-empty", "--json", stdin=value)
        if result.code != 0:
            raise StepError(f"`safe put demo/{name}` to succeed", f"exit code {result.code}: {result.err.strip()}")
        return self._record_write(name, value, int(json.loads(result.out)["version"]))

    def send(self, name: str, value: bytes) -> Write:
        """Write a value through the API, on a connection that is already open."""
        body = requests.Put(fields={"value": value}, grants=(GRANT,))
        sent_at = time.monotonic()
        answer = self.client.send(routes.PUT_SECRET, f"demo/{name}", body)
        at = time.monotonic()
        return Write(self._record_write(name, value, answer.version), sent_at, at)

    def _record_write(self, name: str, value: bytes, version: int) -> int:
        """Record an acknowledged write. Raise StepError unless its version is the next one."""
        expected = self.acknowledged.get(name, StoredValue(b"")).version + 1
        if version != expected:
            raise StepError(f"demo/{name} to be at version {expected}", f"version {version}")
        self.acknowledged[name] = StoredValue(value, version)
        return version

    # -- reading -----------------------------------------------------------------------------------------------------

    def watch(self, *names: str, mount: Path | None = None) -> Watcher:
        """Return a context manager that records when these files get new values. The default `mount` is that of
        `web`.
        """
        return Watcher(mount or self.web.mount, names)

    def wait_for_file(self, watcher: Watcher, name: str, what: str) -> float:
        """Wait for the last acknowledged value to reach its file, and return when it did. Raise StepError."""
        value = self.acknowledged[name].value
        at = watcher.wait(name, value, STEP_TIMEOUT_SECONDS)
        if at is None:
            raise self.wrong_file_error(self.web.mount / name, value, what)
        return at

    def wrong_file_error(self, path: Path, value: bytes, what: str) -> StepError:
        """Build the error for a file that lacks the expected value. `what` describes that value."""
        try:
            content = path.read_bytes()
            seen = f"{len(content)} bytes, which {'are the same' if content == value else 'differ'}"
        except OSError as error:
            seen = f"{error.strerror}: {path.name}"
        processes = [*self.cluster.names, self.web.process]
        return StepError(f"the file {path.name} to contain the {len(value)} bytes {what}", seen, processes)

    def wait_for_all_files(self, mount: Path, what: str) -> None:
        """Wait until every acknowledged value is in its file below `mount`. Raises StepError."""
        for name, stored in self.acknowledged.items():
            if not self.until(lambda name=name, stored=stored: _holds(mount / name, stored.value)):  # type: ignore[misc]
                raise self.wrong_file_error(mount / name, stored.value, what)

    @staticmethod
    def until(condition: Callable[[], object], timeout: float = STEP_TIMEOUT_SECONDS) -> bool:
        """Wait for `condition` to become true, and return whether it did."""
        deadline = time.monotonic() + timeout
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.02)
        return True

    def sidecar_status(self, workload: Workload) -> dict[str, Any]:
        """Return the contents of a sidecar's status file, or an empty dictionary if there is none."""
        try:
            status = json.loads((workload.mount / "..status.json").read_bytes())
        except OSError, ValueError:
            return {}
        return status if isinstance(status, dict) else {}


def _holds(path: Path, value: bytes) -> bool:
    try:
        return path.read_bytes() == value
    except OSError:
        return False


def ms(seconds: float) -> float:
    """Convert seconds to milliseconds, rounded to two decimals and at least zero."""
    return round(max(0.0, seconds) * 1000, 2)
