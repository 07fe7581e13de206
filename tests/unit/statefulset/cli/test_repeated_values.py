"""What `safe` does and says when a value is written again."""

from __future__ import annotations

import pytest

NAME = "payments/db"


def test_rollback_restores_the_last_different_value(safe, server):
    for value in (b"right", b"wrong", b"wrong"):
        assert safe("put", NAME, stdin=value).code == 0
    done = safe("rollback", NAME)
    assert (done.code, done.error) == (0, "") and "with the fields of version 1" in done.text
    assert server.node.value(NAME) == {"value": b"right"}


def test_rollback_says_so_if_no_version_differs(safe):
    for _ in range(2):
        assert safe("put", NAME, stdin=b"same").code == 0
    done = safe("rollback", NAME)
    assert done.code == 0 and "the value is unchanged" in done.error


@pytest.mark.parametrize("command", ["put", "patch"])
def test_canary_of_the_same_value_is_left_out(safe, command):
    assert safe("put", NAME, stdin=b"same").code == 0
    done = safe(command, NAME, "--canary", stdin=b"same")
    assert done.code == 0 and "version 2" in done.text and "nothing to try" in done.error
