"""Describes a world without its random values and exact times, so that equal states are explored once."""

import msgspec

from .pods import SLOTS, Fields, Login, login_of
from .world import World

INCIDENTAL = frozenset(
    {"index", "waves", "write_id", "sealed", "weight", "history", "generation", "fields", "author", "untouched", "uid"}
)
VERSION_NUMBERS = frozenset({"version", "before", "confirmed", "released"})


class Shape:
    """`present` has what pods get and the store waits for. `whole` adds what a later command can go back to."""

    def __init__(self, world: World) -> None:
        self._logins: dict[Login | None, int] = {None: 0}
        self._numbers = {0: 0}
        self._now_ms = world.outside.clock.wall_ms()
        outside, record, versions = world.outside, world.member.record, world.member.versions()
        stored = self._stored(record)
        pods = tuple(map(self._pod, (*map(world.pods.get, sorted(world.pods)), outside.job)))
        contents = tuple(self._fields(versions.get(number, {})) for number in self._numbers)
        database = self._among(outside.accepted), len(outside.accepted), outside.applier_confirms, outside.holds_two
        self.present = hash((stored, pods, contents, database, self._ledger(world.ledger)))
        history = tuple((self._fields(versions[old.version]), old.mark) for old in (record.history if record else ()))
        backup = outside.backup
        saved = backup and (backup.shape, self._fields(backup.served), self._among(backup.logins))
        self.whole = hash((self.present, history, saved, self._ledger(world.ledger)))

    def _login(self, login: Login | None) -> tuple:
        return self._logins.setdefault(login, len(self._logins)), login and len(login.password)

    def _number(self, version: int) -> int:
        return self._numbers.setdefault(version, len(self._numbers))

    def _fields(self, fields: Fields) -> tuple:
        return tuple(self._login(login_of(fields, slot)) for slot in SLOTS)

    def _among(self, logins: frozenset[Login]) -> frozenset[int]:
        return frozenset(number for login, number in self._logins.items() if login in logins)

    def _ledger(self, ledger) -> tuple:
        return tuple(value if isinstance(value, bool) else self._among(value) for value in vars(ledger).values())

    def _pod(self, pod) -> tuple:
        started = None if pod.started is None else len(pod.started)
        files = self._number(pod.version), self._fields(pod.files)
        return pod.name, pod.is_online, files, self._login(pod.loaded), started

    def _stored(self, value: object, name: str = "") -> object:
        if isinstance(value, msgspec.Struct):
            kept = (field for field in value.__struct_fields__ if field not in INCIDENTAL)
            return tuple(self._stored(getattr(value, field), field) for field in kept)
        if isinstance(value, tuple | dict):
            return tuple(self._stored(item, "item") for item in value)
        if not value or not isinstance(value, int):
            return value
        if name.endswith("_ms"):
            return "future" if value > self._now_ms else "past"
        if name in VERSION_NUMBERS:
            return self._number(value)
        return "a log index" if name == "item" else value
