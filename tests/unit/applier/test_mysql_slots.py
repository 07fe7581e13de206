"""From any two passwords to any others, with a kill after any statement. The integration tests run these on MySQL."""

import itertools

from raftsafe.applier.mysql_slots import Step, step_to_add, steps_to_end


def take(step, slots, password):
    primary, secondary = slots
    assert step is not Step.RETAIN or primary is not None
    return {Step.REPLACE: (password, secondary), Step.RETAIN: (password, primary), Step.DISCARD: (primary, None)}[step]


def states(slots, wanted):
    """Yield the slots after each statement of one call."""
    unwanted = sorted(set(slots) - {None, *wanted})
    for password in wanted:
        if password not in slots:
            yield (slots := take(step_to_add(*slots, wanted), slots, password))
    for password in unwanted:
        for step in steps_to_end(password, *slots):
            yield (slots := take(step, slots, wanted[0]))


def test_no_statement_ends_a_wanted_password_and_the_last_leaves_exactly_those():
    """Every state is also a start, so a call that follows a kill is covered."""
    versions = [*itertools.permutations("abcd", 1), *itertools.permutations("abcd", 2)]
    for start, wanted in itertools.product(itertools.product([None, *"abcd"], repeat=2), versions):
        path = [start, *states(start, wanted)]
        assert all(set(before) & set(wanted) <= set(after) for before, after in itertools.pairwise(path))
        assert set(path[-1]) - {None} == set(wanted)
