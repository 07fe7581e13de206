"""The hub uses receipts to track which pod has which version, and the delivery lag."""

from raftsafe.node.delivery.receipts import DEPARTED_RETENTION_MS
from raftsafe.sidecar.wire import messages as m


def test_receipts_say_who_has_what(world):
    world.source.put("shop/a", b"1", grants=("shop/web",))
    number = world.join(pod="web-1", agent="safe-sidecar/0.1")
    world.run()
    world.hub.record_receipt(number, m.Receipt(1, {"shop/a": 1, "shop/never-given": 9}, "", 5), world.wall_ms)
    (receipt,) = world.receipts()
    assert receipt.report == m.Report() and receipt.at_ms == world.wall_ms
    assert (receipt.pod, receipt.namespace, receipt.serviceaccount, receipt.node) == ("web-1", "shop", "web", "safe-0")
    assert (receipt.placed, receipt.index, receipt.error, receipt.connected) == ({"shop/a": 1}, 1, "", True)
    assert receipt.since_ms == world.wall_ms and not receipt.stale
    world.hub.record_receipt(number, m.Receipt(1, {"shop/a": 1}, "no_space", 6), world.wall_ms)
    assert world.receipts()[0].error == "no_space"
    world.hub.record_receipt(999, m.Receipt(1, {}, "", 5), world.wall_ms)


def test_reconnected_pod_counts_with_the_versions_in_its_hello(world):
    world.source.put("shop/a", b"1", grants=("shop/web",))
    world.join(have={"shop/a": 1}, want=("shop/a",))
    (receipt,) = world.receipts()
    assert (receipt.placed, receipt.at_ms, receipt.report) == ({"shop/a": 1}, 0, None)
    assert receipt.want == {"shop/a"}


def test_receipts_carry_the_report_of_the_pod(world):
    number = world.join()
    told = m.Report("app.env: no field `user`", "HTTP 500", 4, 1)
    world.later(7)
    world.hub.record_receipt(number, m.Receipt(1, {}, "", 5, told), world.wall_ms)
    assert (world.receipts()[0].report, world.receipts()[0].at_ms) == (told, world.wall_ms)


def test_receipts_of_pods_that_left_age_out(world):
    number = world.join(pod="web-1")
    world.hub.unsubscribe(number, world.wall_ms)
    assert [(receipt.pod, receipt.connected) for receipt in world.receipts()] == [("web-1", False)]
    world.later(DEPARTED_RETENTION_MS)
    assert len(world.receipts()) == 1
    world.later(1)
    assert world.receipts() == []


def test_a_pod_that_is_back_is_listed_once(world):
    world.hub.unsubscribe(world.join(pod="web-1", instance="a"), world.wall_ms)
    world.join(pod="web-1", instance="b")
    assert [(receipt.pod, receipt.connected) for receipt in world.receipts()] == [("web-1", True)]


def test_the_time_from_a_change_to_its_receipt_is_counted(world):
    """Once for each sidecar and change that concerns it; the first set of a new one is no change."""
    world.source.put("shop/db", b"1", grants=("shop/web",))
    world.run()
    web, worker = world.join("shop/web"), world.join("shop/worker")
    world.take(web), world.take(worker)
    world.later(300)
    world.hub.record_receipt(web, m.Receipt(1, {"shop/db": 1}, "", 1), world.wall_ms)
    assert sum(world.hub.lag.counts) == 0
    world.source.put("shop/db", b"2")
    index = world.take(web)[-1].index
    world.later(400)
    world.source.put("shop/db", b"3")
    world.take(web)
    world.hub.record_receipt(web, m.Receipt(index - 1, {"shop/db": 1}, "", 1), world.wall_ms)
    assert sum(world.hub.lag.counts) == 0, "it does not have it yet"
    for number in (web, worker):
        world.hub.record_receipt(number, m.Receipt(index, {"shop/db": 2}, "", 1), world.wall_ms)
    assert sum(world.hub.lag.counts) == 1 and world.hub.lag.total == 0.4


def test_change_that_does_not_affect_a_sidecar_is_not_timed(world):
    world.source.put("shop/db", b"1", grants=("shop/web", "shop/worker"))
    world.run()
    web = world.join("shop/web")
    world.take(web)
    world.source.put("shop/db", grants=("shop/web",))  # it keeps what it has
    assert world.said(world.take(web)) == []
    world.later(9000)
    world.source.put("shop/db", b"2")
    index = world.take(web)[-1].index
    world.later(20)
    world.hub.record_receipt(web, m.Receipt(index, {"shop/db": 2}, "", 1), world.wall_ms)
    assert world.hub.lag.total == 0.02


def test_a_receipt_says_what_is_denied_and_what_is_still_from_a_former_store(world):
    world.source.put("shop/other", b"1", grants=("shop/api",))
    number = world.join(want=frozenset({"shop/db", "shop/other"}), kept=frozenset({"shop/db"}))
    denials = {one.name: one.message for one in world.take(number) if isinstance(one, m.Denied)}
    assert denials["shop/other"] == "it is not granted to this service account", "the sidecar logs the name itself"
    view = world.receipts()[0].view()
    assert (view.denied, view.former) == ({"shop/db": "not_found", "shop/other": "not_granted"}, ("shop/db",))
    world.source.put("shop/db", b"1", grants=("shop/web",))
    world.take(number)
    view = world.receipts()[0].view()
    assert (view.denied, view.former) == ({"shop/other": "not_granted"}, ())
