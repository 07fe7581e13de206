"""Runs the table of events in docs/internals/delivery.md and some more, and compares every cell."""

import re
import string
from pathlib import Path

import pytest

from ..world import APPLIER
from .events import EVENTS, SETUP
from .invariants import happen
from .pods import WEB, WORKER, Login, Pod, login_of
from .search import new_worlds
from .world import World

PAGE = Path(__file__).parents[4] / "docs" / "internals" / "delivery.md"
MORE_TIMELINES = """
The views of a record drift apart while the applier is down.

| Event | Newest | `settled` | `released` | `released_trial` | `for_applier` |
|---|---|---|---|---|---|
| The secret is created | 1 | 1 | 1 | - | 1 |
| `put --canary` reaches `web` | 2 | 1 | 1 | 2 | 2 |
| The applier goes down | 2 | 1 | 1 | 2 | 2 |
| `put` | 3 | 3 | 1 | 2 | 3 |
| `apply` of another field, with a canary | 4 | 3 | 1 | 2 | 3 |
| A new pod of the applier starts | 4 | 3 | 3 | 4 | 4 |

A written value becomes current in one version. Without an applier, the put would write B B B.

| Event | Newest | Applier has | `web` has | `worker` uses | Database accepts |
|---|---|---|---|---|---|
| The secret is created | 1 | A A A | A A A | A | A |
| `put`, applied but not confirmed | 2 | A B B | A A A | A | A, B |
| The applier confirms | 2 | A B B | A B B | A | A, B |
| `worker` restarts | 2 | A B B | A B B | B | A, B |
| The overlap time passes | 3 | B B B | B B B | B | B |

The store cannot tell a refused value from a database that is down, so it waits for a person. No application got B, so B
needs no overlap.

| Event | Newest | Applier has | `web` has | `worker` uses | Database accepts |
|---|---|---|---|---|---|
| The secret is created | 1 | A A A | A A A | A | A |
| `patch` with a password that the database refuses | 2 | A B B | A A A | A | A |
| The overlap time passes | 2 | A B B | A A A | A | A |
| `rollback` | 3 | A A A | A A A | A | A |

After a leak, `--now` skips the overlap, but not the applier: only that can end A, and B would not work without it.
`worker` cannot log in until it restarts.

| Event | Newest | Applier has | `web` has | `worker` uses | Database accepts |
|---|---|---|---|---|---|
| The secret is created | 1 | A A A | A A A | A | A |
| The applier goes down | 1 | - | A A A | A | A |
| `rotate --now` | 2 | - | A A A | A | A |
| A new pod of the applier starts | 2 | B B B | B B B | A | B |
| `worker` restarts | 2 | B B B | B B B | B | B |

After an undo, `web` has used B, so B gets an overlap too. Version 3 is released at once, because it has no new login.
Its overlap time starts only after the applier has confirmed it.

| Event | Newest | Applier has | `web` has | `worker` uses | Database accepts |
|---|---|---|---|---|---|
| The secret is created | 1 | A A A | A A A | A | A |
| `put --canary` reaches `web` | 2 | A B B | A B B | A | A, B |
| The applier goes down | 2 | - | A B B | A | A, B |
| The canary is undone | 3 | - | B A A | A | A, B |
| The overlap time passes | 3 | - | B A A | A | A, B |
| A new pod of the applier starts | 3 | B A A | B A A | A | A, B |
| The overlap time passes | 4 | A A A | A A A | A | A |

After a total loss, provisional values keep the login of running pods until the restore.

| Event | Newest | Applier has | `web` has | A new pod gets | Database accepts |
|---|---|---|---|---|---|
| Git creates the secret, and a backup is saved | 1 | A A A | A A A | A A A | A |
| All disks are lost | - | A A A | A A A | - | A |
| Git recreates the secret, with provisional values | 1 | A A A | A A A | - | A |
| A new pod of the applier starts | 1 | - | A A A | - | A |
| `backup restore` | 2 | A A A | A A A | A A A | A |

After a total loss, a write before the restore ends the login of running pods.

| Event | Newest | Applier has | `web` has | `worker` uses | Database accepts |
|---|---|---|---|---|---|
| The secret is created | 1 | A A A | A A A | A | A |
| All disks are lost | - | A A A | A A A | A | A |
| `put` recreates the secret | 1 | B B B | B B B | A | B |
"""
TABLES = re.findall(r"^\| Event .*\n(?:\|.*\n)+", PAGE.read_text("utf-8") + MORE_TIMELINES, re.MULTILINE)
SLOTS = (".previous", "", ".next")
STEPS = {
    "The secret is created": ["put --applier"],
    "`put` recreates the secret": ["put --applier"],
    "Git creates the secret, and a backup is saved": ["apply from Git", "backup"],
    "Git recreates the secret, with provisional values": ["apply from Git"],
    "`put`": ["put"],
    "`put`, applied but not confirmed": ["the applier stops confirming", "put"],
    "`apply` of another field, with a canary": ["apply from Git with a canary"],
    "`put --canary` reaches `web`": ["put --canary"],
    "`patch` with a password that the database refuses": ["patch a refused password"],
    "`rotate`, applied but not confirmed": ["the applier stops confirming", "rotate"],
    "`rotate --now`": ["rotate --now"],
    "`rollback`": ["rollback"],
    "`backup restore`": ["restore"],
    "The applier goes down": ["the applier is deleted"],
    "A new pod of the applier starts": ["a healthy applier starts"],
    "The applier confirms": ["a healthy applier starts"],
    "The applier confirms, while `web` is disconnected": ["web goes offline or returns", "a healthy applier starts"],
    "`web` reconnects": ["web goes offline or returns"],
    "`worker` restarts": ["the worker restarts"],
    "The canary is undone": ["the canary fails"],
    "The overlap time passes": ["the overlap passes"],
    "All disks are lost": ["total loss"],
}
"""The tables' words for the events of events.py."""


