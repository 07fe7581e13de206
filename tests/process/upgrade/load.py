"""The load during an upgrade: writes of every kind through every node, and reads that must show them.

Each secret has one writer, so its writes are ordered. Every field of a write contains the write's number, which
identifies it in files and responses.
"""

import base64
import random
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftsafe.dev.chaos import payload
from raftsafe.dev.chaos.history import Ack, Secret

from ...waiting import poll
from .api import PATIENCE, Access, Client, Refused, Unanswered

PAUSE: Final = (0.02, 0.08)
"""Seconds between two writes of one writer. With three of them the store remembers the answers of a whole run, which it
does for 20 000 log positions."""
FIELDS: Final = ("user", "password", "host", "ca")
SET: Final = Secret("demo/set", FIELDS, ("demo/*",))
COMMON: Final = Secret("demo/common", ("value",), ("demo/*",))
LEDGER: Final = "ledger"
"""Namespace of secrets that nobody is granted."""


def own(pod: str) -> Secret:
    return Secret(f"demo/own-{pod}", ("value",), (f"demo/{pod}",))


def rotated(pod: str) -> tuple[Secret, ...]:
    """What a pod has that changes all the time."""
    return SET, COMMON, own(pod)


class Worker(threading.Thread):
    """Calls `step` again and again until end(). `failures`: when, what, and whether no answer came, so that it may have
    been done. `problem`: what else ended it."""

    def __init__(self, access: Access, number: int, seed: int) -> None:
        super().__init__(daemon=True)
        self.failures: list[tuple[float, str, bool]] = []
        self.problem = ""
        self.rng = random.Random(f"{seed} {type(self).__name__} {number}")
        self.client = Client(access, number)
        self._nodes = len(access.servers)
        self._ended = threading.Event()

    def run(self) -> None:
        try:
            while not self._ended.wait(self.rng.uniform(*PAUSE)):
                self.client.node = self.rng.randrange(self._nodes)
                try:
                    self.step()
                except (Refused, Unanswered) as error:
                    self.failures.append((time.time(), str(error), isinstance(error, Unanswered)))
        except Exception as error:
            self.problem = f"{type(self).__name__} ended: {type(error).__name__}: {error}"

    def step(self) -> None:
        raise NotImplementedError

    def end(self) -> None:
        self._ended.set()


class Rotation(Worker):
    """Rotates secrets that pods have, by put, patch and apply."""

    def __init__(self, access: Access, number: int, seed: int, secrets: Sequence[Secret]) -> None:
        super().__init__(access, number, seed)
        self.secrets = tuple(secrets)
        self.acks: list[Ack] = []
        self.tried = dict.fromkeys((secret.name for secret in secrets), 0)
        self.newest: dict[str, Ack] = {}

    def step(self) -> None:
        way = self.rng.choice((self.put, self.patch, self.apply))
        way([self.rng.choice(self.secrets)] if way != self.apply else self.secrets)

    def begin(self) -> None:
        """Every secret is there from now on."""
        self.apply(self.secrets)

    def put(self, secrets: Sequence[Secret]) -> None:
        self._write("PUT", secrets[0])

    def patch(self, secrets: Sequence[Secret]) -> None:
        self._write("PATCH", secrets[0])

    def _write(self, method: str, secret: Secret) -> None:
        begin, number = time.time(), self._next(secret)
        body: dict[str, Any] = {"fields": values(secret, number)}
        if method == "PUT":
            body["grants"] = secret.grants
        answer = self.client.call(method, f"/v1/secrets/{secret.name}", body)
        self._acknowledged(secret.name, number, answer["version"], begin)

    def apply(self, secrets: Sequence[Secret]) -> None:
        """All in one batch."""
        begin, numbers = time.time(), {secret.name: self._next(secret) for secret in secrets}
        declared = [
            {"name": each.name, "fields": values(each, numbers[each.name]), "grants": each.grants} for each in secrets
        ]
        for one in self.client.call("POST", "/v1/apply", {"secrets": declared})["secrets"]:
            self._acknowledged(one["name"], numbers[one["name"]], one["version"], begin)

    def _next(self, secret: Secret) -> int:
        self.tried[secret.name] += 1
        return self.tried[secret.name]

    def _acknowledged(self, secret: str, number: int, version: int, begin: float) -> None:
        ack = self.newest[secret] = Ack(secret, number, version, begin, time.time())
        self.acks.append(ack)


def values(secret: Secret, number: int) -> dict[str, str]:
    return {field: encoded(f"{secret.name}/{field}", number) for field in secret.fields}


def encoded(file: str, number: int) -> str:
    return base64.b64encode(payload.content(file, number)).decode()


