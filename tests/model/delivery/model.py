"""The hub's neighbors in its model test: a store, a sidecar, and a naive implementation of the access rules."""

import dataclasses

import msgpack
from msgspec.structs import replace

from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store.canary import Canary
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import ClientProtocol

from ...fakes import records
from ...fakes.plans import plan_of, released

STAGES = ("first pod", "first pod", "first pod", "released", "settled")


@dataclasses.dataclass(frozen=True)
class Record(records.Record):
    """The version is 0 until the first write. During a canary, the pods outside it use the canary's window."""

    version: int = 0

    def former(self) -> Record:
        begin, end = self.trying.attributes.window
        old = {"version": self.older.version, "sealed": self.older.sealed, "trying": None, "older": None}
        return dataclasses.replace(self, not_before_ms=begin, expires_ms=end, **old)


def naive_due(record: Record | None, sidecar: Sidecar) -> Record | None:
    """A first pod gets the newest version, as all pods do after its release. The others get the one before it."""
    if record is None or record.trying is None:
        return record
    plan, pod = record.trying.plan or plan_of(), f"{sidecar.identity[0]}/{sidecar.pod}"
    return record if plan.released_ms or pod in [each.pod for each in plan.participants] else record.former()


def naive_code(record: Record | None, identity: tuple[str, str], now: int) -> str:
    if record is None:
        return "not_found"
    for grant in record.grants:
        parts = grant.split("/")
        if len(parts) == 2 and all(part in ("*", own) for part, own in zip(parts, identity, strict=True)):
            break
    else:
        return "not_granted"
    if record.deleted:
        return "deleted"
    if record.not_before_ms is not None and record.not_before_ms > now:
        return "not_yet_valid"
    if record.expires_ms is not None and record.expires_ms <= now:
        return "expired"
    return ""


class Store:
    def __init__(self) -> None:
        self.index = 0
        self.records: dict[str, Record] = {}
        self.highest: dict[str, int] = {}
        self.changes: list[Record] = []
        self.broken: set[tuple[str, int]] = set()

    def get(self, name: str) -> Record | None:
        return self.records.get(name)

    def list(self, namespace=None, prefix="", after="", limit=100):
        return [self.records[name] for name in sorted(self.records) if name > after][:limit]

    history_from = records.DictSource.history_from

    def drain_changes(self):
        taken, self.changes = self.changes, []
        return taken

    def open_value(self, name: str, generation: int, write_id: bytes, sealed: bytes) -> dict[str, bytes]:
        fields = msgpack.unpackb(sealed)
        if (name, int(fields["value"][:8])) in self.broken:
            raise KeyError(generation)
        return fields

    def change(self, name: str, **changes: object) -> None:
        self.index += 1
        record = dataclasses.replace(self.records.get(name, Record(name)), index=self.index, **changes)
        self.records[name] = record
        self.changes.append(record)

    def put(self, name: str, size: int, canary: bool = False, **changes: object) -> None:
        old = self.records.get(name)
        if canary and old is not None and old.trying is not None and old.trying.has_admitted:
            self.put(name, size)  # stands for the undo, which writes the settled value as a new version
        version = self.highest.get(name, 0) + 1
        self.highest[name] = version
        value = b"%08d" % version + b"." * size
        changes |= {"sealed": msgpack.packb({"value": value}), "deleted": False, "trying": None, "older": None}
        old = self.records.get(name)
        if canary and old is not None and not old.deleted:
            if old.trying is None:
                begun = Canary(version, old.version, old.attributes, self.index + 1, 0)
                changes |= {"trying": begun, "older": old}
            else:
                changes |= {"trying": replace(old.trying, version=version), "older": old.older}
        self.change(name, version=version, **changes)

    def admit(self, name: str, stage: str, pod: str) -> None:
        """`stage` is one of STAGES."""
        canary = self.records[name].trying
        plan = canary.plan or plan_of()
        if stage == "settled":
            self.change(name, trying=None, older=None)
            return
        plan = released(plan) if stage == "released" else plan_of(*plan.participants, pod, released_ms=plan.released_ms)
        self.change(name, trying=replace(canary, stored_plan=plan))

    def purge(self, name: str) -> None:
        self.index += 1
        record = self.records.pop(name, None)
        if record is not None:
            self.changes.append(record)


class Sidecar:
    """One sidecar process, whose state outlives its streams."""

    def __init__(self, identity: tuple[str, str], want: frozenset[str], number: int) -> None:
        self.identity = identity
        self.want = want
        self.pod = f"pod-{number}"
        self.held: dict[str, int] = {}
        self.floors: dict[str, int] = {}
        self.index = 0
        self.denied: dict[str, str] = {}
        self.complete = False
        self.subscriber = 0
        self.slow = False

    def takes(self, name: str) -> bool:
        if self.want:
            return name in self.want
        return name.split("/", maxsplit=1)[0] == self.identity[0] or name in self.brought

    def connect(self, hub: Hub, store: Store, now: int) -> list:
        self.store = store
        self.brought = set(self.held)
        self.due = {
            name: record
            for name, record in store.records.items()
            if (one := naive_due(record, self)).not_before_ms is None and one.expires_ms is None
            if not naive_code(one, self.identity, now) and self.takes(name)
        }
        self.protocol = ClientProtocol()
        self.protocol.send(m.Hello((3,), "t", self.pod, "i", ""))
        self.protocol.receive_data(m.pack(m.Welcome(3, "n", hub.index, 2000, hub.stale)))
        self.network: list[bytes] = []
        self.batch: dict[str, int | None] = {}
        self.named = set(self.held)
        self.stale = hub.stale
        self.denied.clear()
        self.complete = False
        asked = Subscription(*self.identity, self.pod, "i", have=dict(self.held), want=self.want)
        self.subscriber, actions = hub.subscribe(asked, now)
        return actions

    def read(self) -> None:
        for frame in self.network:
            for message in self.protocol.receive_data(frame):  # checks the order of indices
                self.apply(message)
        self.network.clear()

    def apply(self, message: m.NodeMessage) -> None:
        match message:
            case m.Secret():
                assert message.version >= self.floors.get(message.name, 0), "a version went back"
                assert int(message.fields["value"][:8]) == message.version, "a value of another version"
                self.batch[message.name] = message.version
                self.named.add(message.name)
                self.denied.pop(message.name, None)
            case m.Gone():
                self.batch[message.name] = None
                self.denied[message.name] = message.code
                self.named.discard(message.name)
            case m.Denied():
                self.denied[message.name] = message.code
            case m.Stale():
                self.stale = message.stale
            case m.Sync():
                assert message.index >= self.index
                self.index, self.stale = message.index, message.stale
                if message.full:
                    self.complete = True
                    for name in self.held.keys() - self.named:
                        self.batch[name] = None
                for name, version in self.batch.items():
                    if version is None:
                        self.held.pop(name, None)
                    else:
                        assert version >= self.held.get(name, 0)
                        self.held[name] = self.floors[name] = version
                self.batch.clear()
                if message.full:
                    self.check_promise()

    def check_promise(self) -> None:
        """A full set contains every secret that was granted when it was requested, unless that secret has changed
        since."""
        for name, record in self.due.items():
            if self.store.get(name) is record and name not in self.denied:
                assert self.held.get(name) == naive_due(record, self).version, "called full, and was not"
        self.due.clear()
