"""The hub against a model of what each sidecar should hold, over random histories.

The model sidecar follows the wire protocol's description. It reads frames from a queue that may be slow, applies a
batch at its SYNC, drops an uncommitted batch when its stream ends, and resumes with what it holds. For every frame, the
test checks that the naive access rules allow it, and that versions and indexes only grow. Whenever the system is idle,
it checks that every sidecar holds exactly what it should.
"""

import os
import random

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, consumes, invariant, rule
from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.node.delivery.actions import Close, Send
from raftsafe.node.delivery.hub import Hub
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import ClientProtocol

from .model import STAGES, Sidecar, Store, naive_code, naive_due

NAMES = tuple(f"{namespace}/{name}" for namespace in ("a", "b") for name in ("k", "l"))
IDENTITIES = (("a", "x"), ("a", "y"), ("b", "x"))
GRANTS = ("a/x", "a/x", "a/y", "b/x", "a/*", "*/x", "*/*", "*x/*")
QUEUE_LIMIT = 600


class Delivery(RuleBasedStateMachine):
    sidecars = Bundle("sidecars")

    def __init__(self) -> None:
        super().__init__()
        self.store = Store()
        self.hub = Hub(self.store, self.store, "n", queue_limit=QUEUE_LIMIT, cache_limit=500)
        self.now = 1_000_000
        self.all: list[Sidecar] = []
        self.by_number: dict[int, Sidecar] = {}
        self.started = 0

    # -- the world -------------------------------------------------------------------------------------------------

    @rule(
        name=st.sampled_from(NAMES),
        size=st.sampled_from((0, 100, 550, 2000)),
        grants=st.none() | st.sets(st.sampled_from(GRANTS), max_size=3),
        canary=st.booleans(),
    )
    def put(self, name: str, size: int, grants: set[str] | None, canary: bool) -> None:
        self.store.put(name, size, canary, **({} if grants is None else {"grants": tuple(sorted(grants))}))

    @rule(name=st.sampled_from(NAMES), stage=st.sampled_from(STAGES), pod=st.integers(1, 6))
    def admit(self, name: str, stage: str, pod: int) -> None:
        record = self.store.get(name)
        if record is not None and record.trying is not None:
            self.store.admit(name, stage, f"a/pod-{pod}")

    @rule(name=st.sampled_from(NAMES), grants=st.sets(st.sampled_from(GRANTS), max_size=3))
    def grant(self, name: str, grants: set[str]) -> None:
        if name in self.store.records:
            self.store.change(name, grants=tuple(sorted(grants)))

    @rule(name=st.sampled_from(NAMES), deleted=st.booleans())
    def delete(self, name: str, deleted: bool) -> None:
        if name in self.store.records:
            self.store.change(name, deleted=deleted)

    @rule(name=st.sampled_from(NAMES))
    def purge(self, name: str) -> None:
        self.store.purge(name)

    @rule(
        name=st.sampled_from(NAMES),
        opens=st.none() | st.integers(-3000, 5000),
        closes=st.none() | st.integers(-3000, 5000),
    )
    def window(self, name: str, opens: int | None, closes: int | None) -> None:
        if name in self.store.records:
            bounds = {
                "not_before_ms": None if opens is None else self.now + opens,
                "expires_ms": None if closes is None else self.now + closes,
            }
            trying = self.store.records[name].trying
            self.store.change(
                name, trying=None if trying is None else replace(trying, attributes=Attributes(**bounds)), **bounds
            )

    @rule(name=st.sampled_from(NAMES), broken=st.booleans())
    def key_trouble(self, name: str, broken: bool) -> None:
        record = self.store.get(name)
        if record is not None:
            (self.store.broken.add if broken else self.store.broken.discard)((name, record.version))

    @rule(ms=st.sampled_from((1, 400, 1000, 6000, -400, -20_000)))
    def time_passes(self, ms: int) -> None:
        self.now += ms
        self.hub.tick(self.now)

    @rule(stale=st.booleans())
    def quorum(self, stale: bool) -> None:
        self.hub.set_stale(stale)

    @rule()
    def rebuild(self) -> None:
        self.hub.rebuild()

    # -- the sidecars ----------------------------------------------------------------------------------------------

    @rule(
        target=sidecars,
        identity=st.sampled_from(IDENTITIES),
        want=st.just(frozenset()) | st.frozensets(st.sampled_from(NAMES), min_size=1, max_size=4),
        slow=st.booleans(),
    )
    def start(self, identity: tuple[str, str], want: frozenset[str], slow: bool) -> Sidecar:
        self.started += 1
        sidecar = Sidecar(identity, want, self.started)
        sidecar.slow = slow
        self.all.append(sidecar)
        self.connect(sidecar)
        return sidecar

    @rule(sidecar=sidecars)
    def dial(self, sidecar: Sidecar) -> None:
        """Again: after its stream broke, or while the hub still believes in the old one."""
        self.connect(sidecar)

    @rule(sidecar=sidecars)
    def cut(self, sidecar: Sidecar) -> None:
        self.by_number.pop(sidecar.subscriber, None)
        self.hub.unsubscribe(sidecar.subscriber, self.now)
        sidecar.subscriber = 0

    @rule(sidecar=consumes(sidecars))
    def end(self, sidecar: Sidecar) -> None:
        self.cut(sidecar)
        self.all.remove(sidecar)

    @rule(sidecar=sidecars, slow=st.booleans())
    def pace(self, sidecar: Sidecar, slow: bool) -> None:
        sidecar.slow = slow

    @rule(sidecar=sidecars)
    def drain(self, sidecar: Sidecar) -> None:
        if sidecar.subscriber:
            self.deliver(sidecar)

    @rule(sidecar=sidecars)
    def restart(self, sidecar: Sidecar) -> None:
        """A new process: the files are there, nothing else."""
        sidecar.want = frozenset() if sidecar.want else frozenset(NAMES[:2])
        self.connect(sidecar)

    # -- the hub ---------------------------------------------------------------------------------------------------

    @rule(budget=st.sampled_from((1, 3, 10, 40, 512)), report=st.booleans())
    def work(self, budget: int, report: bool) -> None:
        if report:
            self.hub.collect_changes()
        self.perform(self.hub.work(self.now, budget=budget))

    def connect(self, sidecar: Sidecar) -> None:
        former = sidecar.subscriber
        actions = sidecar.connect(self.hub, self.store, self.now)
        self.by_number[sidecar.subscriber] = sidecar
        if former:
            assert actions == [Close(former, actions[0].reason)]
            del self.by_number[former]
        self.perform([action for action in actions if not isinstance(action, Close)])

    def perform(self, actions: list) -> None:
        for action in actions:
            if isinstance(action, Send):
                sidecar = self.by_number[action.subscriber]
                sidecar.network.append(action.frame)
                self.check_sent(sidecar, action.frame)
        for sidecar in self.all:
            if sidecar.subscriber and not sidecar.slow:
                self.deliver(sidecar)

    def check_sent(self, sidecar: Sidecar, frame: bytes) -> None:
        reader = ClientProtocol()
        reader.send(m.Hello((3,), "t", "p", "i", ""))
        (_, message) = reader.receive_data(m.pack(m.Welcome(3, "n", 0, 2000, False)) + frame)
        if isinstance(message, m.Secret):
            record = naive_due(self.store.get(message.name), sidecar)
            assert naive_code(record, sidecar.identity, self.now) == "", "sent without a right to it"
            assert message.version == record.version, "not the one that it is to have"
            assert sidecar.takes(message.name)
        elif isinstance(message, m.Gone) and sidecar.takes(message.name):
            record = naive_due(self.store.get(message.name), sidecar)
            assert message.code == naive_code(record, sidecar.identity, self.now)

    def deliver(self, sidecar: Sidecar) -> None:
        sidecar.read()
        self.hub.drained(sidecar.subscriber, 0)

    @invariant()
    def slow_readers_cost_a_bounded_queue(self) -> None:
        for sidecar in self.all:
            if sidecar.subscriber:
                # The queue, or one frame larger than it; and one pass of words without values.
                assert sum(map(len, sidecar.network)) <= max(QUEUE_LIMIT, 2150) + len(NAMES) * 160

    def quiet(self) -> None:
        self.hub.collect_changes()
        self.hub.tick(self.now)
        self.now += 5001  # values that could not be opened are tried again
        self.hub.tick(self.now)
        for _ in range(2000):
            if not self.hub.busy and not any(s.network for s in self.all if s.subscriber):
                return
            self.perform(self.hub.work(self.now))
            for sidecar in self.all:
                if sidecar.subscriber:
                    self.deliver(sidecar)
        raise AssertionError("never quiet")

    @rule()
    def all_is_as_it_should_be(self) -> None:
        self.quiet()
        for sidecar in self.all:
            if sidecar.subscriber:
                self.check_held(sidecar)

    def check_held(self, sidecar: Sidecar) -> None:
        assert sidecar.complete and sidecar.stale == self.hub.stale and not sidecar.batch
        held = dict(sidecar.held)
        for name in NAMES:
            if not sidecar.takes(name):
                assert name not in held
                continue
            record = naive_due(self.store.get(name), sidecar)
            code = naive_code(record, sidecar.identity, self.now)
            if code:
                assert name not in held, (name, code)
                if name in sidecar.want and name in sidecar.denied:
                    assert sidecar.denied[name] == code
            elif (name, record.version) in self.store.broken and held.get(name) != record.version:
                assert sidecar.denied[name] == "sealed"
            else:
                assert held[name] == record.version

    def teardown(self) -> None:
        self.all_is_as_it_should_be()
        for sidecar in list(self.all):
            self.end(sidecar)
        assert len(self.hub) == 0 and not len(self.hub._by_grant) and not len(self.hub._by_want)


