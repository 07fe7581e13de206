"""Telling a restored snapshot from another applier. Each letter is a login, and `o` is the original."""

import pytest

from raftsafe.applier.errors import NotAppliedError
from raftsafe.applier.plan import CONTEST_SECONDS, History, Survey


def admit(history, wanted, active, **serials):
    history.admit(set(wanted), Survey(frozenset(active), frozenset(), True, serials), "o")
    history.record_applied(set(wanted))
    return history


def test_unknown_login_is_a_conflict_unless_the_process_is_new_or_all_values_were_replaced():
    history = admit(History(), "b", "ab")
    admit(history, "b", "ao")
    for wanted in ("b", "bc"):
        with pytest.raises(NotAppliedError, match="conflict"):
            admit(history, wanted, "bx")
    admit(history, "d", "bx")


def test_unknown_login_that_is_older_comes_from_a_snapshot():
    history = admit(History(), "b", "b", b=20)
    admit(history, "b", "a", a=10)
    with pytest.raises(NotAppliedError, match="conflict"):
        admit(history, "b", "c", c=30)


def test_login_that_returns_twice_is_left_until_it_goes():
    history = admit(History(), "b", "ab")
    assert not history.contested({"a"}, 0)
    history.record_repair("a", 0)
    assert history.contested({"a"}, 60) == history.contested({"a"}, 2 * CONTEST_SECONDS) == {"a"}
    assert not history.contested(set(), 2 * CONTEST_SECONDS)
    assert not history.contested({"a"}, 2 * CONTEST_SECONDS)


@pytest.mark.parametrize("versions", [["ab", "b"], ["c"]], ids=["rollback", "--now"])
def test_change_of_the_secret_retires_a_login_that_was_just_repaired(versions):
    history = admit(History(), "b", "ab")
    history.record_repair("a", 0)
    for wanted in versions:
        admit(history, wanted, "ab")
    assert not history.contested({"a"}, 60)
