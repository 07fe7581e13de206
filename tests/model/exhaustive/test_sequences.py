"""The first level of the exhaustive search, and the table's agreement with the store."""

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.node.store import canary_requirement, canary_transitions, records
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import Record
from raftsafe.node.store.rules import TABLE, Action, Fate, Phase, Row

from .search import ADVANCE, BACKUP, CONFIRM, MARK, STATES, STEP, Findings, search

REPEAT_WITH_PAUSE = "apply the newest password with a pause"


def test_table_has_a_row_for_every_action_and_a_column_for_every_phase():
    assert list(TABLE) == list(Action)
    assert Row._fields == (*(phase.value for phase in Phase), "applier")


@pytest.mark.slow
async def test_every_command_in_every_state_keeps_the_invariants_and_reaches_its_table_entry():
    findings = Findings()
    for state in STATES:
        findings.add(await search(state, depth=1))
    for state in ("idle, after a rotation with overlap", "rotation step previous in a canary"):
        findings.add(await search(state, depth=2))  # a restore does nothing until another command has made a change
    assert findings.shortest == {}
    allowed = {
        (phase, action)
        for action, row in TABLE.items()
        for phase, fate in zip(Phase, row[: len(Phase)], strict=True)
        if fate is not Fate.REFUSED
    }
    assert findings.applied == allowed | {(Phase.CANARY, Action.RESUME)}


@pytest.mark.parametrize(
    "sequence",
    [
        ["rotate --now", "rollback --to the oldest"],
        ["delete", "put --canary --generate --not-before"],
    ],
)
async def test_every_command_keeps_the_invariants_while_the_applier_is_absent(sequence, monkeypatch):
    monkeypatch.setitem(STATES, "waiting", [*STATES["idle, with an applier"], BACKUP, *sequence])
    assert (await search("waiting", depth=1)).shortest == {}


@pytest.mark.parametrize("steps", [[], [CONFIRM, STEP, CONFIRM]])
async def test_edit_continues_a_restored_rotation_that_lacks_a_login_in_use(steps, monkeypatch):
    rotating = [*STATES["rotation waiting for its applier"], *steps]
    restored = [*rotating, BACKUP, "rotate --now", CONFIRM, "backup restore --replace"]
    monkeypatch.setitem(STATES, "restored", restored)
    assert (await search("restored", depth=1)).shortest == {}


@pytest.mark.parametrize(
    "sequence", [[], ["delete"], ["delete", "undelete"], ["rotate --now"], ["rotate --now", "rollout resume"]]
)
async def test_every_command_keeps_the_invariants_later_in_a_pause(sequence, monkeypatch):
    monkeypatch.setitem(STATES, "later", ["put --generate", "apply with a pause", ADVANCE, BACKUP, *sequence])
    assert (await search("later", depth=1)).shortest == {}


@pytest.mark.parametrize("sequence", [["delete", REPEAT_WITH_PAUSE], [REPEAT_WITH_PAUSE, "patch to stop generating"]])
async def test_every_command_keeps_the_invariants_after_a_repeat_with_a_pause_in_a_rotation(sequence, monkeypatch):
    monkeypatch.setitem(STATES, "repeated", [*STATES["rotation step previous in a canary"], BACKUP, *sequence])
    assert (await search("repeated", depth=1)).shortest == {}


@pytest.mark.parametrize(
    "sequence",
    [["put --not-before", "put --always-canary"], ["put", MARK, "put --canary --generate --not-before"]],
)
async def test_every_command_keeps_the_invariants_after_a_put_has_kept_the_window_on_trial(sequence, monkeypatch):
    monkeypatch.setitem(STATES, "kept", [*sequence, "put --keep-window"])
    assert (await search("kept", depth=1)).shortest == {}


async def test_search_reports_an_edit_that_ends_a_pause(monkeypatch):
    monkeypatch.setattr(canary_transitions, "carry_over", lambda _before, record, *_: record)
    findings = await search("paused canary in two workloads", depth=1)
    assert "a pause is lost" in findings.shortest


async def test_search_reports_the_release_of_a_paused_canary(monkeypatch):
    advance = canary_transitions.advance

    def ignoring_the_pause(record, *more):
        advanced = advance(replace(record, canary=replace(record.canary, pause="")), *more)
        return replace(advanced, canary=replace(advanced.canary, pause=record.canary.pause))

    monkeypatch.setattr(canary_transitions, "advance", ignoring_the_pause)
    assert list((await search("paused canary", depth=1)).shortest) == ["a paused canary is released"]


async def test_search_reports_a_new_canary_that_keeps_a_discarded_version_in_its_pods(monkeypatch):
    monkeypatch.setattr(canary_transitions, "must_undo_first", lambda *_: False)
    assert "a pod is due an older version" in (await search("canary in a first pod", depth=1)).shortest


async def test_search_reports_a_version_that_inherits_a_plan(monkeypatch):
    monkeypatch.setattr(Canary, "without_restarts", lambda canary: canary)
    assert "a version inherits a plan" in (await search("planned canary", depth=1)).shortest


async def test_search_reports_a_version_that_settles_without_a_verdict(monkeypatch):
    settle = canary_transitions.settle
    monkeypatch.setattr(canary_transitions, "settle", lambda *given: replace(settle(*given), verdict=None))
    assert list((await search("released canary", depth=1)).shortest) == ["a version settles without a verdict"]


async def test_search_reports_a_history_that_drops_verdicts(monkeypatch):
    monkeypatch.setattr(records, "abridged", lambda _verdict: None)
    assert list((await search("canary that has passed", depth=1)).shortest) == ["the history loses a verdict"]


async def test_search_reports_a_rotation_that_skips_a_required_canary(monkeypatch):
    monkeypatch.setattr(Attributes, "tries_rotations", False)
    monkeypatch.setattr(Record, "requires_canary", lambda *_: False)
    findings = await search("always-canary, with a schedule", depth=1)
    assert "a new value skips the canary that its secret requires" in findings.shortest


async def test_search_reports_an_undo_that_would_remove_always_canary(monkeypatch):
    monkeypatch.setattr(canary_requirement, "in_every_version", lambda record: record)
    assert list((await search("idle", depth=1)).shortest) == ["always_canary changes unasked"]
