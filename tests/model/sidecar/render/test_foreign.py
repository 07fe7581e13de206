"""A file of all secrets is rendered with the pod's own values unchanged, whatever other namespaces grant."""

import json
import random

import msgpack
import pytest

from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.files.room import VolumeCapacity
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.receipts import Receipts
from raftsafe.sidecar.render import foreign, formats, template
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.settings.notify_rule import parse
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import FrameReader

LIMIT = 3000
OWN = {"shop/lab": {"value": b"mine"}, "shop/db": {"a": b"1", "b-c": b"2"}, "shop/zoo-a": {"value": b"3"}}
VALUES = (b"ok", b"two\nlines", b"\xff", b"nul\0", b"x" * 900, b"\x01" * 900, b"y" * 4000)


@pytest.mark.parametrize("kind", ["env", "docker-env", "json", "yaml", "properties"])
def test_built_in_formats(kind, monkeypatch):
    for module in (formats, foreign):
        monkeypatch.setattr(module, "MAX_RENDERED_BYTES", LIMIT)
    chance, rule = random.Random(kind), RenderRule("all", kind)
    for _ in range(150):
        others = {"good/ca": {"value": b"ca"}}
        for _ in range(chance.randint(1, 12)):
            name = f"{chance.choice(('lab', 'db', 'zoo', 'db-b'))}/{chance.choice(('a', 'b', 'c', 'b-c', 'b.c'))}"
            keys = chance.choice((["value"], ["c"], ["c", "C"], ["x", "y"]))
            others[name] = {key: chance.choice(VALUES) for key in keys}
        chosen = foreign.add_fitting(rule, OWN, others, "shop")
        assert {name: chosen[name] for name in OWN} == OWN and "good/ca" in chosen
        assert len(formats.render(rule, chosen, "shop")) <= LIMIT
        assert foreign.add_fitting(rule, OWN, dict(reversed(others.items())), "shop") == chosen


class Pod:
    """The real inventory and files. Templates are rendered in this process."""

    def __init__(self, folder, rules, notify=""):
        self.settings = Settings("run", str(folder), render=rules, notify=parse(notify))
        self.start()

    def start(self):
        self.writer = FileWriter(self, self.settings, lambda: 0.5)
        self.inventory = Inventory((), self.writer.recover())
        self.inventory.room = self.writer.measure_capacity("shop")

    async def receive(self, values):
        self.inventory.start_stream_with_hello()
        index = self.inventory.index + 1
        for name, value in values.items():
            if value is None:
                self.inventory.stage_removal(m.Gone(name, "deleted"))
            else:
                self.inventory.stage_secret(m.Secret(name, index, index, {"value": value}))
        self.inventory.commit(m.Sync(index, False, True))
        self.writer.write(self.inventory.update(), "shop")
        if self.writer._rendering is not None:
            await self.writer._rendering
        self.writer.cancel()
        return self.writer.usage("shop").omitted or {}

    def on_written(self, update, dropped, swapped, failed, *_):
        self.inventory.record_written(update)
        self.trouble = "; ".join((failed or dropped).values())

    def on_report(self, report): ...

    def on_task_done(self, task): ...


@pytest.fixture(autouse=True)
def templates_here(monkeypatch):
    async def run(module, request, seconds):
        return msgpack.packb(template.render_all(*msgpack.unpackb(request)))

    monkeypatch.setattr("raftsafe.sidecar.child_process.run", run)


EACH = "{% for name in secrets %}{{ name }}={{ secret(name) }} {% endfor %}"


async def test_a_pod_starts_and_rotates_beside_what_its_files_cannot_hold(tmp_path):
    pod = Pod(tmp_path, (RenderRule("all.json", "json"), RenderRule("each", "template", template=EACH)))
    omitted = await pod.receive({"shop/db": b"1", "lab/jks": b"\xff", "lab/large": bytes(1 << 20), "good/ca": b"ca"})
    assert omitted.keys() == {"lab/jks", "lab/large"} and pod.writer.files.manifest.complete and not pod.trouble
    pod.start()
    assert await pod.receive({}) == omitted, "a restarted sidecar still knows"
    assert (await pod.receive({"shop/db": b"2", "lab/jks": b"text"})).keys() == {"lab/large"}
    assert (tmp_path / "each").read_text() == "good/ca=ca lab/jks=text shop/db=2 "
    assert json.loads((tmp_path / "all.json").read_text()) == {"db": "2", "good": {"ca": "ca"}, "lab": {"jks": "text"}}


