"""Each kind of damage to a pod's files is detected, and harmless changes are not reported."""

import pytest

from raftsafe.dev.chaos import payload
from raftsafe.dev.chaos.pod_files import MAX_READ_SECONDS, PodFiles

SET = "demo/set"
FIELDS = ("user", "password")


def fields(*numbers: int) -> list[bytes | None]:
    return [payload.content(f"{SET}/{field}", number) for field, number in zip(FIELDS, numbers, strict=True)]


@pytest.fixture
def pod() -> PodFiles:
    found = PodFiles("web", {SET: FIELDS})
    found.record_read(SET, fields(3, 3), 0.001, 10.0, 10.0)
    assert found.seen == {SET: [(3, 10.0)]} and not found.violations
    return found


def kinds(pod: PodFiles) -> list[str]:
    return [violation.kind for violation in pod.violations]


def test_complete_newer_files_are_no_violation(pod: PodFiles) -> None:
    for number in (3, 4, 9, 9):
        pod.record_read(SET, fields(number, number), 0.001, 11.0 + number, 30.0)
    assert kinds(pod) == []
    assert pod.seen[SET] == [(3, 10.0), (4, 15.0), (9, 20.0)]


def test_file_that_disappears_is_reported_as_missing(pod: PodFiles) -> None:
    pod.record_read(SET, [fields(3, 3)[0], None], 0.001, 11.0, 11.0)
    pod.record_read(SET, [None, None], 0.001, 11.0, 11.0)
    pod.gone("..data", 12.0)
    assert kinds(pod) == ["missing"] * 3


def test_half_a_set_is_missing_even_the_first_time() -> None:
    pod = PodFiles("web", {SET: FIELDS})
    pod.record_read(SET, [None, None], 0.001, 1.0, 1.0)
    assert kinds(pod) == []
    pod.record_read(SET, [fields(1, 1)[0], None], 0.001, 1.0, 1.0)
    assert kinds(pod) == ["missing"]


def test_slow_read_of_a_missing_file_is_discarded(pod: PodFiles) -> None:
    pod.record_read(SET, [None, None], MAX_READ_SECONDS * 2, 11.0, 11.0)
    assert kinds(pod) == [] and pod.discarded == 1


def test_slow_read_of_existing_files_is_verified(pod: PodFiles) -> None:
    pod.record_read(SET, fields(4, 5), MAX_READ_SECONDS * 2, 11.0, 11.0)
    assert kinds(pod) == ["mixed"]


def test_fields_of_different_writes_are_reported_as_mixed(pod: PodFiles) -> None:
    pod.record_read(SET, fields(4, 5), 0.001, 11.0, 11.0)
    pod.record_read(SET, fields(5, 4), 0.001, 11.0, 11.0)
    assert kinds(pod) == ["mixed", "mixed"]


def test_earlier_write_after_a_later_one_is_reported_as_older(pod: PodFiles) -> None:
    pod.record_read(SET, fields(2, 2), 0.001, 11.0, 11.0)
    assert kinds(pod) == ["older"]


@pytest.mark.parametrize("broken", range(6))
def test_incomplete_file_is_reported_as_torn(pod: PodFiles, broken: int) -> None:
    whole = fields(4, 4)
    data = whole[1]
    assert data is not None
    longer = payload.content(f"{SET}/password", 5)
    whole[1] = [b"", data[:-1], data + b"x", data[:20] + longer[20:], b"\0" * len(data), whole[0]][broken]
    pod.record_read(SET, whole, 0.001, 11.0, 11.0)
    assert kinds(pod) == ["torn"]


def test_the_bytes_of_another_file_are_torn_also_when_they_were_seen_there() -> None:
    known: dict[bytes, int] = {}
    first, second = PodFiles("a", {SET: ("user",)}, known), PodFiles("b", {SET: ("password",)}, known)
    first.record_read(SET, [payload.content(f"{SET}/user", 1)], 0.001, 1.0, 1.0)
    second.record_read(SET, [payload.content(f"{SET}/user", 1)], 0.001, 1.0, 1.0)
    assert kinds(first) == [] and kinds(second) == ["torn"]


@pytest.mark.parametrize("number", [1, 2, 77, 10_000])
def test_write_number_can_be_read_from_every_payload(number: int) -> None:
    assert payload.number_of("demo/set/user", payload.content("demo/set/user", number)) == number
    with pytest.raises(payload.NotWholeError):
        payload.number_of("demo/set/use", payload.content("demo/set/user", number))
