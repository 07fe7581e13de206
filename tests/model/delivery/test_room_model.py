"""The hub and a sidecar's real inventory and write schedule, on a simulated volume, while other namespaces flood it.

Whenever the system is idle, the pod has its own and its named secrets, and its notices and the rollout status are
correct. A sidecar that reports its capacity never sees a failed write, and has exactly what a new pod on a new node
would get.
"""

import os
import random

import msgpack
import pytest

from raftsafe.node.delivery import rollout, volume_planner
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.subscriber import Send, Subscription
from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.frames import FrameReader

from ...fakes.records import ClearOpener, DictSource

PAGE = 4096
MOST = 48
OWN = [f"shop/own-{number}" for number in range(5)]
NAMED = "lab/named"
FOREIGN = [f"{namespace}/k-{number}" for namespace, count in (("lab", 70), ("zoo", 10)) for number in range(count)]


def cost(fields):
    return sum(max(1, -(-len(value) // PAGE)) for value in fields.values()), len(fields) + 1


class Pod:
    """`older`: it states nothing about its room, and counts a removed secret until its files are written."""

    def __init__(self, pages, inodes, older):
        self.pages, self.inodes, self.older = pages, inodes, older
        self.files, self.failures, self.number, self.network = {}, 0, 0, []
        self.inventory = Inventory((), SavedState())
        self.writes = WriteSchedule(self.inventory)

    def restart(self):
        self.inventory = Inventory((), SavedState(self.inventory.held, index=self.inventory.written_index))
        self.writes = WriteSchedule(self.inventory)

    def connect(self, hub, now):
        self.inventory.end_stream()
        self.inventory.record_welcome("")
        room = {} if self.older else {"named": frozenset({NAMED}), "room": self.pages * PAGE, "inodes": self.inodes}
        asked = Subscription(
            "shop",
            "web",
            "p",
            "i",
            have=self.inventory.start_stream_with_hello(),
            resumed=self.inventory.index > 0,
            **room,
        )
        self.number, self.network, self.hub = hub.subscribe(asked, now)[0], [], hub

    def read(self, now):
        frames, self.network = self.network, []
        for frame in frames:
            [(kind, body)] = FrameReader().feed(frame)
            match message := m.FROM_NODE[kind].from_body(body):
                case m.Secret():
                    assert self.inventory.stage_secret(message), "more than a sidecar holds"
                    one = self.inventory
                    counted = one.held.keys() | one._committed.keys() | one._staged.keys()
                    assert not self.older or self.writes.error or len(counted) <= MOST, "an older one would hang up"
                case m.Gone():
                    self.inventory.stage_removal(message)
                case m.LeftOut():
                    self.inventory.left_out = message
                case m.Sync():
                    self.inventory.commit(message)
                    self.write(self.writes.on_committed(now / 1000), now)
        self.write(self.writes.on_timer(now / 1000), now)
        self.hub.drained(self.number, 0)

    def write(self, updates, now):
        for update in updates:
            new = {name: cost(each.fields) for name, each in update.changes.items() if each}
            pages, inodes = (sum(each[at] for each in (*self.files.values(), *new.values())) for at in (0, 1))
            if new and (pages > self.pages or 2 * inodes > self.inodes + sum(each[1] for each in new.values()) * 2):
                self.failures += 1
                following = self.writes.on_failed(now / 1000, update, "no_space")
            else:
                self.files = {name: each for name, each in self.files.items() if name not in update.changes} | new
                following = self.writes.on_written(now / 1000, update, {}, {})
            receipt = m.Receipt(self.inventory.written_index, dict(self.inventory.held), self.writes.error, now)
            self.hub.record_receipt(self.number, receipt, now)
            self.write(following, now)


class World:
    def __init__(self, chance):
        self.chance, self.now, self.store = chance, 1_000_000, DictSource()
        self.pod = Pod(chance.choice((64, 120, 4000)), chance.choice((250, 10**6)), chance.random() < 0.4)
        self.new_node()

    def node_for(self, pod):
        hub = Hub(self.store, ClearOpener(), "n", queue_limit=8 * PAGE)
        hub.rebuild()
        pod.connect(hub, self.now)

    def new_node(self):
        self.node_for(self.pod)

    def put(self, name, pages, count=1):
        fields = {f"f{at}": bytes(self.chance.randint(0, pages * PAGE)) for at in range(count)}
        old = self.store.get(name)
        record = self.store.put(name, b"", grants=self.chance.choice((("*/*",), ("shop/web", "*/web"))), deleted=False)
        sizes = tuple((key, len(value)) for key, value in fields.items())
        created = old.created_ms if old else record.index
        self.store.put(name, sealed=msgpack.packb(fields), fields=sizes, created_ms=created, older=old)

    def work(self, pod, budget=512):
        pod.hub.collect_changes()
        pod.network += [each.frame for each in pod.hub.work(self.now, budget=budget) if isinstance(each, Send)]

    def settle(self, pod):
        for _ in range(14):
            self.now += 5000
            pod.hub.tick(self.now)
            for _ in range(500):
                self.work(pod)
                pod.read(self.now)
                if not pod.hub.busy:
                    break
            else:
                raise AssertionError("never quiet")
            if not pod.writes.error and not pod.hub._planner._throttled:
                return

    def step(self):
        chance, pod = self.chance, self.pod
        match chance.choices(("own", "flood", "remove", "dial", "restart", "node"), (6, 6, 3, 1, 1, 1))[0]:
            case "own":
                for name in chance.sample([*OWN, NAMED], chance.randint(1, 6)):
                    self.put(name, 3)
            case "flood":
                pages, count = chance.choice(((0, 1), (1, 1), (1, 5), (12, 1)))
                for name in chance.sample(FOREIGN, chance.choice((1, 5, 60))):
                    self.put(name, pages, count)
            case "remove":
                for name in self.store.records.keys() & set(chance.sample([*OWN, *FOREIGN], chance.choice((3, 50)))):
                    self.store.put(name, **chance.choice(({"deleted": True}, {"grants": ()})))
            case "dial":
                pod.connect(pod.hub, self.now)
            case "restart":
                pod.restart()
                pod.connect(pod.hub, self.now)
            case "node":
                self.new_node()

    def check(self):
        pod = self.pod
        self.settle(pod)
        granted = {name: one for name, one in self.store.records.items() if one.grants and not one.deleted}
        held = pod.inventory.held
        assert not pod.writes.error
        assert held == {name: one.version for name, one in granted.items() if name in held or name in OWN}
        assert pod.older or (NAMED in held) == (NAMED in granted)
        assert pod.inventory.left_out.count == len(granted) - len(held)
        assert set(pod.inventory.left_out.names) <= granted.keys() - held.keys()
        [receipt] = pod.hub.receipts_of([pod.number])
        for name, record in granted.items():
            standing = rollout.standing_of(record, receipt, self.now, False, self.store.index)
            assert (standing.reason, standing.counts) == (("", True) if name in held else ("left_out", False))
        if pod.pages == 4000 and pod.inodes > 250 and len(granted) <= MOST:
            assert held.keys() == granted.keys(), "all fit, so it gets all"
        if not pod.older and not pod.failures:
            fresh = Pod(pod.pages, pod.inodes, False)
            self.node_for(fresh)
            self.settle(fresh)
            assert (fresh.inventory.held, fresh.failures) == (held, 0)


@pytest.mark.parametrize("seed", range(int(os.environ.get("SAFE_MODEL_SEEDS", "24"))))
def test_own_secrets_always_have_room(seed, monkeypatch):
    monkeypatch.setattr(names, "MAX_SECRETS", MOST)
    monkeypatch.setattr(volume_planner, "THROTTLE_MIN_SECRETS", 20)
    monkeypatch.setattr(volume_planner, "MAX_NEW_BYTES_IN_FULL_SET", 8 * PAGE)
    world = World(chance := random.Random(seed))
    racing = seed % 2  # secrets change while a pass is under way; only then may a write fail for a moment
    for _ in range(25):
        world.step()
        if racing and chance.random() < 0.7:
            world.work(world.pod, chance.choice((5, 60, 512)))
            if chance.random() < 0.5:
                world.pod.read(world.now)
        else:
            world.check()
    world.check()
    assert racing or world.pod.older or not world.pod.failures
