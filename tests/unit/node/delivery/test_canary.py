"""Which version each pod gets during a canary, and the status of each pod."""

import dataclasses
from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.node.canaries import report
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import ASSUME_HEALTHY_AFTER_MS, SHUTDOWN_GRACE_MS, canary_receipts, standing_of
from raftsafe.node.store.canary import Canary
from raftsafe.sidecar.wire import messages as m

from ....fakes.plans import plan_of, released

NOW = 1_000_000
REFUSED = "POST http://127.0.0.1/reload: connection refused"


def test_only_canary_pods_get_the_new_version(world: Any) -> None:
    world.source.put("shop/db", b"1", grants=("shop/web",))
    first, second = world.join(pod="a"), world.join(pod="b")
    world.run()
    world.take(first), world.take(second)
    world.source.tried("shop/db", b"2", "shop/a")
    assert world.said(world.take(first)) == [("shop/db", 2), "SYNC"] and world.said(world.take(second)) == []
    late, back = world.join(pod="late"), world.join(pod="a", instance="anew")
    assert world.said(world.take(late)) == [("shop/db", 1), "FULL"]
    assert world.said(world.take(back)) == [("shop/db", 2), "FULL"]
    assert world.hub.counters["ahead"] == 0
    record = world.source.get("shop/db")
    world.source.put("shop/db", trying=replace(record.trying, stored_plan=released(record.trying.plan)))
    assert world.said(world.take(second)) == [("shop/db", 2), "SYNC"]


def test_pod_outside_the_canary_keeps_a_new_version_that_it_holds(world: Any) -> None:
    world.source.put("shop/db", b"1", grants=("shop/web",))
    world.source.tried("shop/db", b"2")
    number = world.join(have={"shop/db": 2})
    assert world.said(world.take(number)) == ["FULL"] and world.hub.counters["ahead"] == 0


def test_each_version_has_its_own_window(world: Any) -> None:
    world.source.put("shop/db", b"1", grants=("shop/web",), expires_ms=world.wall_ms + 5000)
    first, second = world.join(pod="a"), world.join(pod="b")
    world.source.tried("shop/db", b"2", "shop/a")
    world.source.put("shop/db", expires_ms=world.wall_ms + 9000)
    world.take(first), world.take(second)
    world.later(5001)
    assert world.said(world.take(second)) == [("Gone", "shop/db", "expired"), "SYNC"]
    assert world.said(world.take(first)) == []
    world.later(4000)
    assert world.said(world.take(first)) == [("Gone", "shop/db", "expired"), "SYNC"]


def test_undecryptable_version_does_not_block_retries_of_the_other(world: Any) -> None:
    world.source.put("shop/db", b"1", grants=("shop/web",))
    first = world.join(pod="a")
    world.take(first)
    world.opener.broken.add("shop/db")
    world.source.tried("shop/db", b"2", "shop/a")
    assert world.said(world.take(first)) == [("Denied", "shop/db", "sealed"), "SYNC"]
    world.opener.broken.clear()
    world.take(world.join(pod="b"))  # the version before opens
    assert world.hub.undecryptable_names() == ("shop/db",)
    world.later(5001)
    assert world.said(world.take(first)) == [("shop/db", 2), "SYNC"] and world.hub.undecryptable_names() == ()


@pytest.fixture
def record(make_record: Any) -> Any:
    """Version 2 of shop/db is tried by shop/a since index 12."""
    canary = Canary(2, 1, NONE, 12, 0, stored_plan=plan_of("shop/a"))
    old = make_record("shop/db", version=1, grants=("shop/web",))
    return dataclasses.replace(old, version=2, index=12, trying=canary, older=old)


def standing(record: Any, pod: str, version: int, **more: Any) -> Any:
    receipt = Receipt(pod, "shop", "web", "safe-0", 1, 12, {"shop/db": version}, "", "run", "", at_ms=NOW - 5)
    return standing_of(record, dataclasses.replace(receipt, **more), NOW, False, 12)


def test_pod_is_up_to_date_when_it_has_the_version_meant_for_it(record: Any) -> None:
    for pod, version, reason, in_canary in (("a", 2, "", True), ("a", 1, "behind", True), ("b", 1, "", False)):
        found = standing(record, pod, version)
        assert (found.reason, found.in_canary) == (reason, in_canary)


