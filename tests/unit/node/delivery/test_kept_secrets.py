"""After the loss of a store, a pod keeps its files until the new store withdraws them.

The real hub sends to the real inventory of a sidecar.
"""

import pytest

from raftsafe.node.delivery.rollout import concerns, standing_of
from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.wire import messages as m

OURS, OTHERS = ("shop/web",), ("shop/api",)
WITHDRAWALS = {
    "revoke": lambda world, name: world.source.put(name, grants=(), open_grants=False),
    "put for others": lambda world, name: world.source.put(name, b"newer", grants=OTHERS, open_grants=False),
    "delete": lambda world, name: world.source.put(name, deleted=True),
    "purge": lambda world, name: world.source.purge(name),
    "expiry": lambda world, name: (
        world.source.put(name, expires_ms=world.wall_ms + 5),
        world.run(),
        world.later(5),
    ),
}


class Pod:
    """A pod that has one secret from a lost store."""

    def __init__(self, world, name, named=False):
        self.world, self.name, self.want = world, name, (name,) if named else ()
        self.files = {name: b"old"}
        self.inventory = Inventory(self.want, SavedState({name: 7}, index=90, complete=True, store="lost"))

    def connect(self):
        self.inventory.end_stream()
        have = self.inventory.start_stream_with_hello()
        kept = frozenset((*have, *self.inventory.kept_former_secrets()))
        self.inventory.record_welcome("new")
        self.number = self.world.join(pod="web", instance="1", want=self.want, kept=kept)
        return self

    def receive(self):
        self.world.run()
        self.world.later(250)
        for message in self.world.take(self.number):
            if isinstance(message, m.Secret):
                assert self.inventory.stage_secret(message)
            elif isinstance(message, m.Gone):
                self.inventory.stage_removal(message)
            elif isinstance(message, m.Sync):
                self.inventory.commit(message)
                assert all(
                    change is None or change.fields["value"] for change in self.inventory.update().changes.values()
                )

    def read(self):
        self.receive()
        update = self.inventory.update()
        for name, change in update.changes.items():
            self.files[name] = change and change.fields["value"]
        self.inventory.record_written(update)
        return self.files[self.name]


@pytest.mark.parametrize("withdrawal", WITHDRAWALS)
@pytest.mark.parametrize(("name", "named"), [("shop/db", True), ("shop/db", False), ("other/db", False)])
@pytest.mark.parametrize("recreated", [{"grants": OURS, "provisional": True}, {"open_grants": True}])
@pytest.mark.parametrize("moment", ["before the first stream", "connected", "between streams"])
def test_withdrawn_secret_is_removed(world, withdrawal, name, named, recreated, moment):
    pod = Pod(world, name, named)
    world.source.put(name, b"regenerated", **recreated)
    if moment != "before the first stream":
        assert pod.connect().read() == b"old"
    if moment == "between streams":
        world.hub.unsubscribe(pod.number, world.wall_ms)
    WITHDRAWALS[withdrawal](world, name)
    if moment != "connected":
        pod.connect()
    assert pod.read() is None
    assert world.receipts()[0].former == frozenset()


def test_secret_that_the_store_never_had_is_kept(world):
    world.source.put("shop/other", b"1", grants=OURS)
    assert Pod(world, "shop/db", named=True).connect().read() == b"old"


@pytest.mark.parametrize("reconnects_before_writing", [False, True])
def test_secret_that_is_granted_again_returns_with_the_new_value(world, reconnects_before_writing):
    world.source.put("shop/db", b"regenerated", grants=OURS, provisional=True)
    pod = Pod(world, "shop/db").connect()
    pod.read()
    world.source.put("shop/db", grants=())
    pod.receive()
    world.source.put("shop/db", grants=OURS)
    if reconnects_before_writing:
        pod.connect()
    assert pod.read() == b"regenerated"


def test_removed_secret_stays_known_so_that_its_rendered_files_do_not_count_as_failed(world):
    world.source.put("shop/db", b"regenerated", grants=OTHERS)
    pod = Pod(world, "shop/db").connect()
    assert pod.read() is None
    assert "shop/db" in pod.inventory.update().floors
    assert world.withheld == [(pod.number, "shop/db", "not_granted")]


def test_rollout_lists_a_pod_that_keeps_a_secret_and_says_why(world):
    ungranted = world.source.put("shop/db", b"regenerated", open_grants=True, provisional=True)
    Pod(world, "shop/db").connect().read()
    (receipt,) = world.receipts()
    assert concerns(ungranted, receipt)
    standing = standing_of(world.source.put("shop/db", grants=OURS), receipt, world.wall_ms, False, world.hub.index)
    assert standing.reason == "behind" and "former store" in standing.detail
