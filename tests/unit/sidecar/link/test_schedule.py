"""The order and timing of connection attempts."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.sidecar.link.schedule import (
    FIRST_BACK_OFF_SECONDS,
    MAX_BACK_OFF_SECONDS,
    REFUSED_PAUSE_SECONDS,
    DialSchedule,
    Route,
    dial_order,
)
from raftsafe.sidecar.settings.environment import Node

NODES = tuple(Node(f"safe-{n}", 8400) for n in range(3))
ROUTES = [Route(node, f"10.0.0.{n}") for n, node in enumerate(NODES)]
SERVICE = [Route(Node("safe", 8400), f"10.0.0.{n}") for n in range(3)]
ALL = st.permutations(ROUTES + SERVICE)


@given(ALL, st.lists(st.sampled_from(ROUTES), unique=True), st.floats(0, 1))
def test_every_address_is_tried_once_and_the_avoided_ones_last(found, avoided, chance):
    tried = dial_order(found, tuple(avoided), chance)
    assert sorted(route.address for route in tried) == sorted({route.address for route in found})
    addresses = [route.address for route in tried]
    assert addresses[len(tried) - len(avoided) :] == [route.address for route in avoided]


def test_first_dials_spread_over_all_addresses_that_are_not_avoided():
    first = Counter(dial_order(ROUTES, (), n / 300)[0] for n in range(300))
    assert set(first.values()) == {100}
    rest = Counter(dial_order(ROUTES, (ROUTES[1],), n / 300)[0] for n in range(300))
    assert rest == {ROUTES[0]: 150, ROUTES[2]: 150}, "not all of them to the neighbour in the list"


def test_name_with_several_addresses_is_dialed_like_a_list():
    assert dial_order(SERVICE, (SERVICE[0],), 0)[0].address != SERVICE[0].address
    assert len(dial_order(SERVICE, (), 0.9)) == 3


def test_new_address_of_an_avoided_node_is_not_avoided():
    moved = [Route(NODES[0], "10.0.0.9")]
    assert dial_order(moved, (ROUTES[0],), 0) == moved


def test_avoided_address_is_still_dialed_and_expires():
    schedule = DialSchedule(NODES[:1])
    schedule.set_current(ROUTES[0])
    schedule.avoid(0.0, 10.0)
    assert schedule.avoided(5.0) == (ROUTES[0],) and dial_order(ROUTES[:1], (ROUTES[0],), 0) == ROUTES[:1]
    assert schedule.avoided(10.0) == ()


def test_avoided_addresses_are_ordered_by_expiry():
    schedule = DialSchedule(NODES)
    for at, route in enumerate(reversed(ROUTES)):
        schedule.set_current(route)
        schedule.avoid(float(at))
    assert schedule.avoided(5.0) == tuple(reversed(ROUTES))
    schedule.avoid(1.0, 1.0)
    assert schedule.avoided(5.0)[-1] == ROUTES[0], "a shorter term does not end a longer one"


def test_number_of_avoided_addresses_is_limited():
    schedule = DialSchedule(NODES)
    for n in range(1000):
        schedule.set_current(Route(NODES[0], f"10.1.{n // 250}.{n % 250}"))
        schedule.avoid(0.0)
    assert len(schedule.avoided(1.0)) == 64


def test_back_off_doubles_to_its_limit_with_jitter():
    low, high = DialSchedule(NODES), DialSchedule(NODES)
    lows, highs = [low.back_off(0) for _ in range(12)], [high.back_off(1) for _ in range(12)]
    assert highs[0] == FIRST_BACK_OFF_SECONDS and highs[-1] == MAX_BACK_OFF_SECONDS and highs == sorted(highs)
    assert lows == [value / 2 for value in highs]
    high.reset_back_off()
    assert high.back_off(1) == FIRST_BACK_OFF_SECONDS


def test_refusal_is_final_once_all_nodes_have_refused():
    schedule = DialSchedule(NODES)
    assert [schedule.record_refusal(0, 1) for _ in range(3)] == [(0, False), (0, False), (REFUSED_PAUSE_SECONDS, True)]
    schedule.record_welcome()
    assert schedule.record_refusal(0, 1) == (0, False)


def test_retry_time_from_the_node_is_used():
    schedule = DialSchedule(NODES)
    assert [schedule.record_refusal(7.0, 0) for _ in range(3)][-1] == (7.0, False)
