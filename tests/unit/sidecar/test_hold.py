"""The decisions about a held pod, and its marker."""

import itertools

import pytest

from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.manifest import Manifest, SecretEntry
from raftsafe.sidecar.hold.decide import Failures, Trial, trial_of
from raftsafe.sidecar.wire import messages as m

KEY = "shop/key"
REFUSED = "GET http://127.0.0.1/: connection refused"
REJECTED = "GET http://127.0.0.1/ answered 500"


def manifest(version, **more):
    return Manifest(1, True, {KEY: SecretEntry(version, "key", ("value",))}, trials={KEY: 2}, **more)


def update(version, store="first", complete=True):
    changes = {KEY: m.Secret(KEY, version, version, {"value": b"%d" % version})}
    return FilesUpdate(changes, version, complete, {}, store=store, trials={KEY: 2} if version == 2 else {})


@pytest.mark.parametrize(
    ("files", "on_trial", "restarts", "is_restart_due", "expected"),
    [
        pytest.param(manifest(2), {KEY: 2}, True, False, Trial.RUNNING, id="on trial"),
        pytest.param(manifest(2), None, True, False, Trial.RUNNING, id="the node has not said"),
        pytest.param(manifest(2, former={KEY}), {}, True, False, Trial.RUNNING, id="another store"),
        pytest.param(manifest(2), {"shop/other": 5}, True, False, Trial.PROMOTED, id="promoted"),
        pytest.param(manifest(3), {}, True, False, Trial.PROMOTED, id="a later step that it does not use"),
        pytest.param(manifest(3, started={KEY: 2}), {}, True, True, Trial.OUTDATED, id="undone"),
        pytest.param(manifest(2, started=None), {}, True, True, Trial.OUTDATED, id="restored with another value"),
        pytest.param(manifest(3, started={KEY: 2}), {}, True, False, Trial.CHANGED, id="no restart will come"),
        pytest.param(manifest(3), {}, False, False, Trial.CHANGED, id="undone, and it reloads"),
    ],
)
def test_state_of_the_trial(files, on_trial, restarts, is_restart_due, expected):
    assert trial_of(files, on_trial, restarts=restarts, is_restart_due=is_restart_due) is expected


def test_slow_application_gets_its_time_once_it_listens():
    failures = Failures(within=5)
    now = 0.0
    while now < 300:
        now += failures.record(now, REFUSED)
        assert not failures.are_conclusive
    checked_at = []
    while not failures.are_conclusive:
        checked_at.append(now)
        now += failures.record(now, REJECTED)
    assert checked_at == [300, 301, 302, 304, 305]


def test_no_crash_leaves_a_value_on_trial_without_its_marker(memory):
    for crash_after in itertools.count():
        root = memory / str(crash_after)
        root.mkdir()
        files = Generations(str(root))
        steps = itertools.chain(files.steps(update(2), "shop", {}), files.steps(update(3), "shop", {}))
        done = len(list(itertools.islice(steps, crash_after)))
        assert (root / "..data/..held").exists() == (root / "key").exists()
        restarted = Generations(str(root))
        restarted.recover()
        assert bool(restarted.hold_marker) == (root / "key").exists()
        if done < crash_after:
            break
    assert (root / "key").read_bytes() == b"3"


def test_value_that_is_undone_before_the_application_starts_holds_nothing(memory):
    files = Generations(str(memory))
    files.apply(update(2, complete=False), "shop")
    files.apply(update(3), "shop")
    assert not (memory / "..data/..held").exists()


def test_verified_version_is_not_claimed_for_another_store(memory):
    files = Generations(str(memory))
    files.apply(update(2), "shop")
    files.end_hold(is_verified=True)
    files.apply(update(3), "shop")
    assert files.manifest.trials == {KEY: 2}
    files.apply(update(2, store="second"), "shop")
    assert not files.manifest.trials
    assert not (memory / "..data/..held").exists()
