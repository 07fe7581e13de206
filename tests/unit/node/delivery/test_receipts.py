import tracemalloc
from dataclasses import replace

import pytest

from raftsafe.node.delivery import receipts
from raftsafe.node.delivery.receipts import DEPARTED_RETENTION_MS, Departed, Receipt
from raftsafe.sidecar.wire.messages import Report


def of(pod: str) -> Receipt:
    return Receipt(pod, "shop", "web", "safe-0", 5, 7, {"shop/db": 3}, "", "run", "agent/1")


def test_departed_pods_are_remembered_for_a_while():
    departed = Departed()
    departed.put(of("a"), 1000)
    departed.put(of("b"), 2000)
    (first, _) = departed.all()
    assert (first.pod, first.since_ms, first.connected, first.stale, first.placed) == (
        "a", 1000, False, True, {"shop/db": 3},
    )  # fmt: skip
    departed.expire(1000 + DEPARTED_RETENTION_MS)
    assert len(departed) == 2
    departed.expire(1001 + DEPARTED_RETENTION_MS)
    assert [receipt.pod for receipt in departed.all()] == ["b"]


def test_departed_receipt_is_dropped_on_return_and_replaced_on_departure():
    departed = Departed()
    departed.put(of("a"), 1)
    departed.put(of("b"), 2)
    departed.put(of("a"), 3)
    assert [(receipt.pod, receipt.since_ms) for receipt in departed.all()] == [("b", 2), ("a", 3)]
    departed.forget("shop", "web", "b")
    departed.forget("shop", "web", "never")
    assert [receipt.pod for receipt in departed.all()] == ["a"]


def test_receipts_expire_when_the_clock_is_set_back():
    departed = Departed()
    departed.put(of("a"), 10_000_000)
    departed.expire(0)
    assert len(departed) == 0


def test_number_of_departed_receipts_is_limited(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(receipts, "MAX_DEPARTED", 3)
    departed = Departed()
    for number in range(10):
        departed.put(of(f"p{number}"), number)
    assert [receipt.pod for receipt in departed.all()] == ["p7", "p8", "p9"]


def with_files(pod: str, placed: dict[str, int], named: str = "shop/db") -> Receipt:
    return replace(of(pod), placed=placed, report=Report(told=7), named=frozenset({named}))


def test_departed_pods_of_one_workload_take_little_memory():
    departed, count = Departed(), 1000
    tracemalloc.start()
    try:
        for number in range(count):
            departed.put(with_files(f"web-{number}", {f"shop/s{each}": 1 for each in range(20)}), 1)
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size / count < 700


def test_departed_pods_of_one_workload_keep_their_differences():
    departed = Departed()
    pods = [with_files("a", {"shop/db": 1}), with_files("b", {"shop/db": 2}), with_files("c", {}, "shop/tls")]
    for pod in pods:
        departed.put(pod, 1)
    assert [receipt.view() for receipt in departed.all()] == [pod.departed(1).view() for pod in pods]
