"""Run one pair against a store in the lab, under writes and delivery."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from ...lab.host import LabError, until
from ..healing.load import SECRET, Load
from ..healing.store import NAMESPACE, NODES, Store
from .activities import ACTIVITIES, Activity
from .plan import Pair
from .result import Result
from .scene import Scene, say

CALM_SECONDS: Final = 3.0
"""Time for writes before a pair starts, and after the store is healthy again."""


def run_pair(store: Store, load: Load, pair: Pair, patience: float) -> Result:
    result = Result(pair)
    scene = Scene(store, result, patience)
    with contextlib.ExitStack() as cleanup:
        try:
            activities = []
            for name, ordinal in zip((pair.first, pair.second), pair.members, strict=True):
                activities.append(activity := ACTIVITIES[name](scene, NODES[ordinal]))
                activity.prepare()
                cleanup.callback(activity.clean_up)
            say(f"{pair}; the leader is {store.member('leader')}")
            _measure(scene, load, *activities)
            load.wait_delivered()
            result.record.problems += load.copy_errors()
            result.final_version = min(store.copy(name, SECRET)["version"] for name in NODES)
        except LabError as error:
            result.record.wrong(str(error))
        for failure in (*result.record.failures, *result.failed_backups):
            if not result.is_excused(failure):
                say(f"failed at {time.strftime('%H:%M:%S', time.localtime(failure.begin))}: {failure.message}")
        if result.violations():
            print(store.report(), flush=True)
    return result


def spread_members(store: Store, patience: float) -> None:
    """Give each member its own machine, which scaling or a replacement during an outage can have changed."""
    until(lambda: is_healthy(store), "the store is healthy", seconds=patience, pause=2)
    for index, name in enumerate(NODES):
        if store.machine(name) in map(store.machine, NODES[:index]):
            say(f"moving {name} to a free machine")
            store.ask("replace", name)


def is_healthy(store: Store) -> bool:
    """Whether all pods are updated and ready, all three members vote, and no check of `safe doctor` fails."""
    for workload in store.lab.get("-n", NAMESPACE, "statefulset/safe", "deployment/safe-control")["items"]:
        status, wanted = workload["status"], workload["spec"]["replicas"]
        counts = {status.get(key) for key in ("replicas", "updatedReplicas", "availableReplicas")}
        if status["observedGeneration"] != workload["metadata"]["generation"] or counts != {wanted}:
            raise LabError(f"{workload['metadata']['name']} is not rolled out: {status}")
    if not store.healthy():
        raise LabError("the store does not have three healthy voters")
    if failed := [check["what"] for check in store.ask("doctor")["checks"] if check["level"] == "FAIL"]:
        raise LabError(f"safe doctor: {failed[0]}")
    return True


def _measure(scene: Scene, load: Load, first: Activity, second: Activity) -> None:
    with load.running(scene.result.record, without=[*first.machines_off, *second.machines_off]):
        time.sleep(CALM_SECONDS)
        began = time.monotonic()
        _run_together(scene, first, second)
        until(lambda: is_healthy(scene.store), "the store is healthy", seconds=scene.patience, pause=2)
        scene.result.healthy_after = time.monotonic() - began
        say("the store is healthy")
        time.sleep(CALM_SECONDS)


def _run_together(scene: Scene, first: Activity, second: Activity) -> None:
    pair = scene.result.pair
    scene.start()
    with ThreadPoolExecutor() as pool:
        try:
            first_run = pool.submit(first.run)
            time.sleep(pair.delay)
            second_began = time.time()
            pool.submit(second.run).result()
            if pair.prevents_writes:
                scene.result.outage = (second_began, time.time())
            first_run.result()
        finally:
            scene.aborted.set()
