from raftsafe.node.delivery.indexes import MAX_CLOCK_SLEW_MS, ValidityTimers


def test_timers_are_due_once_and_in_order():
    timers = ValidityTimers()
    timers.put("b", 20, True)
    timers.put("a", 10, True)
    timers.put("c", 30, True)
    assert timers.pop_due(9) == []
    assert timers.pop_due(20) == ["a", "b"]
    assert timers.pop_due(29) == []
    assert timers.pop_due(30) == ["c"] and len(timers) == 0


def test_timers_can_be_moved_and_dropped():
    timers = ValidityTimers()
    timers.put("a", 10, True)
    timers.put("a", 50, True)
    timers.put("b", 10, True)
    timers.put("b", None, False)
    assert timers.pop_due(10) == []
    assert timers.pop_due(50) == ["a"]


def test_timer_moved_back_and_forth_is_due_once():
    timers = ValidityTimers()
    for at in (10, 20, 10):
        timers.put("a", at, True)
    assert timers.pop_due(15) == ["a"] and timers.pop_due(25) == []


def test_all_windows_are_due_when_the_clock_is_set_back():
    timers = ValidityTimers()
    timers.put("past", 10_000, True)
    timers.put("future", 90_000, True)
    timers.put("gone", 90_000, True)
    timers.put("gone", None, False)
    assert timers.pop_due(50_000) == ["past"]
    assert timers.pop_due(50_000 - MAX_CLOCK_SLEW_MS) == []  # slewed, not set
    assert timers.pop_due(5_000) == ["future", "past"]
    assert timers.pop_due(6_000) == []


def test_obsolete_heap_entries_are_bounded():
    timers = ValidityTimers()
    for at in range(10_000):
        timers.put("a", at + 1, True)
    assert len(timers) == 1 and len(timers._heap) < 200
    assert timers.pop_due(10_000) == ["a"]
