"""The store against a plain dict: every command, retries, snapshots at any time, limits small enough to be reached."""

from typing import Any, get_args

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.attributes import KEPT, RECIPE
from raftsafe.model.canaries import Cause, Gap, Waiver
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Undone, Untried, Verdict, abridged

from ...fakes.plans import participant, passed, plan_of, released
from ...fakes.records import built
from .model import LIMITS, Model, shown, weigh_all

ALL = ["a/b", "a/c", "b/a", "b/b", "c/x"]
NAMES = st.sampled_from(ALL)
# Picks a name, see StoreMachine.name: most often one that has a record.
PICKS = st.integers(0, 40)
GRANTS = st.lists(st.sampled_from(["a/x", "a/*", "*/*", "b/y"]), min_size=1, max_size=3)
# How far below the current version, see StoreMachine.below; None for no guard.
STEPS = st.sampled_from([0, 1, 2, 3])
GUARDS = st.sampled_from([None, None, 0, 1])
TIMES = st.integers(0, 50)
ACTOR = "model"
GENERATE = {"generate": {"k": "bytes:1"}}
RECIPES = st.sampled_from([GENERATE, GENERATE | {"overlap": "1s", "rotate_every": "1s"}])
ROTATIONS = st.builds(Rotation, TIMES, st.sampled_from(["", "next", "previous"]), TIMES)
PLANS = st.sampled_from(
    [
        plan_of(participant()),
        plan_of("a/web-0", "a/worker-0", partners=(("a/c", 2),)),
        plan_of(participant(obstacle=Gap.PAUSED), is_blocked=True),
        released(plan_of("a/web-0")),
    ]
)
GAPS = (("a/Job/one", Gap.JOB), ("a/Job/two", Gap.JOB))
VERDICTS = st.sampled_from([passed(gaps=GAPS), Untried(Waiver.NO_READER, gaps=GAPS)])
LATE = st.sampled_from([0, 0, 0, 0, 1])
"""How far the index that a leader has seen is behind."""


def filled(machine: StoreMachine) -> bool:
    """On an empty store all but put have one boring answer."""
    return bool(machine.model.secrets)


def has_canary(machine: StoreMachine) -> bool:
    return any(record.trying for record in machine.store.canaries())


