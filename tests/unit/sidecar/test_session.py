"""The actions that the session returns for each event."""

import importlib.metadata

import pytest

from raftsafe.sidecar import session as s
from raftsafe.sidecar.actions import Close, Exit, Log, ReadToken, ResolveNodes, Wait
from raftsafe.sidecar.files.inventory import FilesUpdate, SavedState
from raftsafe.sidecar.link.dialer import TCP_HEAD_START_SECONDS, tls_head_start
from raftsafe.sidecar.link.health import MIN_ANSWER_INTERVALS
from raftsafe.sidecar.link.schedule import FAILOVER_SPREAD_SECONDS, Dial, Route, dial_order
from raftsafe.sidecar.link.token import MIN_READ_INTERVAL_SECONDS
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from .session_steps import CHANCE, NODES, ROUTE, ROUTES, deliver, live, made, of, secret, sent, sync


def test_session_dials_at_once_and_sends_hello_with_its_versions():
    session = made(saved=SavedState({"a/b": 3}, {"a/b": 3}, 7, True), secrets=("a/b",))
    assert of(Dial, session.start(0, CHANCE))
    [hello] = sent(m.Hello, session.on_connected(0, ROUTE, "token", None))
    assert (hello.have, hello.index, hello.want, hello.token) == ({"a/b": 3}, 7, ("a/b",), "token")


def test_nothing_is_applied_before_its_sync():
    session = live(made())
    assert not of(FilesUpdate, deliver(session, secret("a/b"), secret("a/c")))
    [update] = of(FilesUpdate, deliver(session, sync()))
    assert set(update.changes) == {"a/b", "a/c"} and update.complete and update.index == 10
    assert session.held == {"a/b": 1, "a/c": 1}


def test_receipt_lists_all_secrets_in_the_files():
    session = live(made(saved=SavedState({"a/z": 9}, {}, 1)))
    [receipt] = sent(m.Receipt, deliver(session, secret(), sync(full=False)))
    assert receipt == m.Receipt(10, {"a/z": 9, "a/b": 1}, "", 1000, m.Report(told=10))


def test_files_are_current_only_on_a_stream_from_a_node_with_a_quorum():
    """Health checks wait meanwhile, because each makes an applier put its files into effect for all pods."""
    session = live(made())
    deliver(session, secret(), sync())
    states = [session.has_current_files]
    for stale in (True, False):
        deliver(session, m.Stale(stale))
        states.append(session.has_current_files)
    session.on_stream_lost(5, CHANCE, "gone")
    assert [*states, session.has_current_files] == [True, False, True, False]


def test_staged_changes_are_discarded_when_the_stream_ends():
    session = live(made())
    deliver(session, secret())
    session.on_stream_lost(5, CHANCE, "gone")
    session.on_connected(5, ROUTE, "token", None)
    session.on_message(5, CHANCE, m.Welcome(3, "n", 10, 2000, False))
    [update] = of(FilesUpdate, deliver(session, sync(), now=5))
    assert update.changes == {}


@pytest.mark.parametrize("version", [1, 2, 3])
def test_version_that_is_not_newer_is_dropped(version):
    session = live(made(saved=SavedState({"a/b": 3}, {}, 1)))
    [update] = of(FilesUpdate, deliver(session, secret(version=version), sync()))
    assert update.changes == {} and session.held == {"a/b": 3}


def test_of_two_versions_in_one_batch_the_newer_counts():
    session = live(made())
    deliver(session, secret(version=2), secret(version=1), sync())
    assert session.held == {"a/b": 2}


def test_secret_is_removed_only_by_an_explicit_message():
    session = live(made(saved=SavedState({"a/b": 3, "a/c": 1}, {}, 1)))
    deliver(session, sync())
    assert session.held == {"a/b": 3, "a/c": 1}, "a full set without them removes nothing that HELLO named"
    deliver(session, m.Gone("a/b", reasons.DELETED), sync(full=False))
    assert session.held == {"a/c": 1}


def test_removal_has_no_effect_before_its_sync():
    session = live(made(saved=SavedState({"a/b": 3}, {}, 1)))
    deliver(session, m.Gone("a/b", reasons.DELETED))
    session.on_stream_lost(5, CHANCE, "gone")
    assert session.held == {"a/b": 3}


