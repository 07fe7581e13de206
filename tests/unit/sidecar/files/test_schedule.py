"""File updates run one at a time, and removals come before slow work."""

import pytest

from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.files.schedule import REMOVAL_DELAY_SECONDS, RENDER_RETRY_SECONDS, RETRY_SECONDS, WriteSchedule
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons


class Pod:
    def __init__(self, **held):
        self.set = Inventory((), SavedState({f"a/{name}": version for name, version in held.items()}, {}, 1))
        self.writes = WriteSchedule(self.set)
        self.index = 10

    def sync(self, now, *gone, **put):
        self.index += 1
        for name, version in put.items():
            assert self.set.stage_secret(m.Secret(f"a/{name}", version, self.index, {"value": b"canary"}))
        for name in gone:
            self.set.stage_removal(m.Gone(f"a/{name}", reasons.NOT_GRANTED))
        self.set.commit(m.Sync(self.index, False, False))
        return self.writes.on_committed(now)


def changes(updates):
    """Name -> version (0: goes) of the one update, and whether it only removes."""
    [update] = updates
    return {name[2:]: change.version if change else 0 for name, change in update.changes.items()}, update.partial


def test_change_during_a_write_is_written_next():
    pod = Pod(a=1)
    [first] = pod.sync(0, a=2)
    assert pod.sync(1, a=3) == [] == pod.sync(2, b=1)
    assert changes(pod.writes.on_written(3, first, {}, {})) == ({"a": 3, "b": 1}, False)
    assert pod.set.written_index == 11


@pytest.mark.parametrize("joined", [True, False])
def test_removal_does_not_wait_for_a_slow_template(joined):
    """Not if it came with what is rendered, and not if it came later."""
    pod = Pod(a=1, keep=1)
    if joined:
        [slow] = pod.sync(0, "a", keep=2)
    else:
        [slow] = pod.sync(-3, keep=2)
        assert pod.writes.due is None and pod.sync(0, "a") == []
    assert pod.writes.due == REMOVAL_DELAY_SECONDS and pod.writes.on_timer(REMOVAL_DELAY_SECONDS - 0.01) == []
    [part] = pod.writes.on_timer(REMOVAL_DELAY_SECONDS)
    assert changes([part]) == ({"a": 0}, True) and part.index == 1, "no SYNC is in place by it"
    assert pod.writes.due is None
    [again] = pod.writes.on_written(REMOVAL_DELAY_SECONDS, part, {}, {})
    assert changes([again]) == ({"keep": 2}, False) and "a/a" not in pod.set.held
    assert pod.writes.due is None and pod.writes.on_written(9, again, {}, {}) == [] and not slow.partial


def test_removal_does_not_wait_for_an_earlier_failed_update():
    pod = Pod(a=1, keep=1)
    [whole] = pod.sync(0, keep=2)
    assert pod.writes.on_failed(5, whole, reasons.NO_SPACE) == []
    assert changes(pod.sync(6, "a")) == ({"keep": 2, "a": 0}, False)
    assert changes(pod.writes.on_timer(6 + REMOVAL_DELAY_SECONDS)) == ({"a": 0}, True)


def test_removals_that_fail_are_not_tried_in_a_loop():
    pod = Pod(a=1, keep=1)
    pod.sync(0, "a", keep=2)
    [part] = pod.writes.on_timer(REMOVAL_DELAY_SECONDS)
    [whole] = pod.writes.on_failed(1, part, reasons.NO_SPACE)  # it was given up for the part
    assert not whole.partial and pod.writes.due == 1 + RETRY_SECONDS, "nothing is hurried that has just failed"
    [part] = pod.writes.on_failed(2, whole, reasons.NO_SPACE)
    assert part.partial and pod.writes.on_failed(2, part, reasons.NO_SPACE) == []
    assert changes(pod.writes.on_timer(2 + RETRY_SECONDS)) == ({"a": 0, "keep": 2}, False)


def test_retry_that_is_due_during_a_write_is_not_lost():
    pod = Pod(a=1)
    [whole] = pod.sync(0, "a", b=1)
    [part] = pod.writes.on_failed(0, whole, reasons.NO_SPACE)
    assert pod.writes.on_timer(RETRY_SECONDS) == []
    assert changes(pod.writes.on_written(RETRY_SECONDS + 1, part, {}, {})) == ({"b": 1}, False)


def test_error_is_reported_until_a_write_succeeds():
    pod = Pod(a=1)
    [whole] = pod.sync(0, b=1)
    pod.writes.on_written(0, whole, {}, {"x": "x: no"})
    assert (pod.writes.error, pod.writes.render, pod.writes.due) == (
        reasons.RENDER_FAILED,
        "x: no",
        RENDER_RETRY_SECONDS,
    )
    [whole] = pod.sync(1, "a")
    [part] = pod.writes.on_failed(1, whole, reasons.NO_SPACE)
    pod.writes.on_written(1, part, {"y": "y is removed"}, {})
    assert (pod.writes.error, pod.writes.render) == (reasons.NO_SPACE, "x: no; y is removed")
    [whole] = pod.writes.on_timer(1 + RETRY_SECONDS)
    pod.writes.on_written(6, whole, {}, {"x": "x: " + "long " * 1000})
    assert len(pod.writes.render) == m.MAX_TEXT, "what the wire holds"
    [whole] = pod.writes.on_timer(6 + RENDER_RETRY_SECONDS)
    assert pod.writes.on_written(67, whole, {"y": "y is removed"}, {}) == []
    assert (pod.writes.error, pod.writes.render, pod.writes.due) == ("", "y is removed", None)


def test_other_changes_do_not_postpone_the_retry_of_a_rendering():
    pod = Pod(a=1)
    for now in (0, 50):
        [whole] = pod.sync(now, b=now + 1)
        pod.writes.on_written(now, whole, {}, {"x": "x: no"})
    assert pod.writes.due == RENDER_RETRY_SECONDS


def test_kept_file_is_reported_with_its_hint_if_a_dropped_file_has_the_same_hint():
    pod = Pod(a=1)
    [whole] = pod.sync(0, b=1)
    failed = {"x": "x: no; use a template", "z": "z: no; use a template"}
    pod.writes.on_written(0, whole, {"x": failed["x"]}, failed)
    assert pod.writes.render == "z: no; use a template; x: no; use a template"


def test_failure_of_a_dropped_file_is_reported_once():
    pod = Pod(a=1)
    [whole] = pod.sync(0, "a")
    pod.writes.on_written(0, whole, {"x": "x: no; x is removed"}, {"x": "x: no", "z": "z: never"})
    assert pod.writes.render == "z: never; x: no; x is removed"
