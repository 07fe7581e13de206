"""Runs a wrong value for each way to consume a secret and each way to fail, twenty good values, and a late failure.

The cases run concurrently, because most of their time is spent waiting.

gunicorn and nginx run with common probes, and both present a token to a backend. The cases must end as follows:

- A wrong value is undone, with all pods serving the old token, and after only one of two restarted pods has started
  with it. Where no check can see the failure, `safe` must warn instead. If pods only get the file, the canary must
  also wait for a user.
- A good value passes while the pods are drained, scaled or redeployed, with all pods serving the new token.
- A late crash without a canary, with one replica and `Recreate`, is named by doctor, `rollout status` and an Event, and
  is repaired by the command that they print.
"""

import itertools
import json
import re
import shutil
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from ...lab.host import LabError
from ..healing.store import Store
from . import workloads
from .cases import NAMESPACE, OLD_TOKEN, Case, GoodValue, LateFailure, Shared, WrongValue
from .load import repeating, say
from .row import markdown
from .workloads import FAILURES, Document, Way

TRYING_WAYS: Final = (Way.TWO, Way.VARIABLE, Way.SIDECAR, Way.SIGNAL, Way.HTTP)
DISTURBANCES: Final = ("drained", "scaled up", "scaled down", "redeployed")
POLL_PAUSE_SECONDS: Final = 8
STAGGER_SECONDS: Final = 3
"""The time between the starts of two cases, so that a small host need not start all pods at once."""


def all_cases(shared: Shared) -> list[Case]:
    """Return the cases, with the slowest ways first."""
    good = [
        GoodValue(shared, number, way, workloads.NEVER_READY if number % 3 else workloads.AT_ONCE, disturbance)
        for number, (way, disturbance) in enumerate(itertools.product(TRYING_WAYS, DISTURBANCES), start=1)
    ]
    wrong = [WrongValue(shared, way, program) for way in Way for program in FAILURES]
    return sorted([*good, *wrong, LateFailure(shared)], key=lambda case: (*TRYING_WAYS, *Way).index(case.way))


def run(store: Store, patience_seconds: float, pattern: str) -> list[str]:
    """Run the cases whose name matches the pattern, print their outcomes, and return what went wrong."""
    shared = Shared(store, patience_seconds)
    cases = [case for case in all_cases(shared) if re.search(pattern, case.name)]
    if not cases:
        return [f"no case matches {pattern}"]
    _remove(shared)
    _prepare(shared, cases)

    def install(case: Case) -> None:
        _create(shared, case.manifests)
        case.wait_until_serving(OLD_TOKEN)

    def change(case: Case) -> None:
        began = time.monotonic()
        case.outcome = case.run()
        say(f"{case.name}: {case.outcome} after {time.monotonic() - began:.0f} s")
        shared.kubectl("delete", "--wait=false", "-f", "-", stdin=_as_list(case.manifests[1:]))

    with repeating(shared.poll, POLL_PAUSE_SECONDS):
        _side_by_side(cases, install)
        say(f"matrix: {len(shared.pods)} pods are installed")
        _side_by_side([case for case in cases if not case.problem], change)
    print(f"\n{summary(cases)}\n", flush=True)
    problems = [f"{case.name}: {case.problem}" for case in cases if case.problem]
    if not problems:  # a failed case stays in a running lab, for inspection
        _remove(shared)
    return problems


def _as_list(documents: Sequence[Document]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})


def _create(shared: Shared, documents: Sequence[Document]) -> None:
    shared.kubectl("create", "--validate=false", "-f", "-", stdin=_as_list(documents))


def _remove(shared: Shared) -> None:
    shared.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")
    shutil.rmtree(shared.starts.folder, ignore_errors=True)
    shared.poll()
    if shared.secrets:
        shared.safe("purge", *shared.secrets, "--yes")


def _prepare(shared: Shared, cases: Sequence[Case]) -> None:
    """Create the namespace, the backend and the first version of each secret."""
    shared.kubectl("create", "namespace", NAMESPACE)
    _create(shared, workloads.backend())
    shared.safe("apply", "-f", "-", stdin=json.dumps({"secrets": {case.secret: case.declaration() for case in cases}}))
    shared.kubectl("rollout", "status", "deployment/backend", f"--timeout={shared.patience_seconds:.0f}s")
    shared.poll()


def _side_by_side(cases: Sequence[Case], step: Callable[[Case], None]) -> None:
    """Run a step for each case, in threads that can reach pods."""

    def run_step(number: int, case: Case) -> None:
        time.sleep(number * STAGGER_SECONDS)
        case.shared.store.lab.machines[0].inside.enter_network()
        try:
            step(case)
        except LabError as error:
            case.outcome, case.problem = "WRONG", str(error)
            status = case.shared.safe("rollout", "status", case.secret, code=None)
            say(f"{case.name}: {error}\n{status}\n{case.shared.kubectl('get', 'pods', '-l', f'case={case.name}')}")

    with ThreadPoolExecutor(max(1, len(cases))) as pool:
        list(pool.map(run_step, itertools.count(), cases))


def summary(cases: Sequence[Case]) -> str:
    cells = {(case.way, case.program.failure): case.outcome for case in cases if isinstance(case, WrongValue)}
    rows = [[way, *(cells.get((way, program.failure), "-") for program in FAILURES)] for way in Way]
    good = [case.outcome for case in cases if isinstance(case, GoodValue)]
    lines = [markdown(["Wrong value", *(program.failure for program in FAILURES)], rows), ""]
    lines.append(f"Good values: {good.count('passed')} of {len(good)} passed")
    lines += [f"Late failure: {case.outcome}" for case in cases if isinstance(case, LateFailure)]
    return "\n".join(lines)