def test_regranted_secret_returns_with_the_same_version_but_never_an_older_one():
    session = live(made())
    deliver(session, secret(version=3), sync())
    deliver(session, m.Gone("a/b", reasons.NOT_GRANTED), sync())
    deliver(session, secret(version=2), sync())
    assert session.held == {}
    deliver(session, secret(version=3), sync())
    assert session.held == {"a/b": 3}


def test_floors_outlive_the_process():
    session = live(made(saved=SavedState({}, {"a/b": 5}, 1)))
    deliver(session, secret(version=4), sync())
    assert session.held == {}


def test_a_full_set_removes_what_is_no_longer_wanted():
    session = live(made(saved=SavedState({"a/b": 1, "a/old": 1}, {}, 1), secrets=("a/b",)))
    deliver(session, sync())
    assert session.held == {"a/b": 1}


def test_unrequested_secrets_are_ignored():
    session = live(made(secrets=("a/b",)))
    deliver(session, secret("a/other"), secret(), sync())
    assert session.held == {"a/b": 1}


def test_session_disconnects_from_a_node_that_is_behind():
    session = made(saved=SavedState({"a/b": 3}, {}, 50))
    session.start(0, CHANCE)
    session.on_connected(0, ROUTE, "token", None)
    actions = session.on_message(0, CHANCE, m.Welcome(3, "safe-1", 49, 2000, False))
    assert sent(m.Bye, actions) and of(Close, actions) and of(Wait, actions)[0].seconds > 0
    assert session.status(0)["error"] == reasons.NODE_BEHIND and "recreate the pod" in session.status(0)["trouble"]
    assert session.held == {"a/b": 3}


def test_sync_with_a_lower_index_is_rejected():
    session = live(made(), index=10)
    deliver(session, secret(), sync(12))
    assert of(Close, session.on_message(2, CHANCE, sync(11)))
    assert session.index == 12


def best(dial, routes=ROUTES):
    """The address that is tried first."""
    return dial_order(routes, dial.avoided, dial.jitter)[0]


def test_stable_stream_fails_over_without_back_off():
    for chance in (0.0, 0.5, 0.999):
        session = live(made())
        actions = session.on_stream_lost(5, chance, "reset")
        [wait] = of(Wait, actions)
        assert wait.seconds == pytest.approx(FAILOVER_SPREAD_SECONDS * chance) and FAILOVER_SPREAD_SECONDS <= 0.1
        [dial] = of(Dial, session.on_timer(5 + wait.seconds, chance))
        assert dial.nodes == NODES and best(dial) != ROUTE


def test_short_stream_is_followed_by_a_back_off():
    session = live(made())
    actions = session.on_stream_lost(0.5, CHANCE, "reset")
    assert not of(Dial, actions) and of(Wait, actions)[0].seconds > 0


def test_failed_dials_back_off_longer_and_longer():
    session, now, waits = made(), 0.0, []
    session.start(now, CHANCE)
    for _ in range(10):
        [wait] = of(Wait, session.on_dial_failed(now, CHANCE, "refused"))
        waits.append(round(wait.seconds, 9))
        now += wait.seconds
        assert of(Dial, session.on_timer(now, CHANCE))
    assert waits == sorted(waits) and waits[-1] <= 2.0 and waits[0] <= 0.05


def test_the_same_failure_is_logged_once_a_minute():
    session, logged, now = made(), 0, 0.0
    session.start(now, CHANCE)
    for _ in range(100):
        logged += len(of(Log, session.on_dial_failed(now, CHANCE, "refused")))
        now += 1.0
        session.on_timer(now, CHANCE)
    assert logged == 2


def test_goaway_switches_nodes_and_avoids_the_sender():
    session = live(made())
    actions = session.on_message(5, CHANCE, m.Goaway("stopping", 60_000))
    assert of(Close, actions) and of(Wait, actions)[-1].seconds <= FAILOVER_SPREAD_SECONDS
    dials = of(Dial, session.on_timer(5.2, CHANCE))
    for _ in range(6):
        session.on_dial_failed(6, CHANCE, "x")
        dials += of(Dial, session.on_timer(60, CHANCE))
    assert len(dials) == 7
    assert all(dial_order(ROUTES, dial.avoided, chance / 8)[-1] == ROUTE for dial in dials for chance in range(8))
    session.on_dial_failed(70, CHANCE, "x")
    assert not of(Dial, session.on_timer(80, CHANCE))[0].avoided, "it is forgiven"


