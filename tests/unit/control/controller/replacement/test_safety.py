"""Any order of failures, drains, fences, commands and crashes of safe-control. Each deletion must be safe in the true
state of the cluster, and the store must end healthy.
"""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from .judge import Judged

pytestmark = pytest.mark.slow

KINDS = ["off"] * 4 + ["wait"] * 4 + ["crash"] * 3 + ["round"] * 3
KINDS += ["on", "kubelet", "drain", "uncordon", "fence", "remove", "stale", "unbound", "stall", "command"]
STORIES = [["off"], ["kubelet"], ["drain", "off"], ["drain", "off", "remove"], ["off", "fence"], ["off", "wait", "on"]]
STORIES += [["drain"], ["drain", "round", "uncordon"]]
"""What happens to the machine of safe-1 first: chance alone rarely tells one of these."""
VOLUMES = st.sampled_from(["local", "zonal", "network", "none"])
EVENTS = st.lists(st.tuples(st.sampled_from(KINDS), st.integers(0, 83)), min_size=2, max_size=12)


@pytest.mark.extended
@pytest.mark.parametrize("story", STORIES, ids="-".join)
@settings(max_examples=15)
@given(members=st.sampled_from([3, 3, 5]), spare=st.sampled_from([1, 2, 0]), volumes=VOLUMES, events=EVENTS)
def test_no_deletion_breaks_a_rule(story: list[str], members: int, spare: int, volumes: str, events: list[Any]) -> None:
    world = Judged(members, spare, volumes)
    for event in [*((kind, 1) for kind in story), *events, ("wait", 1)]:
        world.happens(*event)


@settings(max_examples=12)
@given(st.text("abc", min_size=5, max_size=5), VOLUMES, EVENTS)
def test_no_deletion_breaks_a_rule_with_required_zone_spread(zones: str, volumes: str, events: list[Any]) -> None:
    world = Judged(3, 2, volumes, zones)
    world.template["topologySpreadConstraints"][0]["whenUnsatisfiable"] = "DoNotSchedule"
    for event in [("off", 1), *events, ("wait", 1)]:
        world.happens(*event)


@pytest.mark.extended
@settings(max_examples=15)
@given(st.sampled_from(["local", "none"]), st.sets(st.integers(0, 4), min_size=1, max_size=2), EVENTS)
def test_failed_minority_is_replaced_onto_free_nodes(volumes: str, dead: set[int], events: list[Any]) -> None:
    world = Judged(5, 2, volumes)
    for number in dead:
        world.happens("off", number)
    for kind, number in events:
        if kind in ("wait", "crash", "round", "stale", "unbound", "stall"):
            world.happens(kind, number)
    world.run(rounds=7)
    assert len(world.up()) == 5 and len(set(map(world.machine, world.names))) == 5
