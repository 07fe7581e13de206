"""The level rises once every member has supported the next one for long enough. A member that blocks it is named."""

from raftsafe.node.raft.member_levels import MemberLevels

MEMBERS = ("safe-0.a", "safe-1.b", "safe-2.c")
HOURS = 6 * 3600.0


def heard(*reads: int | None, at: float = 0.0) -> MemberLevels:
    known = MemberLevels("safe-0.a", 2, HOURS, at)
    for member, level in zip(MEMBERS[1:], reads, strict=True):
        known.greeted(member, {} if level is None else {"reads": level}, at)
    return known


def test_level_rises_only_after_the_waiting_period():
    known = heard(2, 2)
    assert known.next(MEMBERS, MEMBERS, 1, HOURS - 1) is None
    assert known.waits_for(MEMBERS, MEMBERS, 1, HOURS / 2) == [
        "all members support level 2; it rises in 3 h 1 min if they still do"
    ]
    assert known.next(MEMBERS, MEMBERS, 1, HOURS) == 2 and known.waits_for(MEMBERS, MEMBERS, 1, HOURS) == []
    assert known.next(MEMBERS, MEMBERS, 2, 9 * HOURS) is None


def test_member_that_reports_no_level_blocks_the_rise():
    known = heard(None, 2)
    assert known.next(MEMBERS, MEMBERS, 1, 9 * HOURS) is None
    assert known.waits_for(MEMBERS, MEMBERS, 1, 9 * HOURS) == ["safe-1 runs a version that supports up to level 1"]


def test_disconnected_member_blocks_the_rise():
    known = heard(2, 2)
    assert known.next(MEMBERS, MEMBERS[:2], 1, 9 * HOURS) is None
    assert known.waits_for(MEMBERS, MEMBERS[:2], 1, 9 * HOURS) == ["safe-2 is not connected"]
    known.greeted(MEMBERS[2], {}, 9 * HOURS)
    known.greeted(MEMBERS[2], {"reads": 2}, 10 * HOURS)
    assert known.next(MEMBERS, MEMBERS, 1, 11 * HOURS - 1) is None and known.next(MEMBERS, MEMBERS, 1, 11 * HOURS) == 2


def test_new_store_starts_at_the_level_that_all_members_support():
    assert heard(2, 2).shared(MEMBERS, MEMBERS) == 2
    assert heard(None, 2).shared(MEMBERS, MEMBERS) == 1
    assert heard(2, 2).shared(MEMBERS, MEMBERS[:2]) == 1, "who is away may be of an older version"


def test_restart_with_the_same_version_does_not_restart_the_wait():
    known = heard(2, 2)
    known.greeted(MEMBERS[1], {"reads": 2}, HOURS - 1)
    assert known.next(MEMBERS, MEMBERS, 1, HOURS) == 2


def test_new_disk_starts_its_own_waiting_period():
    known, members = heard(2, 2), (*MEMBERS[:2], "safe-2.d")
    assert known.next(members, members, 1, 9 * HOURS) is None
    known.greeted("safe-2.d", {"reads": 2}, 9 * HOURS)
    assert known.next(members, members, 1, 10 * HOURS - 1) is None and known.next(members, members, 1, 10 * HOURS) == 2


def test_query_before_the_first_start_keeps_the_reported_levels():
    """Nobody is a member then, and who is connected does not greet again."""
    known = heard(2, 2)
    assert known.waits_for((), MEMBERS, 1, 0.0) != []
    assert known.next(MEMBERS, MEMBERS, 1, HOURS) == 2