class Lives(Worker):
    """Takes one secret after the other through its life, so that every command is proposed by every version.
    `expected`: name -> (version, number of the write in it), None for one that is deleted or purged."""

    def __init__(self, access: Access, number: int, seed: int) -> None:
        super().__init__(access, number, seed)
        self.expected: dict[str, tuple[int, int] | None] = {}
        self.done: list[float] = []
        self._way = self._life()

    def step(self) -> None:
        try:
            next(self._way)
        except Refused, Unanswered:
            self._way = self._life()
            raise
        self.done.append(time.time())

    def _life(self) -> Any:
        """Each item is one answer to a write; `expected` says what it has led to."""
        while True:
            name = f"{LEDGER}/life-{len(self.expected)}"
            path, file = f"/v1/secrets/{name}", f"{name}/value"
            self.expected[name] = None
            yield self._change(name, 1, "PUT", path, {"fields": {"value": encoded(file, 1)}, "if_version": 0})
            yield self._change(name, 1, "POST", f"{path}/grants", {"add": ["other/a", "other/b"]})
            yield self._change(name, 2, "PATCH", path, {"fields": {"value": encoded(file, 2)}, "if_version": 1})
            yield self._change(name, 2, "POST", f"{path}/grants", {"add": ["other/c"], "remove": ["other/a"]})
            yield self._change(name, 1, "POST", f"{path}/rollback", {"to": 1})
            yield self._change(name, 1, "PATCH", path, {"expires_ms": int(time.time() * 1000) + 86_400_000})
            yield self._refuse("PUT", path, {"fields": {"value": ""}, "if_version": 2}, "conflict")
            yield self._change(name, None, "DELETE", path)
            yield self._refuse("POST", f"{path}/rollback", {"to": 1}, "deleted")
            yield self._refuse("DELETE", f"{path}-none", None, "not_found")
            if self.rng.random() < 0.3:
                yield self._change(name, None, "POST", f"{path}/purge")
            elif self.rng.random() < 0.8:
                yield self._change(name, 1, "POST", f"{path}/undelete")

    def _refuse(self, method: str, path: str, body: object, code: str) -> None:
        """The store keeps refusals too, so all versions have to word them alike."""
        try:
            self.client.call(method, path, body)
        except Refused as refusal:
            if refusal.problem.get("code") == code:
                return
            raise
        raise AssertionError(f"{method} {path} was not refused")

    def _change(self, name: str, number: int | None, method: str, path: str, body: object = None) -> None:
        version = self.client.call(method, path, body)["version"]
        self.expected[name] = None if number is None else (version, number)


class Reads(Worker):
    """Linearizable reads of any node: never older than what was acknowledged before the question."""

    def __init__(self, access: Access, number: int, seed: int, writers: Iterable[Rotation]) -> None:
        super().__init__(access, number, seed)
        self._writers = tuple(writers)
        self.answers: list[float] = []
        self.older: list[tuple[float, str]] = []

    def step(self) -> None:
        writer = self.rng.choice(self._writers)
        secret = self.rng.choice(writer.secrets)
        before = writer.newest.get(secret.name)
        found = self.client.call("GET", f"/v1/secrets/{secret.name}/value")
        if before is not None and (found["version"] < before.version or number_in(secret, found) < before.number):
            what = f"{secret.name}: version {found['version']} was read after {before.version} was acknowledged"
            self.older.append((time.time(), what))
        self.answers.append(time.time())


def number_in(secret: Secret, answer: Any) -> int:
    """The write that the value of `secret` is from. Raises marks.Wrong if it is not one whole write."""
    numbers = {
        payload.number_of(f"{secret.name}/{field}", base64.b64decode(answer["fields"][field]))
        for field in secret.fields
    }
    if len(numbers) != 1:
        raise payload.NotWholeError(f"{secret.name} has fields of the writes {sorted(numbers)}")
    return numbers.pop()


def whole(files: Mapping[str, bytes]) -> bool:
    """Whether a pod has the set that all pods have, from one write."""
    try:
        return len({payload.number_of(f"{SET.name}/{field}", files[f"set/{field}"]) for field in SET.fields}) == 1
    except KeyError, payload.NotWholeError:
        return False


class Load:
    """All that is written and read through the API. `pods`: who has a secret of its own."""

    def __init__(self, access: Access, pods: Sequence[str], seed: int) -> None:
        shares = ([SET], [COMMON, *map(own, pods)])
        self.writers = [Rotation(access, number, seed, share) for number, share in enumerate(shares)]
        self.lives = Lives(access, 0, seed)
        self.reads = Reads(access, 0, seed, self.writers)
        self.workers: tuple[Worker, ...] = (*self.writers, self.lives, self.reads)
        for writer in self.writers:
            writer.begin()

    def __enter__(self) -> Load:
        self._began = time.time()
        for worker in self.workers:
            worker.start()
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self.workers:
            worker.end()
        for worker in self.workers:
            worker.join()

    def used(self) -> None:
        """Waits for one more write and one more read, so that no phase is empty merely because the machine stalled."""
        now = time.time()

        def is_used() -> bool:
            return all(times and times[-1] > now for times in (self.lives.done, self.reads.answers))

        poll(lambda: self.problems() or is_used(), seconds=PATIENCE, pause=0.02)

    def newest(self) -> dict[str, int]:
        """Secret -> last acknowledged write."""
        return {name: ack.number for writer in self.writers for name, ack in writer.newest.items()}

    def problems(self) -> list[str]:
        return [worker.problem for worker in self.workers if worker.problem]

    def record(self) -> dict[str, Any]:
        """For verdict.Run."""
        acks = [ack for writer in self.writers for ack in writer.acks]
        return {
            "acks": acks,
            "tried": {name: count for writer in self.writers for name, count in writer.tried.items()},
            "writes": [*(ack.at for ack in acks if ack.at >= self._began), *self.lives.done],
            "failures": [failure for worker in self.workers for failure in worker.failures],
            "reads": self.reads.answers,
            "older": self.reads.older,
        }