def cells(world: World, letters: dict[Login, str]) -> dict[str, str]:
    """Return the cell of each column that a table can have. A login gets the next letter when it first appears."""

    def letter(login: Login) -> str:
        return letters.setdefault(login, string.ascii_uppercase[len(letters)])

    def slots(pod: Pod | None) -> str:
        return " ".join(letter(login_of(pod.files, slot)) for slot in SLOTS) if pod and pod.files else "-"

    record = world.member.record
    views = {
        "Newest": record,
        "`settled`": record and record.settled(),
        "`released`": record and record.released(),
        "`released_trial`": record and record.released_trial(),
        "`for_applier`": record and record.for_applier(world.outside.clock.wall_ms()),
    }
    return {column: str(view.version) if view else "-" for column, view in views.items()} | {
        "Applier has": slots(world.pods.get(APPLIER)),
        "`web` has": slots(world.pods[WEB]),
        "`worker` uses": letter(world.pods[WORKER].loaded),
        "A new pod gets": slots(world.outside.job),
        "Database accepts": ", ".join(sorted(map(letter, world.outside.accepted))),
    }


def rows(table: str) -> list[dict[str, str]]:
    columns, _rule, *lines = (line.strip("| ").split(" | ") for line in table.splitlines())
    return [dict(zip(columns, line, strict=True)) for line in lines]


def test_every_step_is_in_a_table():
    assert {row["Event"] for table in TABLES for row in rows(table)} == STEPS.keys()


@pytest.mark.parametrize("table", TABLES, ids=range(len(TABLES)))
def test_the_store_does_what_the_table_shows(table):
    with new_worlds() as loop:
        world, letters = World(loop), {}
        for pod in (APPLIER, WEB, WORKER):
            world.start_pod(pod)
        for row in rows(table):
            for name in STEPS[row["Event"]]:
                happen(world, (EVENTS | SETUP)[name])
            seen = {"Event": row["Event"], **cells(world, letters)}
            assert {column: seen[column] for column in row} == row
        assert world.violations == set()
