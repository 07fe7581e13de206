"""The order of the controller's tasks, and the work that it takes to find the next one."""

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.controller.task_queue import TaskQueue

TASKS = st.sampled_from(["bundle", "webhook", "a/1", "a/2", "a/3", "b/1", "b/2", "c/1"])
OPERATIONS = st.tuples(st.sampled_from(["add", "add", "remove", "take", "wait"]), TASKS, st.integers(0, 2))


def namespace_of(task):
    return task.partition("/")[0] if "/" in task else None


@given(st.lists(OPERATIONS, max_size=80))
def test_queue_takes_the_task_that_a_search_of_all_tasks_finds(operations):
    queue, due_at, turns, now = TaskQueue(namespace_of), {}, [], 0

    def rank(task):
        last_turn = max((turn for turn, name in enumerate(turns, 1) if name == namespace_of(task)), default=0)
        return last_turn if "/" in task else -1, due_at[task], task

    for operation, task, seconds in operations:
        if operation == "add":
            queue.add(task, now + seconds)
            due_at[task] = min(now + seconds, due_at.get(task, now + seconds))
        elif operation == "remove":
            queue.remove(task)
            due_at.pop(task, None)
        elif operation == "wait":
            now += seconds
        else:
            expected = min((task for task in due_at if due_at[task] <= now), key=rank, default=None)
            assert queue.take(now) == expected
            due_at.pop(expected, None)
            turns = [*turns, namespace_of(expected)] if expected else []
        assert queue.tasks() == due_at.keys()
        assert not due_at or queue.next_due_at(1000) <= max(now, min(due_at.values()))


def test_draining_the_queue_looks_at_each_task_once():
    looked_at = []
    queue = TaskQueue(lambda task: looked_at.append(task) or namespace_of(task))
    tasks = [f"team-{number % 50}/{number}" for number in range(500)]
    for task in tasks:
        queue.add(task, 0)
    assert sorted(iter(lambda: queue.take(0), None)) == sorted(looked_at) == sorted(tasks)


def test_urgent_tasks_that_are_always_due_leave_a_turn_to_the_groups():
    queue, taken = TaskQueue(namespace_of, patience_seconds=5), []
    for task in ("bundle", "webhook", "a/1", "a/2", "b/1"):
        queue.add(task, 0)
    for now in range(0, 36, 3):
        taken.append(queue.take(now))
        if not namespace_of(taken[-1]):
            queue.add(taken[-1], now + 1)
    assert taken[2::3] == ["a/1", "b/1", "a/2", "bundle"]
    assert [task for task in taken if not namespace_of(task)] == ["bundle", "webhook"] * 4 + ["bundle"]


@given(st.lists(OPERATIONS, max_size=80))
def test_patience_changes_only_the_order_of_the_tasks_that_are_due(operations):
    queue, due_at, now = TaskQueue(namespace_of, patience_seconds=1), {}, 0
    for operation, task, seconds in operations:
        now += seconds
        if operation == "add":
            queue.add(task, now)
            due_at.setdefault(task, now)
        elif operation == "remove":
            queue.remove(task)
            due_at.pop(task, None)
        else:
            taken = queue.take(now)
            assert taken in due_at if due_at else taken is None
            due_at.pop(taken, None)
    assert sorted(iter(lambda: queue.take(now), None)) == sorted(due_at)
