"""Pods that cannot try a version, or drop out of a canary, with real drivers, reports and store."""

import json
import logging

import pytest
from msgspec.structs import replace

from raftsafe.model.api.answers import blamed_namespace
from raftsafe.model.levels import LOWEST_WRITABLE, Level
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS
from raftsafe.node.canaries.progress import NO_POD_SECONDS, POD_GONE_SECONDS, PROGRESS_TIMEOUT_SECONDS
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import MAX_PODS
from raftsafe.node.store.levels import RELEASES
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m

from .world import NAME, NODES, World, having


@pytest.fixture
def world():
    made = World()
    made.put(b"one")
    made.step(FIRST_REPORT_DELAY_SECONDS)
    return made


def trying(world):
    """The pods that are running and have had version 2."""
    return [pod for pod in world.pods if 2 in world.had[pod]]


def begin(world, wave=1):
    world.put(b"two", canary=True)
    world.until(lambda: trying(world) and world.record.canary.wave == wave)
    world.step()


def end(world, seconds=120):
    """How the canary has ended: "passed", or why it was undone."""
    world.until(lambda: world.record.trying is None, seconds)
    why = "passed" if world.record.canary is None else world.record.canary.why
    assert blamed_namespace(why) or "/" not in why, "a cause that names a pod is hidden from other teams"
    return why


def untried(caplog):
    lines = [json.loads(line.message) for line in caplog.records if line.name == "audit"]
    return any(line.get("untried") for line in lines)


@pytest.fixture(autouse=True)
def audited(caplog):
    caplog.set_level(logging.INFO, logger="audit")


@pytest.mark.parametrize("pods", [0, 8])
def test_a_version_that_no_pod_can_try_is_untried(world, caplog, pods):
    world.pods = dict(list(world.pods.items())[:pods])
    world.pinned = set(world.pods)
    world.put(b"two", canary=True)
    assert end(world, int(NO_POD_SECONDS) + 5) == "passed" and having(world, 2) == 0
    assert world.record.mark == "untried"
    assert untried(caplog) and "version 2 of shop/db goes to all pods without a canary" in caplog.text


def test_pods_that_cannot_try_the_version_get_it_after_the_last_wave(world, caplog):
    world.pinned = {f"web-{number}" for number in range(4)}
    world.put(b"two", canary=True)
    assert end(world) == "passed" and not untried(caplog)
    assert world.record.mark == ""
    assert set(trying(world)) == world.pods.keys() - world.pinned


def test_pod_whose_sidecar_only_requests_a_restart_gets_a_successor(world, caplog):
    """As those of 0.2.0 do. There are more of them than the log takes names."""
    for number in range(MAX_PODS):
        world.add(f"old-{number}")
    world.report = m.Report(notify=RESTART_DUE)
    world.put(b"two", canary=True)
    assert end(world) == "passed" and untried(caplog)


@pytest.mark.parametrize("wave", [1, 2, 3])
def test_replaced_pods_get_successors(world, caplog, wave):
    begin(world, wave)
    for pod in trying(world):
        world.leave(pod)
    for _ in range(2 * int(POD_GONE_SECONDS)):
        world.step()
    world.add("new")
    assert end(world) == "passed" and not untried(caplog) and 2 in world.had["new"]


def test_rolling_update_may_replace_more_pods_than_can_be_admitted_by_name(world):
    world.put(b"two", canary=True)
    for number in range(MAX_PODS + 2):
        world.until(lambda: trying(world))
        [pod] = trying(world)
        world.leave(pod, told=0)
        world.add(f"new-{number}")
    assert end(world) == "passed"


def test_second_wave_is_filled_up_after_pods_leave(world):
    begin(world, 2)
    bound = world.record.canary.bound
    world.leave(min(trying(world), key=world.number))
    world.until(lambda: world.record.canary.bound > bound or world.record.canary.wave > 2)
    assert world.record.canary.wave == 2 and end(world) == "passed"


@pytest.mark.parametrize("wave", [1, 2, 3])
def test_pod_that_terminates_unhealthy_undoes_the_canary(world, wave):
    begin(world, wave)
    seen = trying(world)
    world.leave(seen[0], unwell="the answer was 503")
    assert end(world) == f"shop/{seen[0]}: the answer was 503" and having(world, 2) == len(seen)


@pytest.mark.parametrize("wave", [1, 2])
def test_pods_that_vanish_undo_the_canary(world, wave):
    begin(world, wave)
    for pod in trying(world):
        world.leave(pod, goodbye=False)
    assert end(world).endswith(" gone") and not trying(world)


def test_move_to_another_node_does_not_excuse_a_crash(world):
    begin(world)
    [pod] = trying(world)
    before = world.pods[pod]
    world.leave(pod)
    world.pods[pod] = next(node for node in NODES if node != before)
    world.step()
    world.leave(pod, goodbye=False)
    assert end(world) == f"shop/{pod}, which was in the canary, is gone"


def test_value_that_kills_each_pod_does_not_reach_a_third(world):
    """As with Jobs, whose sidecar says goodbye when the application has crashed."""
    world.put(b"two", canary=True)
    for _ in range(2):
        world.until(lambda: trying(world))
        world.leave(trying(world)[0], told=0, unwell="connection refused")
    assert "stopped responding" in end(world) and having(world, 2) == 2


@pytest.mark.parametrize(("last", "outcome"), [({}, "passed"), ({"told": 0}, "no pod has replaced it")])
def test_last_receipt_decides_if_the_only_pod_is_not_replaced(world, caplog, last, outcome):
    world.pods = {"web-0": "safe-0"}
    begin(world)
    world.leave("web-0", **last)
    world.step()
    world.step(PROGRESS_TIMEOUT_SECONDS - 2)
    assert world.record.trying is not None
    assert end(world).endswith(outcome) and untried(caplog) == (outcome == "passed")


def test_a_pod_that_is_pinned_by_a_sidecar_at_another_node_is_not_chosen(world, caplog):
    world.pods = {"web-0": "safe-0"}
    connected = world.drivers["safe-0"]._connected

    async def second_sidecar(record):
        return [replace(one, pinned=True) for one in await connected(record)]

    world.drivers["safe-1"]._connected = second_sidecar
    world.put(b"two", canary=True)
    assert end(world) == "passed" and untried(caplog) and world.store.get(NAME).version == 2


def test_canary_without_a_fallback_still_runs_its_waves(world, caplog):
    begin(world)
    world.do(c.Delete, name=NAME)
    world.put(b"three", canary=True)
    assert world.record.former().deleted
    assert end(world) == "passed" and not untried(caplog) and having(world, 3) == len(world.pods)


@pytest.mark.parametrize("level", range(Level.CANARIES, LOWEST_WRITABLE))
def test_canary_of_a_lower_level_waits_for_the_rise_and_then_passes(level):
    world = World(level)
    world.put(b"one")
    world.put(b"two", canary=True)
    world.do(c.Admit, name=world.record.name, index=world.record.index, wave=1, pod="shop/web-0")
    index = world.store.index
    for _ in range(5):
        world.step(600)
    assert world.store.index == index
    world.do(c.RaiseLevel, level=LOWEST_WRITABLE, release=RELEASES[LOWEST_WRITABLE])
    assert end(world) == "passed"
