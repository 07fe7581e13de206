"""What the tests expect of a wrong and of a right key."""

import contextlib
from collections.abc import Iterator

from .environment import PASSED, UNDONE, Run
from .pipeline import Step
from .release import Release


def assert_undone(step: Step) -> None:
    """The key's author sees the failure."""
    assert step.code == UNDONE, step
    assert "undone" in step.stdout + step.stderr, step


def assert_passed(step: Step) -> None:
    assert step.code == PASSED, step


def assert_nothing_failed(release: Release) -> None:
    """No request and no job has failed since the installation."""
    if release.has_web:
        assert not release.traffic.failures(), release.traffic.failures()
    assert release.jobs(), "no job has run"
    assert all(release.jobs()), "a job failed"


@contextlib.contextmanager
def contained(release: Release, key: str, name: str = "a wrong key", *, pods: int = 1) -> Iterator[Run]:
    """The block writes a wrong key. At most `pods` web servers start with it, no other process does, and nothing fails."""
    with release.measured(name) as run:
        yield run
        release.wait_until_all_have(release.key)
        reach = release.reach(key)
        run.remark = f"it reached {dict(reach)}"
    assert_nothing_failed(release)
    assert set(reach) <= {"web"}, reach
    assert reach["web"] <= pods, reach
    callers = {call.workload for call in release.calls_with(key)}
    assert callers == {"web" if release.has_web else "check"}, f"the provider got the key from {callers}"


@contextlib.contextmanager
def delivered(release: Release, key: str, name: str = "a right key", *, rollouts: int = 1) -> Iterator[Run]:
    """The block writes a right key. It passes a canary, and reaches all pods in at most `rollouts`. Nothing fails."""
    before = release.revisions()
    with release.measured(name) as run:
        yield run
    assert release.have_all_started(key), "the command has ended before the rollout"
    verdict = release.stored()["verdict"]
    assert verdict["outcome"] == "passed", verdict
    release.wait_until_all_have(key)
    release.key = key
    assert_nothing_failed(release)
    rolled = {name: revision - before[name] for name, revision in release.revisions().items()}
    assert max(rolled.values()) <= rollouts, rolled
