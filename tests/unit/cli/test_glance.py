"""The live view of a healthy and an unhealthy store."""

from typing import Any

from msgspec import UNSET, structs

from raftsafe.cli.commands.status import render_screen
from raftsafe.client.retries import Failure
from raftsafe.model.api.answers_cluster import Status

from ...fakes.answers import made

NOW = 1_800_000_000_000


def node(name: str, **more: Any) -> Status:
    given = {"state": "follower", "leader": "safe-1", "voters": ["safe-0", "safe-1", "safe-2"], "term": 3}
    counts = {"commit_index": 500, "applied": 500, "secrets": 41, "sidecars": 7, "at_ms": NOW, "version": "0.2.0"}
    backup = {"proven_backup": {"made_ms": NOW - 7 * 3_600_000}}
    return made(
        Status, **{"node": name, "quorum": True, "ready": True, "disk_ok": True, **given, **counts, **backup, **more}
    )


def test_screen_shows_a_healthy_store() -> None:
    before = {"safe-0": node("safe-0", applied=480, at_ms=NOW - 2000)}
    nodes = {"safe-0": node("safe-0"), "safe-1": node("safe-1", state="leader", applied=499, connected=["safe-2"])}
    assert render_screen(nodes, (), before, NOW).splitlines() == [
        "writes work: safe-1 leads 3 voters",
        "41 secrets, 14 pods served, 10 changes per second, verified backup: 7 hours old",
        "",
        "NODE    STATE     BEHIND  READY  DISK  PODS  VERSION",
        "safe-0  follower  0       yes    yes   7     0.2.0",
        "safe-1  leader    1       yes    yes   7     0.2.0",
        "safe-2  unknown   -       -      -     -     -",
    ]


def test_screen_shows_problems_in_the_headline_and_the_notes() -> None:
    disk = {"disk_ok": False, "disk": {"trouble": "the volume is read-only"}}
    ill = {"safe-0": node("safe-0", quorum=False, ready=False, leader=None, proven_backup=None, **disk)}
    away = Failure("unreachable", "https://safe-1:8500", "connection refused")
    lines = render_screen(ill, [away], {}, NOW).splitlines()
    assert lines[0].startswith("WRITES ARE REFUSED") and lines[1].endswith("verified backup: NONE")
    assert lines[-2:] == [
        "https://safe-1:8500 did not respond: connection refused",
        "safe-0: the volume is read-only",
    ]
    assert render_screen({}, (), {}, NOW) == "NO NODE RESPONDS; pods keep their files"


def test_screen_omits_what_an_older_node_does_not_report() -> None:
    old = structs.replace(node("safe-0"), proven_backup=UNSET)
    assert "backup" not in render_screen({"safe-0": old}, (), {"safe-0": old}, NOW)
