"""The level rises once every member has supported the next one for long enough. A member that blocks it is named."""

import pytest

from raftsafe.node.raft.member_levels import MemberLevels

MEMBERS = ("safe-0.a", "safe-1.b", "safe-2.c")
HOURS = 6 * 3600.0


def heard(*reads: int | None, at: float = 0.0) -> MemberLevels:
    known = MemberLevels("safe-0.a", 16, HOURS, at)
    for member, level in zip(MEMBERS[1:], reads, strict=True):
        known.greeted(member, {} if level is None else {"reads": level}, at)
    return known


def test_level_rises_only_after_the_waiting_period():
    known = heard(16, 16)
    assert known.next(MEMBERS, MEMBERS, 15, HOURS - 1) is None
    assert known.waits_for(MEMBERS, MEMBERS, 15, HOURS / 2) == [
        "all members support level 16; it rises in 3 h 1 min if they still do"
    ]
    assert known.next(MEMBERS, MEMBERS, 15, HOURS) == 16 and known.waits_for(MEMBERS, MEMBERS, 15, HOURS) == []
    assert known.next(MEMBERS, MEMBERS, 16, 9 * HOURS) is None


def test_member_that_reports_no_level_blocks_the_rise():
    known = heard(None, 16)
    assert known.next(MEMBERS, MEMBERS, 15, 9 * HOURS) is None
    assert known.waits_for(MEMBERS, MEMBERS, 15, 9 * HOURS) == ["safe-1 runs a version that supports up to level 1"]


def test_disconnected_member_blocks_the_rise():
    known = heard(16, 16)
    assert known.next(MEMBERS, MEMBERS[:2], 15, 9 * HOURS) is None
    assert known.waits_for(MEMBERS, MEMBERS[:2], 15, 9 * HOURS) == ["safe-2 is not connected"]
    known.greeted(MEMBERS[2], {}, 9 * HOURS)
    known.greeted(MEMBERS[2], {"reads": 16}, 10 * HOURS)
    assert (
        known.next(MEMBERS, MEMBERS, 15, 11 * HOURS - 1) is None and known.next(MEMBERS, MEMBERS, 15, 11 * HOURS) == 16
    )


def test_new_store_starts_at_the_level_that_all_members_support():
    assert heard(16, 16).shared(MEMBERS, MEMBERS) == 16
    assert heard(None, 16).shared(MEMBERS, MEMBERS) == 1
    assert heard(16, 16).shared(MEMBERS, MEMBERS[:2]) == 1, "who is away may be of an older version"


def test_restart_with_the_same_version_does_not_restart_the_wait():
    known = heard(16, 16)
    known.greeted(MEMBERS[1], {"reads": 16}, HOURS - 1)
    assert known.next(MEMBERS, MEMBERS, 15, HOURS) == 16


def test_new_disk_starts_its_own_waiting_period():
    known, members = heard(16, 16), (*MEMBERS[:2], "safe-2.d")
    assert known.next(members, members, 15, 9 * HOURS) is None
    known.greeted("safe-2.d", {"reads": 16}, 9 * HOURS)
    assert (
        known.next(members, members, 15, 10 * HOURS - 1) is None and known.next(members, members, 15, 10 * HOURS) == 16
    )


def test_query_before_the_first_start_keeps_the_reported_levels():
    """Nobody is a member then, and who is connected does not greet again."""
    known = heard(16, 16)
    assert known.waits_for((), MEMBERS, 15, 0.0) != []
    assert known.next(MEMBERS, MEMBERS, 15, HOURS) == 16


@pytest.mark.parametrize("level", [1, 14])
def test_store_that_refuses_writes_rises_at_once_but_no_further_than_needed(level):
    known = heard(15, 16)
    assert known.next(MEMBERS, MEMBERS, level, 0.0) == 15 and known.waits_for(MEMBERS, MEMBERS, level, 0.0) == []
    assert heard(16, 16).next(MEMBERS, MEMBERS, level, 9 * HOURS) == 15
    assert known.next(MEMBERS, MEMBERS[:2], level, 9 * HOURS) is None


def test_store_takes_no_step_that_would_leave_it_without_writes():
    """It would end the rollback of the older member, and gain nothing."""
    known = heard(14, 16)
    assert known.next(MEMBERS, MEMBERS, 12, 9 * HOURS) is None
    assert known.waits_for(MEMBERS, MEMBERS, 12, 9 * HOURS) == ["safe-1 runs a version that supports up to level 14"]
