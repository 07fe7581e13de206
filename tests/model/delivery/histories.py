"""Runs one secret's history through a real store and hub, and a sidecar's inventory, schedule, renderer and files."""

import msgpack

from raftsafe.node.delivery.greeter import HelloCheck
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.store.records import Limits
from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.inventory import Inventory
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.receipts import Receipts
from raftsafe.sidecar.session import AGENT
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import messages as m

from ...unit.node.delivery.world import World
from ...unit.node.store.log import Log

GRANTS = ("shop/web",)
HISTORY = Limits().history
OBSTACLES = ("", "applier", "no key", "not renderable", "not writable")
KEY = {"token": b"<token>"}
PODS = {"named": ("shop/db", True), "own": ("shop/db", False), "quoted": ("other/db", False)}


class Pod:
    """A pod with one secret, and a file that is rendered from it."""

    def __init__(self, world, root, name, is_named):
        self.world, self.root, self.number = world, root, 0
        self.named = frozenset() if is_named or name.startswith("shop/") else frozenset({name})
        rules = (render_rules.RenderRule("all.json", "json", (name,) if is_named else ()),)
        self.settings = Settings("run", str(root), secrets=(name,) if is_named else (), render=rules)
        self.store, self.is_restored = "first", False
        self.unwritable, self.removals = set(), 0
        self.is_slow, self.unfinished = False, []

    def start(self):
        self.writer = FileWriter(self, self.settings, lambda: 0.5)
        self.inventory = Inventory(self.settings.secrets, self.writer.recover())
        self.schedule = WriteSchedule(self.inventory)
        self.receipts = Receipts(self.inventory, self.schedule)
        self.connect()

    def connect(self):
        have = self.inventory.start_stream_with_hello()
        former = tuple(self.inventory.kept_former_secrets())
        hello = m.Hello((3,), "token", "web", "1", AGENT, have=have, store=self.inventory.store, former=former)
        check = HelloCheck(*[None] * 8, store=lambda: self.store, inherits=lambda _: self.is_restored)
        self.inventory.record_welcome(self.store, self.is_restored)
        self.number = self.world.join(
            pod="web",
            instance="1",
            agent=AGENT,
            want=self.settings.secrets,
            named=self.named,
            have={} if check.is_from_other_store(hello) else have,
            kept=check.kept_secrets(hello),
            inherited=check.inherited_secrets(hello),
        )

    def stop(self):
        self.world.hub.unsubscribe(self.number, self.world.wall_ms)
        self.number = 0

    def catch_up(self):
        """Return everything in the volume."""
        if not self.number:
            self.start()
        self.world.later(6000)
        for _ in range(5):  # a receipt can cause more messages
            self.receive(self.world.take(self.number))
        assert not self.world.take(self.number)
        self.writer.files.sweep()
        return b" ".join(path.read_bytes() for path in self.root.rglob("*") if path.is_file())

    def receive(self, messages):
        for message in messages:
            if isinstance(message, m.Secret):
                self.inventory.stage_secret(message)
            elif isinstance(message, m.Gone):
                self.inventory.stage_removal(message)
            elif isinstance(message, m.Denied):
                self.inventory.record_denial(message)
            elif isinstance(message, m.Sync):
                self.inventory.commit(message)
                self.write(self.schedule.on_committed(0))

    def write(self, updates):
        for update in updates:
            if self.is_slow and not update.partial:
                self.unfinished.append(update)
            elif any(secret and secret.version in self.unwritable for secret in update.changes.values()):
                self.writer.files.apply = self.fail_once
                self.writer.write(update, "shop")
            else:
                self.writer.write(update, "shop")

    def fail_once(self, *_):
        del self.writer.files.apply
        raise tree.WriteError("write_failed", "the volume has refused the write")

    def finish_writing(self):
        self.is_slow = False
        self.write([self.unfinished.pop()])

    def on_written(self, update, dropped, swapped, failed, hidden, unrendered):
        self.removals += None in update.changes.values()
        self.receipts.record_write(hidden, unrendered, self.writer.usage("shop"), partial=update.partial)
        self.report_and_write(self.schedule.on_written(0, update, dropped, failed))

    def on_write_failed(self, update, code):
        self.report_and_write(self.schedule.on_failed(0, update, code))

    def report_and_write(self, updates):
        self.world.hub.record_receipt(self.number, self.receipts.receipt(0, 0), self.world.wall_ms)
        self.write(updates)


class History:
    def __init__(self, root, name, is_named):
        self.log, self.world, self.name = Log(), World(), name
        self.world.hub = Hub(self.log.store, self.world.opener, "safe-0")
        self.pod = Pod(self.world, root, name, is_named)
        self.values, self.withdrawn = [], []

    def lose_store(self, is_restored):
        """Stop the sidecar, and continue with an empty store."""
        self.pod.stop()
        self.log = Log()
        self.world.hub = Hub(self.log.store, self.world.opener, "safe-0")
        self.pod.store, self.pod.is_restored = "second", is_restored

    def put(self, obstacle="", extra=(), **more):
        self.values.append(value := b"<value %d>" % len(self.values))
        others = {"not renderable": {"keystore": b"\xff"}}
        fields = others.get(obstacle, {}) | {"password": value} | dict(extra)
        content = {
            "fields": tuple((field, len(data)) for field, data in fields.items()),
            "sealed": b"\xc1" if obstacle == "no key" else msgpack.packb(fields),
            "write_id": value,
            "grants": GRANTS,
            **more,
        }
        applier = {"applier": "shop/applier"} if obstacle == "applier" else {"removes_applier": True}
        version = self.log.version(self.log.put(self.name, len(self.values), **content, **applier))
        if obstacle == "not writable":
            self.pod.unwritable.add(version)
        return value

    def withdraw(self, command):
        self.log.version(self.log.make(command, self.name))
        self.withdrawn = [*self.values]

    def check(self):
        volume = self.pod.catch_up()
        assert not [value for value in self.withdrawn if value in volume]
        return volume
