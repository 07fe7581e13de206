"""Which rotation settings get a warning."""

import pytest

from raftsafe.model.attributes import Attributes
from raftsafe.model.rotation_warnings import EARLIEST, conflicts
from raftsafe.node.store.rotation import Rotation

DAY = 86_400_000
NOW = 1000 * DAY


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"expires_ms": NOW + 90 * DAY}, "does not extend the expiry"),
        ({"expires_ms": NOW + 5 * DAY}, "expires before its next rotation"),
        ({"expires_ms": NOW}, "has expired"),
        ({"not_before_ms": NOW + 29 * DAY}, "rotated before it becomes valid"),
        ({"overlap": "720h"}, "not shorter than the rotation period"),
    ],
)
def test_setting_conflicts_only_with_a_schedule(settings, problem):
    (conflict,) = conflicts(Attributes(rotate_every="30d", **settings), NOW, NOW)
    assert problem in conflict.problem
    assert conflicts(Attributes(**settings), NOW, NOW) == []


def test_compatible_settings_get_no_warning():
    assert conflicts(Attributes(rotate_every="30d", overlap="1h", not_before_ms=NOW + DAY), NOW, NOW) == []


def test_not_before_in_the_past_gets_no_warning_while_a_rotation_is_late():
    assert conflicts(Attributes(rotate_every="30d", not_before_ms=NOW - DAY), NOW - 60 * DAY, NOW) == []


def test_earliest_rotation_agrees_with_the_schedule():
    starts = [Rotation(0).next_ms(f"a/{number}", Attributes(rotate_every="1d")) / DAY for number in range(500)]
    assert EARLIEST <= min(starts) < EARLIEST + 0.01
