"""The comparison with the last release notices a pod that no longer waits, and allows no more than its list says."""

import dataclasses

import pytest

from ...process.behavior import admitted, allowed
from ...process.behavior.differences import InStore
from ...process.behavior.scripts import Command
from ...process.behavior.store import Outcome

FETCH = {"image": admitted.IMAGE, "env": [{"name": "SAFE_TOKEN_FILE"}], "volumeMounts": []}
SIDECAR = {**FETCH, "restartPolicy": "Always"}
GATE = {"name": "raftsafe-init", "image": admitted.IMAGE}


@pytest.mark.parametrize(
    ("inits", "waits"),
    [
        ([FETCH], True),
        ([SIDECAR, GATE], True),
        ([{**SIDECAR, "startupProbe": {}}], True),
        ([SIDECAR], False),
        ([GATE], False),
        ([SIDECAR, {**GATE, "image": "own"}], False),
        ([SIDECAR, {**GATE, "restartPolicy": "Always"}], False),
    ],
)
def test_a_pod_waits_only_behind_an_injected_container_that_blocks(inits, waits):
    pod = {"spec": {"initContainers": inits, "containers": [{"image": "web"}]}}
    assert ("web waits for its secrets" in admitted.properties(pod)) == waits


def outcome(value, versions, *, repeated=(), code=0, is_on_trial=False):
    listed = [{"version": each, "mark": "", "repeated": each in repeated} for each in versions]
    return Outcome(code, {"web:db": value}, {"value": value}, versions, is_on_trial, False, {"versions": listed}, "")


ROLLBACK = InStore(
    (Command("rollback demo/db"),),
    before=outcome("right", [3, 2, 1], repeated=[2]),
    old=outcome("retired", [4, 3, 2, 1]),
    new=outcome("right", [4, 3, 2, 1]),
)
CANARY = InStore(
    (Command("put demo/db --canary"),),
    before=outcome("right", [1]),
    old=outcome("right", [2, 1], is_on_trial=True),
    new=outcome("right", [2, 1]),
)
HISTORY = InStore(
    (Command("put demo/db"),),
    before=outcome("right", [3, 2, 1]),
    old=outcome("right", [4, 3, 2]),
    new=outcome("right", [4, 3, 1], repeated=[3]),
)
QUOTA = InStore(
    (Command("put demo/db"),),
    before=outcome("right", [2, 1]),
    old=outcome("right", [3, 1]),
    new=outcome("right", [3, 2], repeated=[2]),
)
RELEASES = ("3639166c", "ad9cab23", "0123abcd")


def releases_that_allow(difference):
    return [release for release in RELEASES if allowed.entry(release + "0" * 32, difference)]


def test_an_entry_applies_only_to_its_release():
    assert releases_that_allow(ROLLBACK) == releases_that_allow(QUOTA) == ["ad9cab23"]
    assert releases_that_allow(CANARY) == releases_that_allow(HISTORY) == ["3639166c"]


@pytest.mark.parametrize(
    "difference", [ROLLBACK, CANARY, HISTORY, QUOTA], ids=["rollback", "canary", "history", "quota"]
)
@pytest.mark.parametrize("change", [{"code": 1}, {"files": {}}, {"value": {"value": "other"}}], ids=str)
def test_no_entry_allows_a_refusal_or_another_value(difference, change):
    assert not releases_that_allow(dataclasses.replace(difference, new=dataclasses.replace(difference.new, **change)))


@pytest.mark.parametrize(
    "difference",
    [
        dataclasses.replace(ROLLBACK, script=(Command("rollback demo/db --to 1"),)),
        dataclasses.replace(ROLLBACK, before=outcome("right", [3, 2, 1])),
        dataclasses.replace(CANARY, before=outcome("other", [1])),
        dataclasses.replace(HISTORY, new=outcome("right", [4, 3], repeated=[3])),
        dataclasses.replace(QUOTA, before=outcome("other", [2, 1])),
    ],
    ids=["a named version", "no repeat", "a new value without its canary", "a shorter history", "a new value"],
)
def test_no_entry_allows_a_similar_difference(difference):
    assert not releases_that_allow(difference)