async def test_every_omitted_secret_is_reported(tmp_path):
    pod, binary = Pod(tmp_path, (RenderRule("all.json", "json"),)), {f"lab/k{n}": b"\xff" for n in range(100)}
    await pod.receive({"shop/db": b"1", "lab/k5-text": b"1", **binary})
    pod.start()
    receipts = Receipts(pod.inventory, WriteSchedule(pod.inventory))
    receipts.usage = pod.writer.usage("shop")
    [(_, body)] = FrameReader().feed(m.pack(receipts.receipt(1, 0)))
    assert set(m.Receipt.from_body(body).report.omitted) == binary.keys() == receipts.status()["left_out"].keys()


async def test_a_file_remembers_the_version_that_it_held_before_a_secret_dropped_out(tmp_path):
    pod = Pod(tmp_path, (RenderRule("all.json", "json"),))
    await pod.receive({"lab/was": b"1", "lab/never": b"\xff", "zoo/displaced": b"1"})
    await pod.receive({"lab/was": b"\xff", "lab/never": b"\xfe", "shop/zoo": b"1"})
    pod.start()
    omitted = await pod.receive({"lab/was": b"\xfe"})
    assert {name: held for name, (held, _) in omitted.items()} == {"lab/was": 1, "lab/never": 0, "zoo/displaced": 0}


async def test_a_secret_that_a_template_names_is_not_foreign(tmp_path):
    pod = Pod(tmp_path, (RenderRule("one", "template", template="{{ secret('lab/ca') if 'lab/ca' in secrets }}"),))
    assert pod.inventory.room.named == {"lab/ca"}
    assert await pod.receive({"lab/ca": b"\xff"}) == {} and "not UTF-8" in pod.trouble


@pytest.mark.parametrize("rules", [(), (RenderRule("all.env", "env"),)])
async def test_a_foreign_secret_that_comes_or_goes_restarts_no_pod(tmp_path, rules):
    pod = Pod(tmp_path, rules, "restart")
    await pod.receive({"shop/db": b"1", "lab/a": b"1"})
    for change in ({"lab/b": b"1"}, {"lab/a": None}):
        await pod.receive(change)
        assert not pod.writer.files.notification_pending
    await pod.receive({"shop/db": b"2", "lab/b": b"2"})
    assert pod.writer.files.notification_pending


@pytest.mark.parametrize("rules", [(), (RenderRule("all.env", "env"),)])
async def test_the_rotation_of_a_shared_secret_restarts_a_pod_that_takes_everything(tmp_path, rules):
    pod = Pod(tmp_path, rules, "restart")
    await pod.receive({"shop/db": b"1", "lab/ca": b"1"})
    await pod.receive({"lab/ca": b"2"})
    assert pod.writer.files.notification_pending


async def test_foreign_secrets_that_come_and_go_do_not_fill_the_manifest(tmp_path):
    pod = Pod(tmp_path, ())
    for batch in range(5):
        for value in (b"x", None):
            await pod.receive({f"lab/{'k' * 200}-{batch}-{number}": value for number in range(40)})
    assert (tmp_path / "..data" / "..manifest.json").stat().st_size < 4096


@pytest.mark.parametrize("heir", [False, True])
def test_foreign_secrets_of_a_former_store_give_way(monkeypatch, heir):
    monkeypatch.setattr("raftsafe.sidecar.wire.names.MAX_SECRETS", 3)
    inventory = Inventory((), SavedState(dict.fromkeys(("shop/db", "lab/a", "lab/b"), 1), store="lost"))
    inventory.room = VolumeCapacity("shop")
    inventory.start_stream_with_hello()
    inventory.record_welcome("new", heir)
    assert all(inventory.stage_secret(m.Secret(name, 1, 1, {"value": b"1"})) for name in ("shop/db", "shop/api"))
    inventory.commit(m.Sync(1, False, True))
    inventory.record_written(inventory.update())
    assert inventory.held.keys() == {"shop/db", "shop/api"}


def test_and_so_they_do_on_a_full_volume():
    held = dict.fromkeys(("shop/db", "lab/a"), 1)
    inventory = Inventory((), SavedState(held, store="new", former=frozenset(held)))
    inventory.room = VolumeCapacity("shop")
    [removal] = WriteSchedule(inventory).on_failed(0, inventory.update(), "no_space")
    assert removal.changes == {"lab/a": None}