@pytest.mark.parametrize(
    ("more", "well", "unwell"),
    [
        ({"report": m.Report(told=12)}, True, ""),
        ({"report": m.Report(told=11)}, None, ""),
        ({"report": m.Report(told=11), "index": 11}, True, ""),  # its files have that index too
        ({"report": m.Report(told=12, notify=REFUSED, unwell=REFUSED)}, None, ""),  # it may be shutting down
        (
            {"report": m.Report(told=12, notify=REFUSED, unwell=REFUSED), "at_ms": NOW - SHUTDOWN_GRACE_MS},
            False,
            REFUSED,
        ),
        ({"report": m.Report(told=12, unwell=REFUSED)}, False, REFUSED),
        ({"report": m.Report(told=11, unwell="of before")}, None, ""),
        ({"report": m.Report(told=12, unwell="HTTP 500")}, False, "HTTP 500"),
        ({"report": m.Report(told=12), "placed": {"shop/db": 1}}, None, ""),
        ({"report": m.Report(told=12), "connected": False}, None, ""),
        ({"report": m.Report(told=12), "error": "no_space"}, None, ""),
        ({"report": m.Report(told=12, unwell="no field"), "error": "render_failed"}, False, "no field"),
        ({"report": m.Report(told=12), "at_ms": 0}, None, ""),
        ({"report": m.Report()}, None, ""),  # too old to say: its silence has to last
        ({"report": m.Report(), "at_ms": NOW - ASSUME_HEALTHY_AFTER_MS}, True, ""),
        ({"report": None, "at_ms": NOW - ASSUME_HEALTHY_AFTER_MS}, True, ""),
        ({"report": m.Report(notify="HTTP 500"), "at_ms": NOW - ASSUME_HEALTHY_AFTER_MS}, False, "HTTP 500"),
        ({"report": m.Report(render="no field"), "at_ms": NOW - ASSUME_HEALTHY_AFTER_MS}, False, "no field"),
        ({"report": m.Report(render="x", unrendered=("shop/ks",)), "at_ms": NOW - ASSUME_HEALTHY_AFTER_MS}, True, ""),
    ],
)
def test_pod_health_follows_its_receipt(record: Any, more: dict[str, Any], well: bool | None, unwell: str) -> None:
    found = standing(record, "a", 2, **more)
    assert (found.well, found.unwell) == (well, unwell)


@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize("obstacle", ["grant", "window"])
def test_health_from_before_the_version_arrived_does_not_count(world: Any, obstacle: str, reconnects: bool) -> None:
    world.source.put("shop/db", b"1", grants=("shop/web",))
    world.source.tried("shop/db", b"2", "shop/a")
    world.source.put("shop/db", **{"grants": ()} if obstacle == "grant" else {"not_before_ms": world.wall_ms + 5000})
    world.source.put("shop/other", b"1", grants=("shop/web",))
    number = world.join(pod="a")
    checked = world.take(number)[-1].index  # the pod is in the canary, and healthy without the version
    world.source.put("shop/other", b"2")
    if obstacle == "grant":
        world.source.put("shop/db", grants=("shop/web",))
    world.later(5001)
    messages, placed = world.take(number), {"shop/db": 2, "shop/other": 2}
    assert ("shop/db", 2) in world.said(messages)
    if reconnects:
        world.hub.unsubscribe(number, world.wall_ms)
        number = world.join(pod="a", have=placed)
        messages = world.take(number)
    arrived = messages[-1].index

    def health(told: int, index: int = arrived) -> tuple[bool | None, bool]:
        world.hub.record_receipt(number, m.Receipt(index, placed, "", NOW, m.Report(told=told)), NOW)
        record, receipt = world.source.get("shop/db"), dataclasses.replace(world.receipts()[0], pod_uid="uid-a")
        [(_, sidecar)] = report.describe(record, [receipt], NOW)
        return standing_of(record, receipt, NOW, False, index).well, report.Fact.UNCONFIRMED not in sidecar.facts

    assert health(told=checked) == (None, False)
    assert health(told=arrived) == (True, True)
    assert health(told=arrived, index=arrived + 5) == (True, True), "other secrets may change without a pause"


async def test_connected_pods_are_counted_once(site: Any, eventually: Any) -> None:
    site.put("shop/db", b"1", grants=("shop/web",))
    site.put("shop/other", b"1", grants=("shop/other",))
    clients = [await site.join(f"shop/web/{pod}", instance=str(number)) for number, pod in enumerate("aab")]
    await site.join("shop/other/x")
    await eventually(lambda: site.server.stats()["subscribers"] == 4)
    clients[2].close()
    await eventually(lambda: site.server.stats()["subscribers"] == 3)
    record = site.source.tried("shop/db", b"2")
    reported = report.build(record, report.describe(record, await canary_receipts(site.world.hub, record), NOW))
    assert report.merge([reported]).keys() == {report.digest("uid-a")}


def test_held_pod_is_not_healthy_although_it_has_confirmed_its_files(record: Any) -> None:
    """It confirms them when it asks for a restart, which a change of another secret can cause."""
    said = m.Report(told=12, held="verify has not answered yet")
    assert standing(record, "a", 2, verifies=True, report=said).well is None