@pytest.mark.parametrize(("heartbeat_ms", "is_promised"), [(1500, True), (15_000, False)])
def test_frozen_node_delays_a_move_by_less_than_three_seconds_unless_the_store_is_large(heartbeat_ms, is_promised):
    """A frozen node still accepts TCP. In a large store, a node that does not answer is more likely to be busy."""
    session = live(made(), heartbeat_ms=heartbeat_ms)
    session.on_message(5, CHANCE, m.Goaway("balancing", 60_000))
    [dial] = of(Dial, session.on_timer(5.2, CHANCE))
    longest = FAILOVER_SPREAD_SECONDS + TCP_HEAD_START_SECONDS + tls_head_start(dial, jitter=1.0)
    assert (longest < 3) == is_promised


def test_addresses_from_goaway_are_dialed_until_a_node_accepts():
    """The name service may give the addresses of pods that were replaced, for as long as it remembers them."""
    session = live(made())
    session.on_message(5, CHANCE, m.Goaway("stopping", 60_000, ("10.0.0.7",)))
    for now in (6, 70):
        [dial] = of(Dial, session.on_timer(now, CHANCE))
        assert dial.suggested == (Route(ROUTE.node, "10.0.0.7"),)
        session.on_dial_failed(now, CHANCE, "x")
    session.on_timer(80, CHANCE)
    live(session, 80).on_message(90, CHANCE, m.Refused(reasons.UNAVAILABLE, "full"))
    assert of(Dial, session.on_timer(200, CHANCE))[0].suggested == ()


def test_refusal_tries_other_nodes_then_waits_and_keeps_the_files():
    session = made(saved=SavedState({"a/b": 3}, {}, 1))
    [dial] = of(Dial, session.start(0, CHANCE))
    now, dialled = 0.0, []
    for _ in range(3):
        dialled.append(best(dial))
        session.on_connected(now, dialled[-1], "token", None)
        actions = session.on_message(now, CHANCE, m.Refused("token_audience", "wrong audience", "", 0))
        assert of(Close, actions) and not of(Exit, actions)
        wait = of(Wait, actions)[-1].seconds
        now += wait
        [dial] = of(Dial, session.on_timer(now, CHANCE))
    assert set(dialled) == set(ROUTES)
    assert wait >= 10
    assert session.held == {"a/b": 3} and session.status(now)["error"] == "token_audience"


def test_refusal_with_a_retry_time_waits_that_long():
    session = made(nodes=NODES[:1])
    session.start(0, CHANCE)
    for _ in range(3):
        session.on_connected(0, ROUTE, "token", None)
        actions = session.on_message(0, CHANCE, m.Refused("unavailable", "starting", "", 4000))
        session.on_timer(9, CHANCE)
    assert of(Wait, actions)[-1].seconds >= 4.0


def test_silent_node_is_pinged_and_then_disconnected():
    session = live(made(), now=0.0, heartbeat_ms=1000)
    assert not sent(m.Ping, session.on_timer(1.0, CHANCE))
    asked = session.on_timer(1.15, CHANCE)
    assert sent(m.Ping, asked) and of(ResolveNodes, asked)[0].nodes == NODES, "names are at hand if it has to be left"
    assert not sent(m.Ping, session.on_timer(1.2, CHANCE)), "once"
    actions = session.on_timer(1.31, CHANCE)
    assert of(Close, actions) and of(Wait, actions)[-1].seconds <= FAILOVER_SPREAD_SECONDS
    assert of(Dial, session.on_timer(1.42, CHANCE))


def test_any_byte_is_a_sign_of_life():
    session = live(made(), now=0.0, heartbeat_ms=1000)
    session.on_timer(1.15, CHANCE)
    session.on_bytes_received(1.3)
    assert not of(Close, session.on_timer(1.5, CHANCE))


def test_pings_are_answered():
    session = live(made())
    assert sent(m.Pong, session.on_message(1, CHANCE, m.Ping(7))) == [m.Pong(7)]


def test_unanswered_greeting_times_out():
    session = made()
    session.start(0, CHANCE)
    [wait] = of(Wait, session.on_connected(0, ROUTE, "token", None))
    assert wait.seconds == s.GREETING_TIMEOUT_SECONDS
    assert of(Close, session.on_timer(s.GREETING_TIMEOUT_SECONDS, CHANCE))


