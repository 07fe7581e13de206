"""Waiting connections are served in turns by address, and the number of silent ones is bounded."""

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from raftsafe.node.base.listener import waiting_room as module
from raftsafe.node.base.listener.waiting_room import FIRST_BYTE_TIMEOUT_SECONDS, WaitingRoom


def drained(room, shaking=()):
    found = []
    while (one := room.pop_next(dict(shaking))) is not None:
        found.append(one)
    return found


def test_addresses_take_turns_and_each_is_served_in_its_order():
    room = WaitingRoom()
    for peer, address in ((1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c"), (6, "b")):
        assert room.add_ready(peer, address)
    assert [peer for peer, _ in drained(room)] == [1, 4, 5, 2, 6, 3] and room.count == 0


def test_silent_connection_gets_no_handshake():
    room = WaitingRoom()
    assert room.add_silent(1, "a", 0.0) is None and room.add_silent(2, "a", 0.0) is None
    assert room.pop_next({}) is None
    assert room.add_ready(2, "a") and drained(room) == [(2, "a")] and room.count == 1


def test_one_address_with_many_unfinished_handshakes_waits_and_the_others_do_not():
    room = WaitingRoom()
    for peer, address in ((1, "a"), (2, "b"), (3, "b")):
        room.add_ready(peer, address)
    assert drained(room, {"a": module.MAX_HANDSHAKES_PER_ADDRESS}.items()) == [(2, "b"), (3, "b")]
    assert drained(room, {"a": module.MAX_HANDSHAKES_PER_ADDRESS - 1}.items()) == [(1, "a")]


def test_address_over_its_silent_limit_loses_its_own_oldest(monkeypatch):
    monkeypatch.setattr(module, "MAX_SILENT_PER_ADDRESS", 2)
    room = WaitingRoom()
    assert [room.add_silent(peer, "a", 0.0) for peer in (1, 2, 3, 4)] == [None, None, 1, 2]
    assert room.add_silent(5, "b", 0.0) is None and room.count == 3


def test_total_silent_limit_evicts_from_the_largest_address(monkeypatch):
    monkeypatch.setattr(module, "MAX_SILENT", 4)
    room = WaitingRoom()
    for peer, address in ((1, "b"), (2, "a"), (3, "a"), (4, "a")):
        assert room.add_silent(peer, address, 0.0) is None
    assert room.add_silent(5, "c", 0.0) == 2 and room.add_silent(6, "b", 0.0) is not None and room.count == 4


def test_ready_connections_per_address_are_limited(monkeypatch):
    monkeypatch.setattr(module, "MAX_READY_PER_ADDRESS", 2)
    room = WaitingRoom()
    room.add_silent(3, "a", 0.0)
    assert [room.add_ready(peer, "a") for peer in (1, 2, 3)] == [True, True, False]
    assert room.count == 2 and room.add_ready(4, "b")


def test_silent_connections_become_overdue():
    room = WaitingRoom()
    room.add_silent(1, "a", 0.0)
    room.add_silent(2, "a", 1.0)
    room.add_ready(3, "a")
    assert room.pop_overdue(FIRST_BYTE_TIMEOUT_SECONDS - 0.01) == [] and room.pop_overdue(
        FIRST_BYTE_TIMEOUT_SECONDS
    ) == [1]
    assert room.clear() == ([2], [3]) and room.count == 0 and room.pop_overdue(1e9) == []


class Door(RuleBasedStateMachine):
    """Whatever comes and goes: everybody is in exactly one place, and told so when it is not."""

    def __init__(self):
        super().__init__()
        self.room = WaitingRoom()
        self.silent, self.spoken = {}, {}
        self.now, self.last = 0.0, 0

    @rule(address=st.sampled_from("abc"), speaks=st.booleans())
    def arrive(self, address, speaks):
        self.last += 1
        if speaks:
            assert self.room.add_ready(self.last, address)
            self.spoken[self.last] = address
        else:
            assert self.room.add_silent(self.last, address, self.now) is None
            self.silent[self.last] = (address, self.now)

    @rule(data=st.data())
    def speak(self, data):
        if self.silent:
            peer = data.draw(st.sampled_from(sorted(self.silent)))
            address, _ = self.silent.pop(peer)
            assert self.room.add_ready(peer, address)
            self.spoken[peer] = address

    @rule()
    def take(self):
        found = self.room.pop_next({})
        assert (found is None) == (not self.spoken)
        if found is not None:
            assert self.spoken.pop(found[0]) == found[1]

    @rule(seconds=st.floats(0, 4))
    def wait(self, seconds):
        self.now += seconds
        late = {peer for peer, (_, since) in self.silent.items() if self.now - since >= FIRST_BYTE_TIMEOUT_SECONDS}
        assert set(self.room.pop_overdue(self.now)) == late
        self.silent = {peer: one for peer, one in self.silent.items() if peer not in late}

    @invariant()
    def counted(self):
        assert self.room.count == len(self.silent) + len(self.spoken)


TestDoor = pytest.mark.extended(Door.TestCase)
