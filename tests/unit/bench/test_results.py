"""The result table of the large-cluster benchmark, and the totals over the load generator's processes."""

import pytest

from ...bench.generator.fleet import State
from ...bench.large.results import CHANGE, CHECKOUT, ELECTIONS, ETCD, RELEASE, REST_REQUESTS, table_rows, verdict


@pytest.mark.parametrize(
    ("figure", "results", "pods", "expected"),
    [
        (CHANGE, {CHECKOUT: 1.0, ETCD: 0.5}, 10_000, "2: met"),
        (CHANGE, {CHECKOUT: 2.0, ETCD: 0.5}, 10_000, "2: MISSED"),
        (CHANGE, {CHECKOUT: 1.0, RELEASE: 4.0}, 10_000, "2: not measured"),
        (CHANGE, {CHECKOUT: 1.0, ETCD: 4.0}, 1000, ""),
        (ELECTIONS, {CHECKOUT: 0, RELEASE: 2}, 1000, "0: met"),
        (ELECTIONS, {CHECKOUT: 1}, 1000, "0: MISSED"),
    ],
)
def test_target_is_judged_only_where_it_applies_and_was_measured(figure, results, pods, expected):
    assert verdict({system: {figure: value} for system, value in results.items()}, figure, pods) == expected


def test_table_has_no_ratio_to_a_peer_that_lacks_the_figure():
    results = {CHECKOUT: {REST_REQUESTS: 5.0}, RELEASE: {REST_REQUESTS: 250.0}, ETCD: {}}
    _, row = table_rows(results, 10_000)
    assert row == (REST_REQUESTS.label, "5.00", "250", "-", "0.0200", "-", "")


def test_state_adds_the_counts_of_processes_and_takes_their_latest_times():
    common = {"losses": {}, "failures": {}, "stale_notices": 0, "holders": 2}
    first = {**common, "streams": {"1": 2}, "last_synced_at": 3.0, "last_received_at": 9.0}
    second = {**common, "streams": {"1": 1, "2": 1}, "last_synced_at": 4.0, "last_received_at": 8.0}
    state = State.of([first, second])
    assert (state.streams, state.holders) == ({"1": 3, "2": 1}, 4)
    assert (state.last_synced_at, state.last_received_at) == (4.0, 9.0)
