"""A plan stays within its limits, is reproducible from its seed, and starts and ends without faults."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.dev.chaos.plan import Kill, LeaderAim, PlanError, cuts, plan, size

PODS = tuple(f"safe-{number}" for number in range(5))


@given(
    st.integers(1, 9), st.integers(2, 60), st.integers(0, 100), st.sampled_from(["parallel", "serial"]), st.integers()
)
def test_kills_stay_within_the_requested_size_and_duration(pods, rounds, percentage, sequence, seed):
    names = [f"safe-{number}" for number in range(pods)]
    kills = plan(names, rounds * 7.0, 7.0, percentage, sequence, seed)
    assert kills == plan(list(reversed(names)), rounds * 7.0, 7.0, percentage, sequence, seed)
    assert [kill.at for kill in kills] == [7.0 * (turn + 1) for turn in range(rounds - 1)]
    for kill in kills:
        assert len(kill.pods) == len(set(kill.pods)) == (1 if sequence == "serial" else size(pods, percentage))
        assert set(kill.pods) <= set(names)


@pytest.mark.parametrize(("percentage", "pods"), [(0, 1), (19, 1), (39, 1), (40, 2), (60, 3), (100, 5)])
def test_a_percentage_is_rounded_down_to_one_pod_at_least(percentage, pods):
    assert size(5, percentage) == pods


def test_serial_takes_every_pod_of_a_round_before_the_next_round():
    kills = plan(PODS, 110.0, 10.0, 100, "serial", 3)
    assert [sorted(kill.pods[0] for kill in kills[turn : turn + 5]) for turn in (0, 5)] == [list(PODS)] * 2


def test_different_seeds_give_different_plans():
    assert len({plan(PODS, 100.0, 10.0, 0, "parallel", seed) for seed in range(20)}) > 15


@pytest.mark.parametrize(
    ("pods", "duration", "interval", "percentage"),
    [((), 100, 10, 0), (PODS, 19, 10, 0), (PODS, 100, 0, 0), (PODS, 100, 10, 101), (PODS, 1e6, 1, 0)],
)
def test_impossible_plan_is_refused(pods, duration, interval, percentage):
    with pytest.raises(PlanError):
        plan(pods, duration, interval, percentage, "parallel", 1)


def test_nodes_are_cut_off_in_every_way_before_one_comes_again():
    for seed in range(5):
        first, again = list(itertools.islice(cuts(seed), 3)), list(itertools.islice(cuts(seed), 3, 6))
        assert {(silent, deaf) for _, silent, deaf in first} == {(True, True), (True, False), (False, True)}
        assert first == again


@pytest.mark.parametrize("leader", ["safe-0", "safe-1", "safe-2"])
@pytest.mark.parametrize(("percentage", "sequence"), [(0, "parallel"), (67, "parallel"), (100, "serial")])
def test_the_first_kill_takes_the_leader_and_the_plan_keeps_its_shape(leader, percentage, sequence) -> None:
    for seed in range(20):
        planned = plan(["safe-0", "safe-1", "safe-2"], 40, 10, percentage, sequence, seed)
        aim = LeaderAim()
        done = tuple(aim.adapt(kill, leader) for kill in planned)
        assert leader in done[0].pods
        assert [(kill.at, len(set(kill.pods))) for kill in done] == [(kill.at, len(kill.pods)) for kill in planned]
        assert len({kill.pods for kill in done}) == len({kill.pods for kill in planned})
        assert (done == planned) == (leader in planned[0].pods)


def test_the_aim_waits_until_a_leader_is_known() -> None:
    aim = LeaderAim()
    kill = Kill(10, ("safe-0",))
    assert [aim.adapt(kill, leader).pods for leader in (None, "safe-2", "safe-1")] == [("safe-0",), *[("safe-2",)] * 2]