def test_the_token_is_renewed_when_it_changed():
    session = live(made(), remaining=100.0, heartbeat_ms=60_000)
    assert not of(ReadToken, session.on_timer(49, CHANCE))
    assert of(ReadToken, session.on_timer(51, CHANCE))
    assert not sent(m.Token, session.on_token_read(51, "token", 49.0)), "the same"
    unreadable = session.on_token_read(52, "", None)
    assert not sent(m.Token, unreadable)
    session.on_bytes_received(52)
    assert of(ReadToken, session.on_timer(52 + MIN_READ_INTERVAL_SECONDS, CHANCE)), (
        "soon again: it may have been caught while it was replaced"
    )
    assert sent(m.Token, session.on_token_read(58, "fresh", 3600.0)) == [m.Token("fresh")]


def test_oversized_batch_is_refused_and_changes_nothing(monkeypatch):
    monkeypatch.setattr("raftsafe.sidecar.wire.names.MAX_PENDING", 10)
    session = live(made(saved=SavedState({"a/z": 1}, {}, 1)))
    session.on_message(1, CHANCE, secret("a/b"))
    actions = session.on_message(1, CHANCE, secret("a/c"))
    assert of(Close, actions) and session.status(1)["error"] == reasons.TOO_LARGE
    assert session.held == {"a/z": 1}


def test_init_ends_when_the_set_is_in_place():
    session = live(made(mode="init"))
    actions = deliver(session, secret(), sync())
    assert sent(m.Receipt, actions) and sent(m.Bye, actions) and of(Exit, actions)[0].code == 0


def test_init_waits_for_missing_secrets_and_reports_the_reason_at_its_deadline():
    session = live(made(mode="init", secrets=("a/b", "a/c"), deadline=30.0), heartbeat_ms=60_000)
    actions = deliver(session, secret(), m.Denied("a/c", reasons.NOT_GRANTED, "no grant"), sync())
    assert not of(Exit, actions) and "a/c (not_granted)" in of(Log, actions)[-1].text
    [end] = of(Exit, session.on_timer(30.0, CHANCE))
    assert end.code == 1 and "a/c (not_granted)" in end.message


def test_init_accepts_a_late_grant():
    session = live(made(mode="init", secrets=("a/b",)))
    assert not of(Exit, deliver(session, sync()))
    assert of(Exit, deliver(session, secret(index=11), sync(11, full=False)))[0].code == 0


def test_init_exits_when_all_nodes_refuse_permanently():
    session = made(mode="init")
    session.start(0, CHANCE)
    ends = []
    for _ in range(3):
        session.on_connected(0, ROUTE, "token", None)
        ends += of(Exit, session.on_message(0, CHANCE, m.Refused("token_expired", "expired", "", 0)))
        session.on_timer(5, CHANCE)
    assert [end.code for end in ends] == [1]


def test_init_without_a_store_exits_with_3():
    session = made(mode="init", deadline=10.0)
    session.start(0, CHANCE)
    session.on_dial_failed(0, CHANCE, "safe-1: Connection refused")
    [end] = of(Exit, session.on_timer(10, CHANCE))
    assert end.code == 3 and "Connection refused" in end.message


def test_run_never_ends_by_itself():
    session = made(deadline=10.0)
    session.start(0, CHANCE)
    session.on_dial_failed(0, CHANCE, "x")
    assert not of(Exit, session.on_timer(1e9, CHANCE))


def test_stop_sends_bye_and_keeps_the_files():
    session = live(made())
    deliver(session, secret(), sync())
    actions = session.stop()
    assert sent(m.Bye, actions) and of(Close, actions) and of(Exit, actions)[0].code == 0
    assert session.held == {"a/b": 1}


def test_an_init_run_that_is_stopped_fails():
    """After exit code 0, the kubelet would start the application."""
    assert of(Exit, live(made(mode="init")).stop())[0].code == 1


def test_completeness_waits_for_every_wanted_secret():
    session = live(made(secrets=("a/b", "a/c")))
    assert of(FilesUpdate, deliver(session, secret("a/b"), sync()))[0].complete is False
    assert of(FilesUpdate, deliver(session, secret("a/c", index=10), sync(full=False)))[0].complete is True
    deliver(session, m.Gone("a/c", reasons.DELETED), sync())
    assert session.status(1)["complete"] is True, "the first whole set was in place once"
    assert session.status(1)["missing"] == {"a/c": "deleted"}


