"""When Events are emitted: delays, repeats, and the limits for each pass and on memory."""

from typing import Any

import pytest

from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.event_schedule import (
    MAX_EVENTS_PER_PASS,
    MAX_TRACKED_TROUBLES,
    REPEAT_SECONDS,
    EventSchedule,
    event,
    event_name,
    name_prefix,
)
from raftsafe.control.controller.trouble import Trouble


def trouble(pod: str = "web", reason: str = "RenderFailed", patience: float = 0.0, **more: Any) -> Trouble:
    return Trouble("shop", pod, f"uid-{pod}", reason, "why", patience, **more)


def say(memory: EventSchedule, found: list[Trouble], now: float) -> list[Trouble]:
    """Everything that is due is said."""
    due = memory.due(found, now)
    for each in due:
        name = event_name(each)
        memory.record(each, name, memory.count(each, name) + 1, now)
    return due


def test_trouble_is_due_only_after_its_delay():
    memory, one = EventSchedule(), trouble(patience=45.0)
    assert say(memory, [one], 0.0) == []
    assert say(memory, [one], 44.0) == []
    assert say(memory, [one], 45.0) == [one]


def test_recurring_trouble_restarts_its_delay():
    memory, one = EventSchedule(), trouble(patience=45.0)
    for now in (0.0, 40.0):
        assert say(memory, [one], now) == []
    assert say(memory, [], 50.0) == [] and len(memory) == 0
    assert say(memory, [one], 60.0) == []
    assert say(memory, [one], 105.0) == [one]


def test_lasting_trouble_is_repeated_and_counted():
    memory, one = EventSchedule(), trouble()
    said = [now for now in range(0, int(4 * REPEAT_SECONDS), 60) if say(memory, [one], float(now))]
    assert said == [0, 600, 1200, 1800]
    assert memory.count(one, event_name(one)) == 4
    assert memory.count(one, "another") == 0


def test_many_troubles_are_spread_over_passes_and_all_are_written():
    memory = EventSchedule()
    found = [trouble(f"web-{number}") for number in range(3 * MAX_EVENTS_PER_PASS + 7)]
    looks = [say(memory, found, 60.0 * look) for look in range(4)]
    assert [len(each) for each in looks] == [MAX_EVENTS_PER_PASS, MAX_EVENTS_PER_PASS, MAX_EVENTS_PER_PASS, 7]
    assert {each.pod for look in looks for each in look} == {each.pod for each in found}


def test_number_of_tracked_troubles_is_bounded():
    memory = EventSchedule()
    memory.due((trouble(f"web-{number}") for number in range(MAX_TRACKED_TROUBLES + 500)), 0.0)
    assert len(memory) == MAX_TRACKED_TROUBLES


def test_recreated_pod_with_the_same_name_is_a_new_trouble():
    memory, old = EventSchedule(), trouble()
    assert say(memory, [old], 0.0) == [old]
    new = Trouble(old.namespace, old.pod, "uid-other", old.reason, old.message)
    assert say(memory, [new], 1.0) == [new]


def test_event_describes_the_trouble_and_its_pod():
    one = Trouble("shop", "p" * 253, "01234567-89ab", "SecretNotGranted", "x" * 5000)
    made = event(one, "2026-11-24T12:00:00Z")
    assert made["metadata"] == {"name": f"{name_prefix('p' * 253)}.secretnotgranted.01234567", "namespace": "shop"}
    assert len(made["metadata"]["name"]) <= 253 and len(made["message"]) == event_schedule.MAX_MESSAGE_CHARS
    assert made["involvedObject"] == {
        "apiVersion": "v1",
        "kind": "Pod",
        "namespace": "shop",
        "name": "p" * 253,
        "uid": "01234567-89ab",
    }
    assert (made["type"], made["count"], made["firstTimestamp"]) == ("Warning", 1, made["lastTimestamp"])


@pytest.mark.extended
def test_the_troubles_of_one_namespace_do_not_hide_those_of_another():
    found = [Trouble("lab", f"job-{number}", "", "RenderFailed", "why") for number in range(MAX_TRACKED_TROUBLES + 1)]
    assert trouble() in EventSchedule().due([*found, trouble()], 0.0)
