"""A validity window includes its start, and excludes its end."""

import pytest

from raftsafe.model.attributes import KEPT, NONE, Attributes


@pytest.mark.parametrize(
    ("attributes", "early", "valid", "expired"),
    [
        (KEPT, [], [0, 1, 2, 3], []),
        (NONE, [], [0, 1, 2, 3], []),
        (Attributes(not_before_ms=1, expires_ms=3), [0], [1, 2], [3]),
        (Attributes(not_before_ms=2), [0, 1], [2, 3], []),
        (Attributes(expires_ms=0), [], [], [0, 1, 2, 3]),
    ],
)
def test_each_moment_is_early_valid_or_expired(attributes, early, valid, expired):
    rules = (attributes.starts_after, attributes.is_within_window, attributes.has_expired)
    assert [list(filter(rule, range(4))) for rule in rules] == [early, valid, expired]
