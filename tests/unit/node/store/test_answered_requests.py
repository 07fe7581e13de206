"""Results are remembered by request ID, and expire by log index."""

import pytest

from raftsafe.node.store.state import AnsweredRequests

SIZE = 1 << 20


def rid(number: int) -> bytes:
    return number.to_bytes(16, "big")


def test_results_within_the_window_are_kept() -> None:
    answered = AnsweredRequests()
    for index in range(1, 31):
        answered.prune(index, 10, SIZE)
        answered.put(index, rid(index), b"r%d" % index)
    assert len(answered) == 10
    assert answered.get(rid(20)) is None and answered.get(rid(21)) == b"r21" and answered.get(rid(30)) == b"r30"


def test_large_results_are_forgotten_earlier() -> None:
    """20 000 answers to batches of 256 secrets would be 170 MB, on every node and in every snapshot."""
    answered = AnsweredRequests()
    for index in range(1, 31):
        answered.prune(index, 20, 1000)
        answered.put(index, rid(index), bytes(300))
    assert [index for index, _, _ in answered.rows()] == [27, 28, 29, 30]
    answered.prune(31, 20, 1000)
    assert [index for index, _, _ in answered.rows()] == [28, 29, 30]


def test_log_entries_without_a_command_advance_the_window() -> None:
    answered = AnsweredRequests()
    answered.put(1, rid(1), b"r")
    answered.prune(10, 10, SIZE)
    assert answered.get(rid(1)) == b"r"
    answered.prune(11, 10, SIZE)
    assert len(answered) == 0


def test_rows_are_a_copy_from_the_time_of_the_call() -> None:
    answered = AnsweredRequests()
    answered.put(4, rid(1), b"a")
    rows = answered.rows()
    answered.put(5, rid(2), b"b")
    answered.prune(14, 10, SIZE)
    assert list(rows) == [(4, rid(1), b"a")] and list(answered.rows()) == [(5, rid(2), b"b")]


def test_result_out_of_order_raises() -> None:
    answered = AnsweredRequests()
    answered.put(4, rid(1), b"a")
    for index, number in ((4, 2), (3, 2), (5, 1)):
        with pytest.raises(ValueError, match="order"):
            answered.put(index, rid(number), b"b")
