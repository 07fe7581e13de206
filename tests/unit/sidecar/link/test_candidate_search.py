"""When a sidecar looks for another node, and when it comes back."""

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.sidecar.link import health as lo
from raftsafe.sidecar.link.health import CandidateSearch
from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.settings.environment import Node

A, B, C = (Route(Node(f"safe-{number}", 8400), f"10.0.0.{number}") for number in range(3))
chance = st.floats(0, 1)


def test_no_candidate_is_tried_while_the_node_is_healthy():
    lookout = CandidateSearch()
    assert lookout.due is None
    lookout.set_stale(5.0, 0.5, False)
    assert lookout.due is None and not lookout.should_switch(False)


@given(chance)
def test_search_outwaits_an_election_and_starts_within_a_second(at):
    lookout = CandidateSearch()
    lookout.set_stale(10.0, at, True)
    assert lookout.due is not None and 10.0 + lo.SEARCH_DELAY_SECONDS <= lookout.due <= 11.0
    assert lookout.should_switch(candidate_is_stale=False) and not lookout.should_switch(candidate_is_stale=True)
    lookout.set_stale(10.4, at, False)
    assert lookout.due is None, "it is over before anybody has looked"


@given(st.lists(chance, min_size=12, max_size=12))
def test_search_backs_off_while_no_node_has_a_leader(chances):
    lookout, now, pauses = CandidateSearch(), 0.0, []
    lookout.set_stale(now, 0.0, True)
    for at in chances:
        now = lookout.due
        lookout.start_try(now, 15.0)
        lookout.record_failure(now, at)
        pauses.append(lookout.due - now)
    assert pauses[0] <= lo.FIRST_PAUSE_SECONDS and min(pauses[7:]) > 29.9 and max(pauses) < 60.1


@given(chance, chance)
def test_sidecar_returns_to_its_original_node_once_after_a_delay(at, again):
    lookout = CandidateSearch()
    lookout.set_stale(0.0, at, True)
    lookout.record_switch(A, B)
    lookout.set_stale(1.0, at, False)
    assert lookout.is_returning and 1 + lo.RETURN_DELAY_SECONDS <= lookout.due <= 1 + 3 * lo.RETURN_DELAY_SECONDS
    lookout.record_failure(lookout.due, again)
    assert lookout.due >= 1 + 2 * lo.RETURN_DELAY_SECONDS, "home is not good yet"
    lookout.record_switch(B, A)
    lookout.set_stale(2000.0, at, False)
    assert lookout.home is None and lookout.due is None


def test_original_node_is_remembered_until_the_stream_ends():
    lookout = CandidateSearch()
    lookout.record_switch(A, B)
    lookout.record_switch(B, C)
    assert lookout.home == A
    lookout.reset()
    lookout.set_stale(0.0, 0.5, False)
    assert lookout.home is None and lookout.due is None
