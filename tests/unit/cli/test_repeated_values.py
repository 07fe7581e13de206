"""What `safe` does and says when a value is written again."""

import pytest

NAME = "payments/db"


@pytest.mark.parametrize("repeats", [1, 12])
def test_rollback_to_a_repeated_value_fails_and_prints_the_command_for_the_last_different_one(safe, server, repeats):
    for value in (b"oldest", b"older", b"current", *[b"current"] * repeats):
        assert safe("put", NAME, stdin=value).code == 0
    for _ in range(2):
        done = safe("rollback", NAME)
        assert done.code == 1 and "would not go back" in done.error
        assert server.node.value(NAME) == {"value": b"current"}
    followed = safe(*done.error.rpartition(": safe ")[2].split())
    assert (followed.code, followed.error) == (0, "")
    assert server.node.value(NAME) == {"value": b"older"}


def test_rollback_says_so_if_no_version_differs(safe):
    for _ in range(2):
        assert safe("put", NAME, stdin=b"same").code == 0
    done = safe("rollback", NAME)
    assert done.code == 1 and "safe history" in done.error


@pytest.mark.parametrize("command", ["put", "patch"])
def test_canary_of_the_same_value_is_left_out(safe, command):
    assert safe("put", NAME, stdin=b"same").code == 0
    done = safe(command, NAME, "--canary", stdin=b"same")
    assert done.code == 0 and "version 2" in done.text and "nothing to try" in done.error
