"""Which node the client tries next, and when it stops."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.client.retries import (
    BACKOFF_SECONDS,
    CONNECT_SECONDS,
    READ_SECONDS,
    SLOW_CONNECT_SECONDS,
    Attempt,
    Failure,
    Retries,
    Stop,
    Wait,
)
from raftsafe.node.api.context import deadline_error

SERVERS = ("https://a:1", "https://b:1", "https://c:1")


def unreachable(server: str) -> Failure:
    return Failure("unreachable", server, "connection refused")


def answered(server: str, code: str = "unavailable", retry_after: float = 0.0) -> Failure:
    return Failure("answered", server, "not now", code, retry_after=retry_after)


def a_round(retries: Retries, now: float, kind) -> list[str]:
    """Fails one whole round; the servers in the order they were asked."""
    asked = []
    while isinstance(step := retries.next(now), Attempt):
        asked.append(step.server)
        retries.record(kind(step.server))
    a_round.last = step
    return asked


def test_servers_are_tried_in_turn_from_the_last_good_one():
    retries = Retries(SERVERS, 1, 0.0, 10.0, patient=True)
    assert a_round(retries, 0.0, unreachable) == ["https://b:1", "https://c:1", "https://a:1"]


def test_patient_call_retries_until_the_deadline():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
    assert a_round(retries, 0.0, unreachable) == list(SERVERS)
    assert a_round.last == Wait(BACKOFF_SECONDS[0])
    assert a_round(retries, 0.1, unreachable) == list(SERVERS)
    assert a_round.last == Wait(BACKOFF_SECONDS[0] * 2)
    assert a_round(retries, 9.9, unreachable) == list(SERVERS)
    assert isinstance(a_round.last, Wait) and a_round.last.seconds <= 0.11
    end = retries.next(10.0)
    assert isinstance(end, Stop) and len(end.failures) == 3


def test_impatient_call_stops_when_no_server_is_reachable():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=False)
    a_round(retries, 0.0, unreachable)
    assert isinstance(a_round.last, Stop)


def test_when_every_connection_times_out_one_more_round_allows_longer():
    retries, allowed = Retries(SERVERS, 0, 0.0, 10.0, patient=False), []
    while not isinstance(step := retries.next(0.0), Stop):
        if isinstance(step, Attempt):
            allowed.append(step.connect)
            retries.record(unreachable(step.server)._replace(connect_timeout=True))
    assert allowed == [CONNECT_SECONDS] * 3 + [SLOW_CONNECT_SECONDS] * 3


def test_impatient_call_retries_after_a_retryable_status():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=False)
    a_round(retries, 0.0, answered)
    assert isinstance(a_round.last, Wait)


def test_no_quorum_from_every_reachable_node_stops_retries():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
    a_round(retries, 0.0, lambda s: unreachable(s) if s == SERVERS[0] else answered(s, "no_quorum"))
    assert isinstance(a_round.last, Stop)
    assert a_round.last.best().code == "no_quorum"


def test_no_quorum_from_only_some_nodes_is_retried():
    for other in (answered, lambda s: Failure("lost", s, "connection lost")):
        retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
        a_round(retries, 0.0, lambda s, other=other: other(s) if s == SERVERS[0] else answered(s, "no_quorum"))
        assert isinstance(a_round.last, Wait)


def test_untrusted_certificate_on_every_server_stops_retries():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
    a_round(retries, 0.0, lambda s: Failure("untrusted", s, "self-signed"))
    assert isinstance(a_round.last, Stop) and a_round.last.best().kind == "untrusted"


def test_retry_after_is_honoured_up_to_the_longest_pause():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
    a_round(retries, 0.0, lambda s: answered(s, retry_after=30.0))
    assert a_round.last == Wait(BACKOFF_SECONDS[1])


def test_a_hanging_server_leaves_time_for_the_others():
    retries = Retries(SERVERS, 0, 0.0, 10.0, patient=True)
    first = retries.next(0.0)
    assert isinstance(first, Attempt) and first.connect <= CONNECT_SECONDS and first.read <= 5.0
    retries.record(Failure("lost", first.server, "timed out"))
    second = retries.next(first.read)
    assert isinstance(second, Attempt) and second.server == SERVERS[1] and second.read > 0


def test_the_best_failure_is_an_answer():
    stop = Stop((unreachable("a"), Failure("lost", "b", "lost"), answered("c", "sealed")))
    assert stop.best().code == "sealed"


@given(
    st.lists(st.sampled_from(["unreachable", "lost", "untrusted", "answered"]), min_size=1, max_size=60),
    st.floats(0.1, 60),
    st.booleans(),
    st.integers(1, 5),
)
def test_retries_always_end_by_the_deadline(kinds, timeout, patient, count):
    servers = tuple(f"https://n{i}:1" for i in range(count))
    retries, now, step = Retries(servers, 0, 0.0, timeout, patient=patient), 0.0, None
    for turn in range(10_000):
        step = retries.next(now)
        if isinstance(step, Stop):
            break
        if isinstance(step, Wait):
            assert step.seconds > 0 and now + step.seconds <= timeout + 1e-6
            now += step.seconds
        else:
            assert step.read <= READ_SECONDS and step.connect <= CONNECT_SECONDS
            now += 0.01
            retries.record(Failure(kinds[turn % len(kinds)], step.server, "x"))
    assert isinstance(step, Stop) and step.failures
    assert now <= timeout + 0.01 * count + 1e-6


def test_a_change_that_may_have_been_made_is_remembered():
    """Whatever the last attempts say: a refusal for want of a quorum is no word on what was sent before."""
    for failure, unsure in (
        (Failure("lost", SERVERS[0], "timed out"), True),
        (Failure("answered", SERVERS[0], str(deadline_error()), subcode=deadline_error().subcode), True),
        (answered(SERVERS[0]), False),
        (unreachable(SERVERS[0]), False),
    ):
        retries = Retries(SERVERS[:1], 0, 0.0, 1.0, patient=True)
        retries.next(0.0)
        retries.record(failure)
        assert retries.next(0.0) == Wait(BACKOFF_SECONDS[0])
        retries.next(0.5)
        retries.record(answered(SERVERS[0], "no_quorum"))
        end = retries.next(1.0)
        assert isinstance(end, Stop) and end.unsure is unsure


def tried(servers, answers):
    """The servers that are asked, and how it ends; `answers` in their order, None for a success."""
    retries, asked, left = Retries(servers, 0, 0.0, 10.0, patient=True), "", list(answers)
    while not isinstance(step := retries.next(0.0), Stop):
        if isinstance(step, Attempt):
            asked += step.server
            if (kind := left.pop(0)) is None:
                return asked, None
            retries.record(Failure(kind, step.server, "because"))
    return asked, step.best().kind


@pytest.mark.parametrize(
    ("servers", "answers", "outcome"),
    [
        ("abc", ["untimely", "untimely", None], ("abc", None)),
        ("abc", ["untimely", "answered", "answered", "untimely", None], ("abcab", None)),
        ("abc", ["untimely", "unreachable", "untimely"], ("abc", "untimely")),
        ("a", ["untimely", None], ("aa", None)),
        ("a", ["untimely"] * 4, ("aaaa", "untimely")),
    ],
)
def test_token_time_error_is_final_only_if_no_node_accepts_the_token(servers, answers, outcome):
    assert tried(tuple(servers), answers) == outcome


@pytest.mark.parametrize("kind", ["lost", "unreachable"])
@pytest.mark.parametrize("now", [5.0, 9.99])
def test_an_attempt_that_the_deadline_cuts_short_does_not_hide_the_answer_before(kind, now):
    retries = Retries(SERVERS[:1], 0, 0.0, 10.0, patient=True)
    a_round(retries, 0.0, answered)
    a_round(retries, now, lambda server: Failure(kind, server, "timed out"))
    end = retries.next(10.0)
    assert end.best().kind == ("answered" if now > 9 else kind) and end.unsure == (kind == "lost")


@pytest.mark.parametrize(("timeout", "attempts"), [(8, 1), (10, 2), (600, 2)])
def test_a_batch_with_too_many_reviews_stays_on_its_node_and_ends_with_that_cause(timeout, attempts):
    retries = Retries(SERVERS, 1, 0.0, timeout, patient=True)
    failure = Failure("answered", SERVERS[1], "not all were checked", subcode="too_many_reviews")
    asked = []
    while isinstance(step := retries.next(4.3 * len(asked)), Attempt):
        asked.append(step.server)
        retries.record(failure)
    assert asked == [SERVERS[1]] * attempts
    assert step == Stop((failure,), unsure=False)


def test_a_last_short_attempt_does_not_hide_the_cause_that_the_node_named():
    server = SERVERS[0]
    retries = Retries((server,), 0, 0.0, 10.0, patient=True)
    retries.next(0.0)
    retries.record(answered(server))
    assert isinstance(retries.next(4.75), Wait)
    assert isinstance(retries.next(5.25), Attempt)
    retries.record(Failure("lost", server, "timed out"))
    assert retries.next(10.0) == Stop((answered(server),), unsure=True)
