"""A wait that runs out of time must fail, because most suites assert by waiting."""

import pytest

from ...waiting import eventually, poll, until


def test_first_true_result_is_returned():
    assert poll(iter([0, None, 7, 8]).__next__, pause=0) == 7
    assert until(iter([0, None, 7, 8]).__next__, pause=0) == 7


def test_poll_returns_the_false_result_after_the_time_limit():
    assert poll(list, seconds=0) == []


def test_poll_returns_the_first_accepted_result_even_if_it_is_false():
    assert poll(iter([2, 1, 0, 7]).__next__, accept=lambda left: left == 0, pause=0) == 0
    assert poll(lambda: 2, accept=lambda left: left == 0, seconds=0) == 2


def test_until_raises_the_chosen_error_after_the_time_limit():
    with pytest.raises(LookupError, match=r"not within 0 s: a leader; last seen: \[\]"):
        until(list, lambda: "a leader", seconds=0, error=LookupError)


def test_until_ignores_only_the_chosen_exceptions():
    with pytest.raises(AssertionError, match="last seen: pop from empty list"):
        until([].pop, seconds=0, ignore=IndexError)
    with pytest.raises(IndexError):
        until([].pop, seconds=0, ignore=KeyError)


async def test_eventually_awaits_a_coroutine_instead_of_taking_it_as_true():
    async def never():
        return False

    assert await eventually(iter([0, 7]).__next__, pause=0) == 7
    with pytest.raises(AssertionError, match="last seen: False"):
        await eventually(never, seconds=0.05)


async def test_eventually_raises_the_chosen_error_after_the_time_limit():
    with pytest.raises(LookupError, match="not within 0 s: a leader"):
        await eventually(list, "a leader", seconds=0, error=LookupError)
