"""When a canary extends to more pods, and when it is undone."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.api.answers import blamed_namespace
from raftsafe.node.canaries.progress import (
    MIN_WAVE_SECONDS,
    NO_POD_SECONDS,
    POD_GONE_SECONDS,
    PROGRESS_TIMEOUT_SECONDS,
    Admission,
    CanaryProgress,
)
from raftsafe.node.canaries.report import CanaryReport, Failure, WaitingPod
from raftsafe.node.canaries.undo import Undo
from raftsafe.node.store.canary import OVER, POD_NUMBERS

QUIET = CanaryReport(
    index=10,
    pod_count=4,
    numbers=(3, 5, 7, 9),
    admitted_count=0,
    waiting_count=0,
    oldest_waiting=None,
    failure_message="",
    next_pod=(0, 5, "shop/web-5"),
)
OTHER = QUIET._replace(numbers=(2, 4, 6, 8), next_pod=(0, 4, "shop/web-4"))
ONE = {"wave": 1, "pods": (("shop/web-4", 10),)}


def tried(**changes: Any) -> CanaryReport:
    """Of the node that has the pod of the first wave."""
    return OTHER._replace(**{"admitted_count": 1, **changes})


def test_pod_with_the_lowest_number_on_any_node_is_admitted_first(make_record: Any) -> None:
    assert CanaryProgress().next_step(make_record(), {"a": QUIET, "b": OTHER}, 0) == Admission(1, pod="shop/web-4")


def test_pod_that_already_has_a_problem_is_admitted_last(make_record: Any) -> None:
    troubled = OTHER._replace(next_pod=(1, 4, "shop/web-4"))
    assert CanaryProgress().next_step(make_record(), {"a": QUIET, "b": troubled}, 0) == Admission(1, pod="shop/web-5")
    assert CanaryProgress().next_step(make_record(), {"b": troubled}, 0) == Admission(1, pod="shop/web-4")


def test_healthy_canary_goes_from_one_pod_to_a_quarter_to_all(make_record: Any) -> None:
    course = CanaryProgress()
    record, heard = make_record(**ONE), {"a": QUIET, "b": tried()}
    assert course.next_step(record, heard, 0) is None, "it needs a moment to notice"
    assert course.next_step(record, heard, MIN_WAVE_SECONDS) == Admission(
        2, bound=4
    )  # below it are 2 and 3, of eight pods
    record = make_record(**ONE | {"wave": 2, "second": 10, "bound": 4})
    assert course.next_step(record, heard, MIN_WAVE_SECONDS) is None, "each wave has its own time"
    assert course.next_step(record, heard, 2 * MIN_WAVE_SECONDS) == Admission(3)
    record = make_record(**ONE | {"wave": 3, "third": 10})
    all_in = {name: report._replace(admitted_count=4) for name, report in heard.items()}
    assert course.next_step(record, all_in, 2 * MIN_WAVE_SECONDS) is None
    assert course.next_step(record, all_in, 3 * MIN_WAVE_SECONDS) == Admission(OVER)


def test_an_application_with_one_pod_needs_one_wave(make_record: Any) -> None:
    course, alone = CanaryProgress(), {"b": tried(pod_count=1, numbers=(4,))}
    assert course.next_step(make_record(**ONE), alone, 0) is None
    assert course.next_step(make_record(**ONE), alone, MIN_WAVE_SECONDS) == Admission(OVER)


def test_one_unhealthy_pod_causes_a_rollback(make_record: Any) -> None:
    heard = {"a": None, "b": tried(waiting_count=5, failure_message="shop/web-4: HTTP 500")}
    assert CanaryProgress().next_step(make_record(**ONE), heard, 0).why == ("shop/web-4: HTTP 500")


@pytest.mark.parametrize(
    ("heard", "why"),
    [
        (
            {"a": QUIET, "b": tried(waiting_count=1, oldest_waiting=WaitingPod("shop/web-4", "no_space"))},
            "shop/web-4 (no_space) has not reported",
        ),
        ({"a": None, "b": tried()}, "a has not reported"),
        ({"a": QUIET._replace(index=9), "b": tried()}, "a has not reported"),
    ],
)
def test_missing_report_delays_the_wave_and_then_causes_a_rollback(
    make_record: Any, heard: dict[str, Any], why: str
) -> None:
    course, record = CanaryProgress(), make_record(**ONE)
    for at in (0, MIN_WAVE_SECONDS, PROGRESS_TIMEOUT_SECONDS - 1):
        assert course.next_step(record, heard, at) is None
    undone = course.next_step(record, heard, PROGRESS_TIMEOUT_SECONDS)
    assert isinstance(undone, Undo) and undone.why.startswith(why)
    assert blamed_namespace(undone.why) == ("shop" if "/" in why else ""), "other teams must not see this pod's name"


@pytest.mark.parametrize(
    ("report", "pod"),
    [
        (tried(failure_message="shop/web-4: 500", failures=(Failure("shop/web-4", "500", True),)), "shop/web-4"),
        (tried(waiting_count=1, oldest_waiting=WaitingPod("shop/web-4", "no_space")), "shop/web-4"),
        (tried(admitted_count=0), "shop/web-4"),
        (None, ""),
    ],
    ids=["failure", "silent pod", "vanished pod", "silent node"],
)
def test_undo_names_the_pod_that_caused_it(make_record: Any, report: CanaryReport | None, pod: str) -> None:
    course = CanaryProgress()
    record = make_record(**ONE)
    course.next_step(record, {"b": tried()}, 0)
    course.next_step(record, {"b": report}, 0)
    undo = course.next_step(record, {"b": report}, PROGRESS_TIMEOUT_SECONDS)
    assert isinstance(undo, Undo)
    assert undo.pod == pod


def test_wave_does_not_time_out_while_more_pods_become_healthy(make_record: Any) -> None:
    course, record = CanaryProgress(), make_record(wave=3, third=10)
    for minute, waiting in enumerate((4, 3, 3, 3, 3, 2, 2, 2, 2, 1, 1, 1, 1)):
        assert (
            course.next_step(
                record,
                {"b": tried(admitted_count=4, waiting_count=waiting, oldest_waiting=WaitingPod("shop/a"))},
                60 * minute,
            )
            is None
        )
    assert isinstance(
        course.next_step(
            record,
            {"b": tried(admitted_count=4, waiting_count=1, oldest_waiting=WaitingPod("shop/a"))},
            60 * 9 + PROGRESS_TIMEOUT_SECONDS,
        ),
        Undo,
    )


def test_vanished_pod_causes_a_rollback_instead_of_a_successor(make_record: Any) -> None:
    course, record = CanaryProgress(), make_record(**ONE)
    nobody = {"a": QUIET, "b": OTHER._replace(pod_count=3, next_pod=(0, 6, "shop/web-6"))}
    assert course.next_step(record, {"a": QUIET, "b": tried()}, 0) is None
    assert course.next_step(record, nobody, 1) is None, "it may be on its way to another node"
    assert course.next_step(record, {"a": QUIET, "b": tried(waiting_count=1)}, 2) is None
    assert course.next_step(record, nobody, 3) is None
    assert course.next_step(record, nobody, 2 + POD_GONE_SECONDS) is None, "it was there meanwhile"
    assert course.next_step(record, nobody, 3 + POD_GONE_SECONDS).why == (
        "shop/web-4, which was in the canary, is gone"
    )


@pytest.mark.parametrize("wave", [{}, {"wave": 2, "second": 10, "bound": 2}, {"wave": 3, "third": 10}])
def test_version_is_rolled_back_if_no_pod_remains(make_record: Any, wave: dict[str, int]) -> None:
    course, record, heard = (
        CanaryProgress(),
        make_record(**ONE | wave),
        {"a": CanaryReport(10, 0, (), 0, 0, None, "", None)},
    )
    assert course.next_step(record, heard, 0) is None
    assert isinstance(course.next_step(record, heard, POD_GONE_SECONDS), Undo)


def test_canary_without_pods_ends_untried(make_record: Any) -> None:
    course, empty = CanaryProgress(), CanaryReport(10, 0, (), 0, 0, None, "", None)
    assert course.next_step(make_record(), {"a": empty, "b": empty}, 0) is None
    assert course.next_step(make_record(), {"a": empty, "b": None}, NO_POD_SECONDS) is None
    assert course.next_step(make_record(), {"a": empty, "b": empty}, NO_POD_SECONDS) == Admission(OVER, untried=True)


def test_grant_does_not_restart_the_wave_timer(make_record: Any) -> None:
    course, record = CanaryProgress(), make_record(**ONE)
    heard = {"b": tried()}
    assert course.next_step(record, heard, 0) is None
    later = replace(record, grants=("*/*",), index=11)
    assert course.next_step(later, heard, MIN_WAVE_SECONDS) is None, "nobody has spoken about this yet"
    assert course.next_step(later, {"b": tried(index=11)}, MIN_WAVE_SECONDS) == Admission(2, bound=5)


def test_quarter_of_thousands_of_pods_is_estimated(make_record: Any) -> None:
    course, heard = CanaryProgress(), {"b": tried(pod_count=5000)}
    assert course.next_step(make_record(**ONE), heard, 0) is None
    assert course.next_step(make_record(**ONE), heard, MIN_WAVE_SECONDS) == Admission(2, bound=POD_NUMBERS // 4)


def test_a_corrected_value_is_not_blamed_for_a_pod_that_never_had_it(make_record: Any) -> None:
    record, nobody = make_record(pods=(("shop/web-4", 9),)), {"a": QUIET}
    course = CanaryProgress()
    assert course.next_step(record, nobody, 0) is None
    assert course.next_step(record, nobody, POD_GONE_SECONDS) == Admission(1, pod="shop/web-5")
    course = CanaryProgress()
    assert course.next_step(record, {"a": tried(waiting_count=1)}, 0) is course.next_step(record, nobody, 1) is None
    assert isinstance(course.next_step(record, nobody, 1 + POD_GONE_SECONDS), Undo), "this one had it"


def test_long_rolling_update_times_out_only_if_one_pod_is_stuck(make_record: Any) -> None:
    course, record = CanaryProgress(), make_record(wave=3, third=10)
    for minute in range(10):
        starting = tried(admitted_count=4, waiting_count=1, oldest_waiting=WaitingPod(f"shop/new-{minute}"))
        assert course.next_step(record, {"b": starting}, 60 * minute) is None
    stuck = tried(admitted_count=4, waiting_count=1, oldest_waiting=WaitingPod("shop/stuck"))
    for minute in range(10, 16):
        step = course.next_step(
            record, {"a": stuck, "b": stuck._replace(oldest_waiting=WaitingPod(f"shop/new-{minute}"))}, 60 * minute
        )
        assert (step is None) == (minute < 15)
    assert step.why.startswith("shop/stuck has not reported")


def test_pod_whose_name_cannot_be_stored_is_admitted_by_number(make_record: Any) -> None:
    assert CanaryProgress().next_step(make_record(), {"a": QUIET._replace(next_pod=None)}, 0) == Admission(2, bound=4)
