"""The first level of the exhaustive search, and the table's agreement with the store and with the manual."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.store import canary_transitions
from node.store.rules import TABLE, WHILE_PAUSED, Action, Fate, Phase, Row

from .search import BACKUP, CONFIRM, STATES, STEP, Findings, search

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "rotation.md"


def test_table_has_a_row_for_every_action_and_a_column_for_every_phase():
    assert list(TABLE) == list(Action)
    assert Row._fields == (*(phase.value for phase in Phase), "applier")


def test_manual_shows_the_table():
    cells = {action: (*row[:5], WHILE_PAUSED.get(action, row.canary), *row[5:]) for action, row in TABLE.items()}
    rows = [f"| {action.value} | {' | '.join(row)} |" for action, row in cells.items()]
    assert "\n".join(rows) in PAGE.read_text("utf-8")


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
    assert findings.applied == allowed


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


async def test_search_reports_a_canary_that_loses_its_pods(monkeypatch):
    monkeypatch.setattr(canary_transitions, "carry_over", lambda _before, record: record)
    findings = await search("canary in wave 1", depth=1)
    assert findings.shortest == {"a canary that continues changes its pods": ("canary in wave 1", "rotate --now")}