class StoreMachine(RuleBasedStateMachine):
    """Compares the store with the model of the rules of 0.3.0, by which every later version replays its logs."""

    level = Level.SECRET_ROTATION

    def __init__(self) -> None:
        super().__init__()
        self.store, self.twin, self.model = Store(LIMITS), Store(LIMITS), Model()
        self.sent: list[c.Command] = []
        self.highest: dict[str, int] = {}
        self.seen: dict[str, tuple[Any, ...] | None] = {}
        self.index = 1
        rise = c.RaiseLevel(rid=bytes(16), t=0, actor=ACTOR, level=self.level, release=RELEASES[self.level])
        for store in (self.store, self.twin):
            store.apply(self.index, encode(rise))

    def common(self, t: int) -> dict[str, Any]:
        return {"rid": (len(self.sent) + 1).to_bytes(16, "big"), "t": t, "actor": ACTOR}

    def run(self, command: c.Command, gap: int = 1) -> None:
        if command not in self.sent:
            self.sent.append(command)
        self.index += gap
        data = encode(command, self.level)
        packed = self.store.apply(self.index, data)
        assert packed == self.twin.apply(self.index, data), "two stores answer alike"
        self.compare(command, msgpack.unpackb(packed))

    def compare(self, command: c.Command, answer: dict[str, Any]) -> None:
        expected = self.model.do(self.index, command)
        self.model.forget()
        got = ("ok", answer["name"], answer["version"], answer["index"]) if answer["ok"] else answer["code"]
        assert got == expected, answer

    def name(self, pick: int) -> str:
        names = [*sorted(self.model.secrets) * 6, *ALL]
        return names[pick % len(names)]

    def below(self, name: str, step: int | None) -> int | None:
        """The current version less `step`, at least 1."""
        version = self.model.secrets.get(name, {"version": 3})["version"]
        return None if step is None else max(1, version - step)

    @rule(
        pick=PICKS,
        t=TIMES,
        size=st.integers(1, 120),
        fields=st.sampled_from([(("value", 1),), (("k", 1), ("l", 2))]),
        grants=st.none() | GRANTS,
        guard=st.sampled_from([None, None, None, 0, 1, "new"]),
        window=st.sampled_from([(None, None), (5, None), (None, 9), (5, 9), (UNSET, UNSET), (UNSET, 4)]),
        canary=st.booleans(),
    )
    def put(
        self, pick: int, t: int, size: int, fields: Any, grants: Any, guard: Any, window: Any, canary: bool
    ) -> None:
        name = self.name(pick)
        if_version = 0 if guard == "new" else self.below(name, guard)
        number = len(self.sent)
        content = {"generation": number % 3, "write_id": b"id%d" % number, "sealed": bytes([number % 251]) * size}
        begin, end = window
        self.run(
            built(
                c.Put,
                name=name,
                fields=fields,
                grants=grants,
                if_version=if_version,
                not_before_ms=begin,
                expires_ms=end,
                canary=canary,
                **content,
                **self.common(t),
            )
        )

    @rule(pick=PICKS, t=TIMES, recipe=st.none() | RECIPES, rotation=st.none() | ROTATIONS, canary=st.booleans())
    def generate(self, pick: int, t: int, recipe: Any, rotation: Any, canary: bool) -> None:
        """Without a recipe it is a step of a rotation, which keeps all attributes."""
        content = {"fields": (("k", 1),), "generation": 1, "write_id": b"g%d" % len(self.sent), "sealed": b"s"}
        more = recipe or {"attributes": KEPT}
        self.run(
            built(c.Put, name=self.name(pick), rotation=rotation, canary=canary, **more, **content, **self.common(t))
        )

    @precondition(filled)
    @rule(
        pick=PICKS,
        t=TIMES,
        change=RECIPES | st.sampled_from([{"overlap": None}, {"overlap": "2s"}, dict.fromkeys(RECIPE)]),
    )
    def patch_recipe(self, pick: int, t: int, change: Any) -> None:
        self.run(built(c.PatchMeta, name=self.name(pick), **change, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, rotation=ROTATIONS, late=st.sampled_from([0, 0, 0, 1]))
    def note_rotation(self, pick: int, t: int, rotation: Rotation, late: int) -> None:
        name = self.name(pick)
        index = max(1, self.model.secrets.get(name, {"index": 1})["index"] - late)
        self.run(c.NoteRotation(name=name, index=index, rotation=rotation, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, wave=st.integers(1, 4), late=st.sampled_from([0, 0, 0, 0, 1]))
    def admit(self, pick: int, t: int, wave: int, late: int) -> None:
        """More pods get what is tried."""
        name = self.name(pick)
        index = max(1, self.model.secrets.get(name, {"index": 1})["index"] - late)
        more = {1: {"pod": f"a/pod-{t}"}, 2: {"bound": 7}}.get(wave, {})
        self.run(c.Admit(name=name, index=index, wave=wave, **more, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, guard=GUARDS)
    def undo(self, pick: int, t: int, guard: int | None) -> None:
        name = self.name(pick)
        self.run(c.Undo(name=name, if_version=self.below(name, guard), why=f"at {t}", **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, begin=st.sampled_from([None, 3, 9]), end=st.sampled_from([None, UNSET, 9, 20]))
    def patch_meta(self, pick: int, t: int, begin: int | None, end: Any) -> None:
        if not (begin == 9 and end == 9):
            self.run(built(c.PatchMeta, name=self.name(pick), not_before_ms=begin, expires_ms=end, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, end=st.sampled_from([None, 2, 7]), guard=GUARDS)
    def patch_end(self, pick: int, t: int, end: int | None, guard: int | None) -> None:
        name = self.name(pick)
        if_version = self.below(name, guard)
        self.run(built(c.PatchMeta, name=name, expires_ms=end, if_version=if_version, **self.common(t)))

    @rule(
        picks=st.lists(PICKS, min_size=1, max_size=3),
        wrong=st.sampled_from([0, 0, 0, 0, 1]),
        kinds=st.lists(st.sampled_from(["put", "put", "try", "grant", "revoke", "window"]), min_size=1, max_size=4),
        size=st.integers(1, 90),
        grants=GRANTS,
    )
    def batch(self, picks: list[int], wrong: int, kinds: list[str], size: int, grants: list[str]) -> None:
        names = sorted({self.name(pick) for pick in picks})
        number = len(self.sent)
        common = self.common(number)
        content = {"fields": (("value", 1),), "generation": 1, "sealed": bytes([number % 251]) * size}

        def change(place: int, kind: str) -> Any:
            name = names[place % len(names)]
            if kind in ("put", "try"):
                more = {"write_id": b"b%d.%d" % (number, place), "canary": kind == "try"}
                return built(c.Put, name=name, expires_ms=UNSET, **more, **content, **common)
            if kind == "window":
                return built(c.PatchMeta, name=name, expires_ms=6, **common)
            return (c.Grant if kind == "grant" else c.Revoke)(name=name, grants=grants, **common)

        known = self.model.secrets
        expect = tuple((name, known.get(name, {"index": 0})["index"] + wrong) for name in names)
        changes = tuple(change(place, kind) for place, kind in enumerate(kinds))
        self.run(c.Batch(expect=expect, changes=changes, **common))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, guard=GUARDS)
    def delete(self, pick: int, t: int, guard: int | None) -> None:
        name = self.name(pick)
        self.run(c.Delete(name=name, if_version=self.below(name, guard), **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, guard=GUARDS)
    def purge(self, pick: int, t: int, guard: int | None) -> None:
        name = self.name(pick)
        self.run(c.Purge(name=name, if_version=self.below(name, guard), **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES)
    def undelete(self, pick: int, t: int) -> None:
        self.run(c.Undelete(name=self.name(pick), **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, grants=GRANTS, kind=st.sampled_from([c.Grant, c.Revoke]))
    def regrant(self, pick: int, t: int, grants: list[str], kind: Any) -> None:
        self.run(kind(name=self.name(pick), grants=grants, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, step=STEPS, guard=GUARDS)
    def rollback(self, pick: int, t: int, step: int, guard: int | None) -> None:
        name = self.name(pick)
        to, if_version = self.below(name, step), self.below(name, guard)
        self.run(c.Rollback(name=name, to=to or 1, if_version=if_version, **self.common(t)))

    @rule(pick=PICKS, sizes=st.lists(st.integers(1, 60), min_size=1, max_size=3))
    def write(self, pick: int, sizes: list[int]) -> None:
        """Plain writes, several in a row: what the others work on."""
        for size in sizes:
            self.put_plain(self.name(pick), size)

    def put_plain(self, name: str, size: int) -> None:
        number = len(self.sent)
        content = {"generation": 1, "write_id": b"id%d" % number, "sealed": bytes([number % 251]) * size}
        self.run(c.Put(name=name, fields=(("value", 1),), **content, **self.common(number)))

    @rule(t=TIMES, generation=st.integers(0, 4))
    def add_key(self, t: int, generation: int) -> None:
        self.run(c.AddKey(generation=generation, wrapped=b"k%d" % len(self.sent), **self.common(t)))

    @rule(data=st.data(), gap=st.integers(1, 4))
    def retry(self, data: st.DataObject, gap: int) -> None:
        if self.sent:
            self.run(data.draw(st.sampled_from(self.sent)), gap)

    @rule()
    def restart(self) -> None:
        """A new process loads the snapshot of the old one."""
        chunks = list(self.store.capture())
        self.store = Store(LIMITS)
        self.store.adopt(Store.load(chunks))
        assert {change.name for change in self.store.drain_changes()} == set(self.model.secrets)
        self.seen = {name: self.row(name) for name in self.model.secrets}

    @rule()
    def install(self) -> None:
        """A running store adopts what another one captured."""
        self.store.adopt(Store.load(self.twin.capture()))

    @rule()
    def drain(self) -> None:
        """Whoever follows the changes knows of every name that is not as it was."""
        changed = [change.name for change in self.store.drain_changes()]
        assert len(changed) == len(set(changed))
        now = {name: self.row(name) for name in self.model.secrets}
        different = {name for name in now.keys() | self.seen.keys() if now.get(name) != self.seen.get(name)}
        assert different <= set(changed)
        self.seen = now

    def row(self, name: str) -> tuple[Any, ...] | None:
        record = self.store.get(name)
        return None if record is None else (record.index, record.version, record.deleted, record.grants)

    @invariant()
    def the_same_as_the_model(self) -> None:
        assert shown(self.store) == self.model.secrets
        assert len(self.store) == sum(not secret["deleted"] for secret in self.model.secrets.values())
        generated = {name for name, secret in self.model.secrets.items() if secret["rotation"]}
        assert {record.name for record in self.store.generated()} == generated
        assert self.store.keys == self.model.keys and self.store.index == self.index
        assert self.store.stored_bytes == sum(map(weigh_all, self.model.secrets.values()))
        assert self.store.tombstones == len(self.model.purged) <= LIMITS.tombstones

    @invariant()
    def the_same_as_the_twin(self) -> None:
        chunks = list(self.store.capture())
        assert chunks == list(self.twin.capture())
        assert sum(map(len, chunks)) <= self.store.snapshot_bytes() - 3500, "the estimate less most of its margin"

    @invariant()
    def versions_never_go_back(self) -> None:
        for record in self.store.list(limit=1000):
            assert record.version >= self.highest.get(record.name, 0)
            self.highest[record.name] = record.version


class NewestStoreMachine(StoreMachine):
    """Sends the same commands, and those of newer levels, to a store of the newest level.

    No command may raise, and every state must survive a snapshot. tests/model/exhaustive checks what the commands do."""

    level = NEWEST

    def __init__(self) -> None:
        super().__init__()
        self.authors: dict[tuple[str, int], str] = {}
        self.verdicts: dict[tuple[str, int], Verdict] = {}

    def common(self, t: int) -> dict[str, Any]:
        return super().common(t) | {"actor": f"writer {len(self.sent)}"}

    def compare(self, command: c.Command, answer: dict[str, Any]) -> None:
        """A version has the author of the command that made it, for as long as it is kept."""
        self.model.secrets = shown(self.store)
        for record in self.store.list(limit=1000):
            for version in (*record.history, record):
                key = (record.name, version.version)
                if key not in self.authors:
                    kind, _, name = version.author.partition(":")
                    assert name == command.actor
                    if previous := record.find(version.version - 1):
                        assert kind == ("undo" if previous.mark == "undone" else "user")
                    self.authors[key] = version.author
                assert version.author == self.authors[key]

    @precondition(filled)
    @rule(
        pick=PICKS,
        t=TIMES,
        purposes=st.lists(st.sampled_from(get_args(c.Purpose)), min_size=1, max_size=2),
        rotation=st.none() | ROTATIONS | st.just(Rotation(1, "cleanup", 2)),
    )
    def edit(self, pick: int, t: int, purposes: list[str], rotation: Any) -> None:
        name, common = self.name(pick), self.common(t)
        content = {"fields": (("k", 1),), "generation": 1, "write_id": b"e%d" % len(self.sent), "sealed": b"s"}
        changes = tuple(
            c.Put(name=name, attributes=KEPT, rotation=rotation, canary=bool(each), purpose=each, **content, **common)
            for each in purposes
        )
        index = self.model.secrets.get(name, {"index": 0})["index"]
        self.run(c.Batch(expect=((name, index),), changes=changes, **common))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES)
    def pause(self, pick: int, t: int) -> None:
        content = {"fields": (("k", 1),), "generation": 1, "write_id": b"p%d" % len(self.sent), "sealed": b"s"}
        self.run(c.Put(name=self.name(pick), canary=True, pause=True, **content, **self.common(t)))

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, guard=GUARDS)
    def resume(self, pick: int, t: int, guard: int | None) -> None:
        name = self.name(pick)
        self.run(c.Resume(name=name, if_version=self.below(name, guard), **self.common(t)))

    def on_trial(self, pick: int) -> Any:
        records = [record for record in self.store.canaries() if record.trying]
        return records[pick % len(records)]

    def decide(self, kind: Any, pick: int, t: int, late: int, **decision: Any) -> Any:
        """Send a leader's decision, and return the record if that has changed it."""
        old = self.on_trial(pick)
        self.run(kind(name=old.name, index=old.index - late, **decision, **self.common(t)))
        record = self.store.get(old.name)
        releases_pause = old.trying.is_paused and "plan" in decision and decision["plan"].released_ms
        assert (record is old) == bool(late or old.deleted or releases_pause)
        assert record.version == old.version
        return None if record is old else record

    @precondition(has_canary)
    @rule(pick=PICKS, t=TIMES, plan=PLANS, late=LATE)
    def advance(self, pick: int, t: int, plan: Any, late: int) -> None:
        if record := self.decide(c.Advance, pick, t, late, plan=plan):
            assert record.trying.plan == plan

    @precondition(has_canary)
    @rule(pick=PICKS, t=TIMES, verdict=VERDICTS, late=LATE)
    def settle(self, pick: int, t: int, verdict: Verdict, late: int) -> None:
        if record := self.decide(c.Settle, pick, t, late, verdict=verdict):
            assert (record.canary, record.verdict) == (None, verdict)

    @precondition(has_canary)
    @rule(pick=PICKS, t=TIMES)
    def fail(self, pick: int, t: int) -> None:
        old, verdict = self.on_trial(pick), Undone(Cause.CRASHED, "a/web-0", f"at {t}")
        self.run(c.Undo(name=old.name, why="it has crashed", verdict=verdict, **self.common(t)))
        assert old.deleted or self.store.get(old.name).find(old.version).verdict == verdict

    @precondition(filled)
    @rule(pick=PICKS, t=TIMES, verified=st.booleans())
    def note_verified(self, pick: int, t: int, verified: bool) -> None:
        name = self.name(pick)
        old = self.store.get(name)
        self.run(c.NoteVerified(names=(name,), verified=verified, **self.common(t)))
        assert self.store.get(name) == (old and replace(old, verified=verified))

    @rule(pick=PICKS, t=TIMES, late=LATE)
    def put_tentatively(self, pick: int, t: int, late: int) -> None:
        """It is written only over the record that it is based on, and a refusal does not use up its request ID."""
        name = self.name(pick)
        old = self.store.get(name)
        index = 0 if old is None else old.index
        content = {"fields": (("k", 1),), "generation": 1, "write_id": b"t%d" % len(self.sent), "sealed": b"s"}
        put = c.Put(name=name, based_on=abs(index - late), **content, **self.common(t))
        self.run(put)
        is_written = self.store.get(name) is not old
        assert is_written == (self.store.answered(put.rid) is not None)
        assert not (is_written and (late or (old is not None and old.verified)))

    @invariant()
    def a_version_keeps_its_verdict(self) -> None:
        for record in self.store.list(limit=1000):
            for version in (*record.history, record):
                key, verdict = (record.name, version.version), abridged(version.verdict)
                assert isinstance(verdict, Undone) == (version.mark == "undone")
                if verdict is not None or key in self.verdicts:
                    assert self.verdicts.setdefault(key, verdict) == verdict

    @invariant()
    def the_same_as_the_model(self) -> None:
        assert self.store.stored_bytes == sum(record.weight for record in self.store.list(limit=1000))

    @invariant()
    def a_paused_canary_is_not_released(self) -> None:
        for record in self.store.canaries():
            if (canary := record.trying) and canary.is_paused:
                assert (canary.wave, canary.second, canary.third) == (1, 0, 0) and len(canary.pods) <= 1
                assert canary.plan is None or not canary.plan.released_ms


TestStore = pytest.mark.extended(StoreMachine.TestCase)
TestStore.settings = settings(max_examples=100, stateful_step_count=60, deadline=None)
TestNewestStore = pytest.mark.extended(NewestStoreMachine.TestCase)
TestNewestStore.settings = settings(max_examples=50, stateful_step_count=60, deadline=None)


@given(st.lists(st.tuples(NAMES, st.integers(0, 5), st.integers(1, 90)), max_size=60), st.integers(0, 60))
@settings(deadline=None)
def test_a_restart_anywhere_changes_no_answer_and_no_byte(steps: list[tuple[str, int, int]], cut: int) -> None:
    one, two = Store(LIMITS), Store(LIMITS)
    for number, (name, kind, size) in enumerate(steps, start=1):
        common: dict[str, Any] = {"rid": (number // 2).to_bytes(16, "big"), "t": number, "actor": ACTOR, "name": name}
        content: dict[str, Any] = {"fields": [("value", 1)], "generation": 1, "write_id": b"w", "sealed": bytes(size)}
        command = c.Delete(**common) if kind == 1 else c.Purge(**common) if kind == 2 else c.Put(**common, **content)
        if number == cut:
            two = Store(LIMITS)
            two.adopt(Store.load(one.capture()))
        assert one.apply(number, encode(command)) == two.apply(number, encode(command))
    assert list(one.capture()) == list(two.capture())