Delivery.TestCase.settings = settings(
    max_examples=int(os.environ.get("SAFE_MODEL_EXAMPLES", "250")),
    stateful_step_count=60,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
TestHub = pytest.mark.extended(Delivery.TestCase)


def drive(machine: Delivery, chance: random.Random, steps: int) -> None:
    """A long history with the proportions of a busy day, which hypothesis, looking for the shortest, rarely makes."""

    def some_grants() -> set[str]:
        return set(chance.sample(GRANTS, chance.randint(0, 2)))

    def put() -> None:
        name = chance.choice(NAMES)
        machine.put(
            name, chance.choice((0, 100, 550, 2000)), chance.choice((None, some_grants())), chance.random() < 0.4
        )
        machine.key_trouble(name, chance.random() < 0.2)

    def window() -> None:
        opens, closes = (chance.choice((None, chance.randint(-2000, 3000))) for _ in range(2))
        machine.window(chance.choice(NAMES), opens, closes)

    def start() -> None:
        if len(machine.all) < 6:
            want = frozenset(chance.sample(NAMES, chance.randint(0, 3)))
            machine.start(chance.choice(IDENTITIES), want, chance.random() < 0.3)

    def work() -> None:
        machine.work(chance.choice((1, 5, 40, 512)), chance.random() < 0.8)

    def for_one(act):
        def step() -> None:
            if machine.all:
                act(chance.choice(machine.all))

        return step

    steps_by_weight = {
        put: 20,
        lambda: machine.grant(chance.choice(NAMES), some_grants()): 10,
        lambda: machine.delete(chance.choice(NAMES), chance.random() < 0.5): 5,
        lambda: machine.purge(chance.choice(NAMES)): 1,
        lambda: machine.admit(chance.choice(NAMES), chance.choice(STAGES), chance.randint(1, 6)): 15,
        window: 8,
        lambda: machine.key_trouble(chance.choice(NAMES), chance.random() < 0.4): 4,
        lambda: machine.time_passes(chance.choice((1, 400, 1000, 6000, -400, -20_000))): 10,
        lambda: machine.quorum(chance.random() < 0.5): 3,
        machine.rebuild: 1,
        start: 6,
        for_one(machine.dial): 3,
        for_one(machine.cut): 2,
        for_one(machine.end): 1,
        for_one(lambda sidecar: machine.pace(sidecar, chance.random() < 0.4)): 3,
        for_one(machine.drain): 15,
        for_one(machine.restart): 1,
        work: 40,
        machine.all_is_as_it_should_be: 8,
    }
    for step in chance.choices(list(steps_by_weight), list(steps_by_weight.values()), k=steps):
        step()
        machine.slow_readers_cost_a_bounded_queue()
    machine.teardown()


@pytest.mark.parametrize("seed", range(int(os.environ.get("SAFE_MODEL_SEEDS", "40"))))
def test_long_histories(seed: int) -> None:
    drive(Delivery(), random.Random(seed), 400)
