"""Builds the polls of a rollout, and runs `safe rollout status` over them with a simulated clock."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftsafe.cli import options
from raftsafe.cli.commands import rollout
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, gather_crashes, rollouts
from raftsafe.model.api.answers import Canary, CanaryWorkload, Standing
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


def running(pods, reason="", seconds=0, *, passed=False, **canary):
    waiting = [made(CanaryWorkload, workload=WEB, reason=reason, seconds=seconds)] if reason else []
    canary = made(Canary, **{"version": 2, "before": 1, "wave": 1, "waves": 3, "state": "running", **canary})
    return Rollout(NAME, 2, pods, [], canary=canary, waiting=waiting, has_passed_a_stage=passed)


def wave(number, members, reason="", seconds=0, verifies=True):
    pods = [
        pod(f"web-{index}", 1 + (index < members), in_canary=index < members, well=True, verifies=verifies)
        for index in range(3)
    ]
    return running(pods, reason, seconds, passed=number > 1 and verifies, wave=number, pod="shop/web-0")


def first_pod(pods, reason, seconds=0, evict=""):
    return running(pods, reason, seconds, first_pods=[{"workload": WEB, "evict": evict}])


def restart(pods, reason, seconds=0):
    return running(pods, reason, seconds, passed=True, restarting="shop/web", restart_stage="all")


KEPT = [old("web-b"), old("web-c")]
FIRST_POD = [
    running([old("web-a"), *KEPT]),
    first_pod([old("web-a"), *KEPT], "not_evicted", evict="web-a"),
    first_pod(KEPT, "pending", evict="web-a"),
    first_pod([*KEPT, new("web-d")], "pending"),
    first_pod([*KEPT, new("web-d")], "starting"),
]
WAVES = [wave(1, 1), wave(2, 2), wave(3, 3)]
EVERYWHERE = Rollout(NAME, 2, [pod(f"web-{index}", 2) for index in range(3)], [])


@pytest.fixture
def wait(monkeypatch):
    """Return a function that runs the command over some polls, and returns its exit code and its lines."""

    def run(polls, *arguments):
        slept, polls = [], list(polls)
        monkeypatch.setattr(options, "client", lambda timeout: _NoClient())
        monkeypatch.setattr(rollouts, "ask", lambda client, name: polls.pop(0) if len(polls) > 1 else polls[0])
        monkeypatch.setattr(rollouts, "account", lambda client, polled: polled)
        monkeypatch.setattr(evidence, "ask_consumers", lambda client, name: Consumers(error="not listed"))
        monkeypatch.setattr(gather_crashes, "of_rollout", lambda client, polled: [])
        clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append, time=lambda: sum(slept))
        monkeypatch.setattr(rollout, "time", clock)
        done = CliRunner().invoke(rollout.status, [NAME, *(arguments or ["--wait"])], catch_exceptions=False)
        return done.exit_code, done.output.splitlines()

    return run


class _NoClient:
    connection = SimpleNamespace(tunnel=None)

    def get(self, route, name, query):
        """The command reads the secret at the end, to see whether a rotation has further steps."""
        return SimpleNamespace(data=SimpleNamespace(rotation=None))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass
