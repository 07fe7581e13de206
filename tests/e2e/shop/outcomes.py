"""What the tests expect after a wrong and after a right key."""

from .environment import Run
from .release import Release
from .traffic import KEY_REJECTED


def assert_nothing_failed(release: Release) -> None:
    """No request and no job has failed since the installation."""
    assert not release.traffic.failures()
    assert release.jobs(), "no job has run"
    assert all(release.jobs()), "a job failed"


def assert_contained(release: Release, key: str, run: Run, hold: bool) -> None:
    if hold:
        assert_nothing_failed(release)
        assert set(release.reach(key)) == {"web"}
        assert release.calls_with(key), "the key was undone, but not because the provider rejected it"
    else:
        assert run.failures[KEY_REJECTED] > 0


def assert_rolled_once(release: Release, revisions_before: dict[str, int]) -> None:
    assert release.revisions() == {name: revision + 1 for name, revision in revisions_before.items()}


def assert_all_have(release: Release, key: str) -> None:
    """The Deployments must have it as soon as the pipeline has ended. Only their old pods may still be terminating."""
    assert release.have_all_started(key)
    release.wait_until_all_have(key)
    release.run_report()
    assert release.reach(key)["report"] == 1
