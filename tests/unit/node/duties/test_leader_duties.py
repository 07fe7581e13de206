"""The level that a new store begins with, when its first leader has not reached every member yet."""

from types import SimpleNamespace

from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.duties.leader_duties import LeaderDuties
from raftsafe.node.raft.member_levels import MemberLevels
from raftsafe.node.store import commands
from raftsafe.node.store.levels import NEWEST

NAMES = ("safe-0", "safe-1", "safe-2")


class FirstLeader:
    """safe-2, with an empty store."""

    def __init__(self):
        self.time, self.connected = 1000.0, []
        self._levels = MemberLevels("safe-2", NEWEST, 3600, self.time)
        clock = SimpleNamespace(now=lambda: self.time, wall_ms=lambda: 1, token=bytes)
        self.store = store = SimpleNamespace(keys={}, level=1, quotas={})
        self.due = LeaderDuties(
            self, store, None, Keyring(RootKey(bytes(32)), "test").new_key, clock, "safe-2", {}
        )._next_command

    def reaches(self, name, reads=NEWEST):
        self.connected.append(name)
        self._levels.greeted(name, {"reads": reads}, self.time)

    def next_level(self, *, unwritten):
        level = self._levels.shared(NAMES, [*self.connected, "safe-2"])
        return level if level > self.store.level else None

    def lowest_level(self):
        present = [*self.connected, "safe-2"]
        return self._levels.shared(present, present)

    def status(self):
        return SimpleNamespace(name="safe-2", voters=NAMES, learners=(), connected=tuple(self.connected))


def test_new_store_waits_for_a_member_whose_name_resolves_late():
    leader = FirstLeader()
    leader.reaches("safe-0")
    assert leader.due() is None
    leader.time += 35  # cluster DNS keeps "no such name" for 30 s
    assert leader.due() is None
    leader.reaches("safe-1")
    assert leader.due().level == NEWEST


def test_new_store_accepts_writes_despite_an_absent_member():
    leader = FirstLeader()
    leader.reaches("safe-0")
    leader.due()
    leader.time += 61
    assert leader.due().level == LOWEST_WRITABLE
    leader.store.level = LOWEST_WRITABLE
    assert isinstance(leader.due(), commands.AddKey)


def test_new_store_does_not_rise_beyond_a_connected_member():
    leader = FirstLeader()
    leader.reaches("safe-0", reads=LOWEST_WRITABLE - 1)
    leader.due()
    leader.time += 61
    assert isinstance(leader.due(), commands.AddKey)


def test_the_installed_default_follows_the_settings():
    store = SimpleNamespace(keys={1: b"key"}, level=NEWEST, quotas={("", "secrets"): 5, ("*", "bytes"): 1})
    raft, clock = SimpleNamespace(next_level=lambda unwritten: None), SimpleNamespace(wall_ms=lambda: 1, token=bytes)

    def due(**quota):
        return LeaderDuties(raft, store, None, None, clock, "safe-2", quota)._next_command()

    assert due(secrets=5) is None
    assert due(bytes=9).limits == (("", "secrets", None), ("", "bytes", 9))
    store.level = LOWEST_WRITABLE - 1
    assert due(bytes=9) is None