def test_stale_node_and_its_recovery_are_reported():
    session = live(made(), stale=True)
    assert session.status(0)["stale"] is True
    session.on_message(1, CHANCE, m.Stale(False))
    assert session.status(1)["stale"] is False
    session.on_stream_lost(2, CHANCE, "x")
    assert session.status(2)["stale"] is True, "away from every node"


def test_staleness_is_reported_and_never_acted_on():
    session = live(made(max_staleness=60.0))
    deliver(session, secret(), sync())
    session.on_stream_lost(2, CHANCE, "x")
    session.on_dial_failed(2, CHANCE, "refused")
    actions = session.on_timer(63, CHANCE)
    assert any("60 s" in log.text for log in of(Log, actions)) and session.status(63)["too_stale"] is True
    assert session.held == {"a/b": 1} and not of(Exit, actions)


def test_no_status_or_action_shows_a_value():
    session = live(made())
    seen = repr(deliver(session, secret(), sync())) + repr(session.status(1))
    assert "canary" not in seen and "token'" not in repr(session.on_connected(1, ROUTE, "token", None))


def test_every_action_list_ends_with_a_wait():
    session = made()
    for actions in (session.start(0, CHANCE), session.on_dial_failed(0, CHANCE, "x"), session.on_timer(1, CHANCE)):
        assert isinstance(actions[-1], Wait)


def test_staleness_counts_from_the_last_contact_with_the_majority():
    session = live(made())
    [receipt] = sent(m.Receipt, deliver(session, secret(), sync(), now=5.0))
    assert receipt.report.staleness_ms == 0
    session.on_message(10, CHANCE, m.Stale(True))
    [receipt] = sent(m.Receipt, deliver(session, secret(version=2, index=11), sync(11, False, True), now=12.0))
    assert receipt.report.staleness_ms == 2000
    [receipt] = sent(m.Receipt, deliver(session, secret(version=3, index=12), sync(12, False, False), now=13.0))
    assert receipt.report.staleness_ms == 0


def test_stalled_sidecar_pings_before_it_disconnects():
    """A suspended or starved process comes back to timers that are long over, with the node's words still unread."""
    session = live(made())
    actions = session.on_timer(10.0, CHANCE)  # five heartbeats late
    assert sent(m.Ping, actions) and not of(Close, actions)
    session.on_bytes_received(10.01)
    assert not of(Close, session.on_timer(11.0, CHANCE))
    assert sent(m.Ping, session.on_timer(20.0, CHANCE))
    wait = of(Wait, session.on_timer(20.1, CHANCE))[0].seconds
    assert wait == pytest.approx(MIN_ANSWER_INTERVALS * 2.0 - 0.1)
    assert of(Close, session.on_timer(20.1 + wait, CHANCE)), "nothing came: it is the node"


def test_another_store_is_accepted_at_any_index_and_gets_no_former_versions():
    session = made(saved=SavedState({"a/b": 3, "a/c": 1}, {}, 50, True, "one"))
    session.start(0, CHANCE)
    [hello] = sent(m.Hello, session.on_connected(0, ROUTE, "token", None))
    assert hello.store == "one"
    session.on_message(0, CHANCE, m.Welcome(3, "safe-1", 4, 2000, False, "c", "two"))
    assert not sent(m.Receipt, session.on_report(0, 1, m.Report("", "", 1))), "of versions that mean nothing there"
    actions = deliver(session, secret(version=1, index=4), sync(4))
    [receipt] = sent(m.Receipt, actions)
    assert receipt.placed == {"a/b": 1} and receipt.index == 4
    assert any("recreated" in log.text for log in of(Log, actions))
    assert any("a/c" in log.text for log in of(Log, actions))
    status = session.status(1)
    assert (status["store"], status["former"], status["secrets"]) == ("two", ["a/c"], {"a/b": 1, "a/c": 1})
    assert of(Close, session.on_message(2, CHANCE, sync(3))), "from here on its own index may not go back"


def test_the_agent_names_this_release():
    assert f"safe-sidecar/{importlib.metadata.version('raftsafe')}" == s.AGENT
