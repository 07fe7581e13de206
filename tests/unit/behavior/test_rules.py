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


def outcome(value):
    return Outcome(0, {"web:db": value}, {"value": value}, [1], False, False, {}, "")


def test_an_entry_applies_only_to_its_release_and_its_condition(monkeypatch):
    entry = allowed.Allowed("0123abcd", lambda found: found.new.value == {"value": "right"}, "It was wrong.")
    monkeypatch.setattr(allowed, "ALLOWED", (entry,))
    corrected = InStore((Command("rollback demo/db"),), outcome("first"), old=outcome("wrong"), new=outcome("right"))
    its_commit, another_commit = "0123abcd" + "0" * 32, "f" * 40
    assert allowed.entry(its_commit, corrected) is entry
    assert allowed.entry(another_commit, corrected) is None
    assert allowed.entry(its_commit, dataclasses.replace(corrected, new=outcome("other"))) is None
