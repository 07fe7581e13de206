"""A sidecar moves from a node without a quorum to one that has it, and loses nothing."""

import pytest

from raftsafe.sidecar.actions import Close, CloseCandidate, DialCandidate, GreetCandidate, Send, SwitchToCandidate
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.link import health
from raftsafe.sidecar.link.schedule import dial_order
from raftsafe.sidecar.wire import messages as m

from .session_steps import CHANCE, ROUTE, ROUTES, deliver, live, made, of, secret, sync


def looking():
    """A session whose node has lost the majority, with another node reached."""
    session = live(made())
    deliver(session, secret(), sync())
    session.on_message(10, CHANCE, m.Stale(True))
    [look] = of(DialCandidate, session.on_timer(11, CHANCE))
    assert dial_order(ROUTES, look.dial.avoided, 0.9, look.dial.never) == [ROUTES[2], ROUTES[0]], "not our own node"
    [greet] = of(GreetCandidate, session.on_candidate_connected(11.1, ROUTES[2], "newer", None))
    assert greet.hello.have == {"a/b": 1} and greet.hello.token == "newer"
    return session


def welcome(index=10, stale=False, store=""):
    return m.Welcome(3, "safe-2", index, 2000, stale, store=store)


def test_sidecar_switches_to_a_node_with_the_majority():
    session = looking()
    actions = session.on_candidate_answer(11.2, CHANCE, welcome(index=12))
    assert of(SwitchToCandidate, actions) and not of(Close, actions)
    status = session.status(11.2)
    assert status["node"] == "safe-2" and status["connected"] and not status["stale"]
    [update] = of(FilesUpdate, deliver(session, secret(version=2, index=12), sync(12), now=12))
    assert update.changes["a/b"].version == 2


@pytest.mark.parametrize(
    "answer", [welcome(stale=True), welcome(index=9), welcome(store="other"), m.Refused("unavailable", "no"), None]
)
def test_sidecar_stays_if_no_candidate_is_better(answer):
    session = looking()
    session.on_bytes_received(11.2)
    actions = session.on_candidate_answer(11.2, CHANCE, answer)
    assert of(CloseCandidate, actions) and not of(SwitchToCandidate, actions) and not of(Close, actions)
    assert session.status(11.2)["node"] == "safe-1" and session.status(11.2)["connected"]
    assert of(DialCandidate, session.on_timer(12.5, CHANCE)), "and looks again"


@pytest.mark.parametrize(("index", "switches"), [(10, []), (11, [2])])
def test_without_a_majority_the_sidecar_moves_to_the_survivor_that_knows_more(index, switches):
    """A member whose disk hangs lacks the last write. The first tries may fall into an election, which helps by itself."""
    session, found = looking(), []
    for attempt in range(3):
        now = 11.2 + 3 * attempt
        session.on_bytes_received(now)
        if attempt:
            assert of(DialCandidate, session.on_timer(now, CHANCE))
            session.on_candidate_connected(now, ROUTES[2], "newer", None)
        if of(SwitchToCandidate, session.on_candidate_answer(now, CHANCE, welcome(index, stale=True))):
            found.append(attempt)
    assert found == switches
    assert session.status(now)["stale"]


def test_change_from_the_current_node_cancels_the_switch():
    """The other node would take the removed secret for one that the pod still has."""
    session = looking()
    deliver(session, m.Gone("a/b", "expired"), sync(full=False), now=11.15)
    actions = session.on_candidate_answer(11.2, CHANCE, welcome())
    assert of(CloseCandidate, actions) and not of(SwitchToCandidate, actions)


def test_full_sync_on_the_old_stream_is_not_affected_by_the_hello_to_a_candidate():
    session = live(made())
    for message in (secret(), sync()):
        session.on_message(1, CHANCE, message)  # not in the files yet
    session.on_message(10, CHANCE, m.Stale(True))
    session.on_timer(11, CHANCE)
    assert of(GreetCandidate, session.on_candidate_connected(11.1, ROUTES[2], "token", None))[0].hello.have == {}
    assert "removed" not in str(session.on_message(11.2, CHANCE, sync()))
    assert session.on_timer(11.3, CHANCE) and session.status(11.3)["missing"] == {}


def test_sidecar_returns_to_its_original_node_after_minutes():
    session = looking()
    session.on_candidate_answer(11.2, CHANCE, welcome())
    assert not of(DialCandidate, session.on_timer(11.2 + health.RETURN_DELAY_SECONDS, CHANCE))
    session.on_bytes_received(1000)
    [look] = of(DialCandidate, session.on_timer(1000, CHANCE))
    assert look.dial.nodes == () and look.dial.suggested == (ROUTE,)
    session.on_candidate_connected(1000, ROUTE, "token", None)
    assert of(SwitchToCandidate, session.on_candidate_answer(1000, CHANCE, m.Welcome(3, "safe-1", 10, 2000, False)))
    session.on_bytes_received(9000)
    assert not of(DialCandidate, session.on_timer(9000, CHANCE))


def test_lost_stream_ends_the_search():
    session = looking()
    session.on_stream_lost(11.15, CHANCE, "reset")
    actions = session.on_candidate_answer(11.2, CHANCE, welcome())
    assert of(CloseCandidate, actions) and not of(SwitchToCandidate, actions) and not of(Send, actions)


def test_sidecar_that_first_reaches_a_stale_node_searches_too():
    session = live(made(), stale=True)
    session.on_stream_lost(2, CHANCE, "x")
    session.on_timer(3, CHANCE)
    session.on_connected(3, ROUTE, "token", None)
    session.on_message(3, CHANCE, m.Welcome(3, "safe-1", 10, 2000, True))
    assert of(DialCandidate, session.on_timer(4.1, CHANCE))


@pytest.mark.parametrize("has_majority", [True, pytest.param(False, marks=pytest.mark.slow)])
async def test_change_arrives_through_another_node(make_rig, wait_until, has_majority):
    """The whole process: the node that it is with lives on and knows nothing new."""
    rig = make_rig()
    nodes = [await rig.node(f"safe-{number}") for number in range(3)]
    for node in nodes:
        node.put("shop/db", 1, {"value": b"one"})
    await rig.start("run")
    await wait_until(lambda: (rig.mount / "db").exists())
    [first] = [node for node in nodes if node.live()]
    first.loses_touch()
    others = [node for node in nodes if node is not first]
    for node in others:
        node.stale = not has_majority
        node.put("shop/db", 2, {"value": b"two"})
    await wait_until(lambda: (rig.mount / "db").read_bytes() == b"two")
    await wait_until(lambda: not first.live())
    assert sum(len(node.live()) for node in others) == 1
    assert not [line for node in nodes for line in node.violations]
