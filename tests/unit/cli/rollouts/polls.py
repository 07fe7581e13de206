"""Builds the polls of a rollout, and runs `safe rollout status` over them with a simulated clock."""

import dataclasses
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftsafe.cli import options
from raftsafe.cli.commands import rollout
from raftsafe.cli.rollouts import status, watch, written
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, gather_crashes, rollouts
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Canary, CanaryVerdict, History, Standing
from raftsafe.model.api.answers_consumers import Consumers

from ....fakes.answers import made

NAME, WEB = "shop/db", "shop/Deployment/web"


def pod(name, version=1, **fields):
    return made(
        Standing, namespace="shop", pod=name, node="safe-0", connected=True, counts=True, version=version, **fields
    )


def old(name):
    return pod(name, pinned=True, in_use=1, tries_at_startup=True)


def new(name, on_trial=True):
    return pod(name, 2, pinned=True, in_use=2, tries_at_startup=True, started_on_trial=on_trial, in_canary=on_trial)


def first(step, name="", **fields):
    """Return an entry of a plan. By default, it is that of a workload that is restarted, and has a probe."""
    return {"workload": WEB, "step": step, "pod": name and f"shop/{name}", "evidence": "probe", **fields}


def running(pods, *plan, **canary):
    known = {"version": 2, "before": 1, "wave": 1, "waves": 2, "state": "running", "is_planned": bool(plan)}
    return Rollout(NAME, 2, pods, [], canary=made(Canary, **known | canary, first_pods=plan))


def verdict(outcome, version=2, **fields):
    proofs = [{"workload": WEB, "evidence": "probe"}] if outcome == "passed" else []
    return made(CanaryVerdict, version=version, outcome=outcome, proofs=proofs, **fields)


def undone(pods, version=2, **fields):
    """Return the poll after an undo. Its sentence must not be printed, because the verdict has the facts."""
    canary = made(Canary, version=version, before=version - 1, state="undone", why="the node's own sentence")
    return Rollout(NAME, version + 1, pods, [], canary=canary, verdict=verdict("undone", version, **fields))


KEPT = [old("web-b"), old("web-c")]
FIRST_POD = [
    running(KEPT),
    running(KEPT, first("wanted")),
    running([*KEPT, new("web-d")], first("starting", "web-d")),
    running([*KEPT, new("web-d")], first("checking", "web-d")),
]
EVERYWHERE = Rollout(NAME, 2, [pod(f"web-{index}", 2) for index in range(3)], [])
PASSED = dataclasses.replace(EVERYWHERE, verdict=verdict("passed"))


def simulate_clock(monkeypatch, slept, sleep=None):
    """Let the commands that follow a rollout append their pauses to `slept`, or call `sleep`, instead of waiting."""
    clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=sleep or slept.append)
    for module in (rollout, watch, written):
        monkeypatch.setattr(module, "time", clock)


@pytest.fixture
def wait(monkeypatch):
    """Return a function that runs the command over some polls, and returns its exit code and its lines."""

    def run(polls, *arguments, history=()):
        slept = run.slept = []
        polls = list(polls)
        monkeypatch.setattr(options, "client", lambda timeout: _NoClient(history))
        monkeypatch.setattr(rollouts, "ask", lambda client, name: polls.pop(0) if len(polls) > 1 else polls[0])
        monkeypatch.setattr(rollouts, "account", lambda client, polled: polled)
        monkeypatch.setattr(evidence, "ask_consumers", lambda client, name: Consumers(error="not listed"))
        monkeypatch.setattr(gather_crashes, "of_rollout", lambda client, polled: [])
        simulate_clock(monkeypatch, slept)
        monkeypatch.setattr(status, "time", SimpleNamespace(time=lambda: sum(slept)))
        done = CliRunner().invoke(rollout.status, [NAME, *(arguments or ["--wait"])], catch_exceptions=False)
        return done.exit_code, done.output.splitlines()

    return run


class _NoClient:
    connection = SimpleNamespace(tunnel=None)

    def __init__(self, verdicts):
        self._history = made(History, versions=[{"version": each.version, "verdict": each} for each in verdicts])

    def get(self, route, name, query):
        """At the end, the command reads the verdicts on older versions, and whether a rotation has further steps."""
        if route is routes.HISTORY:
            return SimpleNamespace(data=self._history)
        return SimpleNamespace(data=SimpleNamespace(rotation=None))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass
