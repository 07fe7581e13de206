"""Repeated events are counted, new ones are never omitted, and memory is bounded."""

import random
import weakref
from collections import Counter

from raftsafe.node.audit import repeats
from raftsafe.node.audit.repeats import Repeats


def test_a_fact_is_logged_or_counted_and_counted_only_after_it_was_logged(monkeypatch):
    monkeypatch.setattr(repeats, "MAX_CLIENTS", 4)
    monkeypatch.setattr(repeats, "MAX_FACTS", 12)
    chance, under_test, now = random.Random(1), Repeats(), 0.0
    logged, left_out, counted = set(), Counter(), Counter()
    for _ in range(3000):
        now, client = now + chance.random() * 20, chance.choice("aaaabbcdef")
        under_test.count_stream(now, client)
        for fact in chance.sample(range(10), 3):
            if under_test.is_repeat(client, fact):
                assert (client, fact) in logged
                left_out[client] += 1
            logged.add((client, fact))
        for ended, window in under_test.pop_ended(now):
            counted[ended] += window.counted
        assert len(under_test._windows) <= 4 and sum(len(one.facts) for one in under_test._looping.values()) <= 12
    for ended, window in under_test.pop_ended(float("inf")):
        counted[ended] += window.counted
    assert +counted == left_out and left_out["a"] > 100 and under_test._facts == 0


def test_a_client_that_does_not_loop_is_not_kept_in_memory():
    under_test, client = Repeats(), frozenset({"web-1"})
    reference = weakref.ref(client)
    assert under_test.count_stream(0.0, client)
    del client
    assert reference() is None
    assert [under_test.count_stream(1.0, frozenset({"web-1"})) for _ in range(4)] == [True, True, True, False]
