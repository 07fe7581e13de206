import dataclasses
import os
import signal
import subprocess
from types import SimpleNamespace
from typing import Any

import pytest
from rich.console import Console

from raftsafe.dev import view
from raftsafe.model.api.answers import Canary, Secret, Sidecar
from raftsafe.model.api.answers_cluster import Status

from ...fakes.answers import made


def node(name: str, **other: Any):
    base = {
        "node": name,
        "state": "follower",
        "leader": "safe-0",
        "term": 3,
        "commit_index": 41,
        "applied": 40,
        "quorum": True,
        "ready": True,
        "secrets": 2,
        "sidecars": 1,
    }
    return made(Status, **base | other)


def report(**other: Any):
    return made(Sidecar, **{"node": "safe-1", "placed": {"demo/db": 7, "demo/api": 1}, **other})


SNAPSHOT = view.Snapshot(
    nodes={"safe-0": node("safe-0", state="leader"), "safe-1": node("safe-1"), "safe-2": None},
    processes={"safe-0": "process 1", "safe-1": "process 2", "safe-2": "was terminated by SIGKILL"},
    sidecars={"web": report(), "web-2": None},
    secrets=(
        made(Secret, name="demo/db", version=7, grants=["demo/web"], deleted=False),
        made(Secret, name="x/y", version=1, grants=[], deleted=False),
    ),
    more=True,
)


def drawn(snapshot: view.Snapshot, width: int = 120) -> str:
    console = Console(width=width, record=True, file=None, force_terminal=False)
    with console.capture() as capture:
        console.print(view.render(snapshot))
    return capture.get()


def test_the_picture_shows_nodes_leader_secrets_and_what_pods_hold() -> None:
    text = drawn(SNAPSHOT)
    for words in (
        "safe-0 leads in term 3",
        "does not respond",
        "was terminated by SIGKILL",
        "demo/api@1, demo/db@7",
        "not connected; its files are unchanged",
        "nobody yet",
        "and more: safe list",
    ):
        assert words in text
    row = next(line for line in text.splitlines() if line.startswith("safe-1"))
    assert row.split() == ["safe-1", "follower", "3", "41", "40", "2", "1", "process", "2"]


def test_a_deleted_secret_is_marked() -> None:
    gone = made(Secret, name="x/y", version=2, grants=["demo/web"], deleted=True)
    text = drawn(dataclasses.replace(SNAPSHOT, secrets=(*SNAPSHOT.secrets, gone)))
    assert [line.split() for line in text.splitlines() if "deleted" in line] == [["x/y", "2", "deleted", "demo/web"]]


def with_canary(state: str, version: int, **second_pod: Any) -> view.Snapshot:
    """Return two pods with a health check, of which web-2 is or was in the canary of version 2."""
    checked = {"namespace": "demo", "verifies": True, "index": 9, "told": 9, "unwell": "", "placed": {"demo/key": 1}}
    why = "demo/web-2: the answer was 503" if state == "undone" else ""
    canary = made(Canary, version=2, wave=1, waves=2, state=state, why=why)
    ended = {"verdict": {"version": 2, "outcome": "undone", "pod": "demo/web-2"}} if state == "undone" else {}
    secret = made(Secret, name="demo/key", version=version, grants=["demo/web"], deleted=False, canary=canary, **ended)
    pods = {"web": report(pod="web", **checked), "web-2": report(pod="web-2", **checked | second_pod)}
    return dataclasses.replace(SNAPSHOT, sidecars=pods, secrets=(secret,), more=False)


def last_rows(snapshot: view.Snapshot) -> list[str]:
    return [" ".join(line.split()) for line in drawn(snapshot, 80).splitlines() if line.startswith(("web", "demo/"))]


def test_the_picture_shows_a_pod_that_fails_its_canary() -> None:
    on_trial = {"placed": {"demo/key": 2}, "index": 10}
    assert last_rows(with_canary("running", 2, **on_trial))[1] == "web-2 safe-1 demo/key@2 being checked"
    assert last_rows(with_canary("running", 2, unwell="the answer was 503", **on_trial)) == [
        "web safe-1 demo/key@1 healthy",
        "web-2 safe-1 demo/key@2 FAILING",
        "demo/key 2 (canary, in its first pods) demo/web",
    ]


@pytest.mark.parametrize(
    ("state", "shown"),
    [({"is_blocked": True}, "BLOCKED"), ({"pause": "paused"}, "paused"), ({"wave": 2}, "in all pods")],
)
def test_the_picture_shows_where_a_canary_stands(state: dict[str, Any], shown: str) -> None:
    canary = made(Canary, **{"state": "running", "wave": 1, "waves": 2} | state)
    assert view.describe_version(made(Secret, version=2, canary=canary)) == f"2 (canary, {shown})"


def test_an_undo_and_its_pod_stay_in_the_picture_and_get_one_line() -> None:
    undone = with_canary("undone", 3)
    assert last_rows(undone) == [
        "web safe-1 demo/key@1 healthy",
        "web-2 safe-1 demo/key@1 healthy again; FAILED with demo/key@2",
        "demo/key 3 (the canary of 2 was UNDONE) demo/web",
    ]
    assert view.changes(with_canary("running", 2), undone) == [
        "demo/key: the canary of version 2 was undone: demo/web-2: the answer was 503"
    ]
    assert view.changes(undone, undone) == []


def test_a_pod_without_a_health_check_is_not_called_healthy() -> None:
    assert "healthy" not in drawn(SNAPSHOT) and "application" not in drawn(SNAPSHOT)


def test_long_names_hide_nothing_on_a_small_terminal() -> None:
    name = f"namespace/{'x' * 200}-password"
    many = {f"demo/{'y' * 100}{number}": number for number in range(40)}
    secrets = tuple(
        made(Secret, name=name, version=number, grants=[f"{name}{n}" for n in range(50)], deleted=number % 2 == 1)
        for number in range(view.MAX_SECRET_ROWS)
    )
    lines = drawn(dataclasses.replace(SNAPSHOT, secrets=secrets, sidecars={"web": report(placed=many)}), 80)
    assert len(lines.splitlines()) <= 24, lines
    assert lines.count("namespace/xxxx…xxxx-password ") == view.MAX_SECRET_ROWS, lines
    assert lines.count("deleted") == view.MAX_SECRET_ROWS // 2
    assert "34 more" in " ".join(lines.split())
    assert "and more: safe list" in lines


def test_names_are_shortened_in_the_middle() -> None:
    assert view.shorten("abcdefgh", 8) == "abcdefgh"
    assert view.shorten("abcdefghi", 8) == "abcd…ghi"
    assert view.shorten("abcdefghi", 7) == "abc…ghi"


def test_an_empty_cluster_can_be_drawn() -> None:
    assert "no leader" in drawn(view.Snapshot({"safe-0": None}, {}, {}))


def test_without_quorum_nobody_leads_whatever_a_node_believes() -> None:
    lost = dataclasses.replace(
        SNAPSHOT, nodes={"safe-0": node("safe-0", state="leader", quorum=False, stale=True, ready=False)}
    )
    assert lost.leader is None
    assert "writes are refused" in view.headline(lost)
    assert view.node_row("safe-0", lost.nodes["safe-0"], "")[1] == "leader, not ready, stale"


def test_leader_with_the_later_term_is_shown() -> None:
    two = dataclasses.replace(
        SNAPSHOT, nodes={"a": node("a", state="leader", term=4), "b": node("b", state="leader", term=5)}
    )
    assert view.headline(two) == "b leads in term 5"


def test_markup_and_control_characters_are_shown_as_text() -> None:
    odd = dataclasses.replace(
        SNAPSHOT, sidecars={"[red]x[/red]": report(placed={"a/b": 1}, error="\x1b[2J", node="[bold]n")}
    )
    text = drawn(odd)
    assert "[red]x[/red]" in text
    assert "[bold]n" in text
    assert "\x1b" not in text


def test_only_changes_produce_lines() -> None:
    first = view.changes(None, SNAPSHOT)
    assert first[:3] == ["safe-0 leads in term 3", "safe-0: process 1", "safe-1: process 2"]
    assert "web holds demo/api@1, demo/db@7 from safe-1" in first
    assert "web-2 is not connected; its files are unchanged" in first
    later = dataclasses.replace(SNAPSHOT, nodes={**SNAPSHOT.nodes, "safe-1": node("safe-1", commit_index=99)})
    assert view.changes(SNAPSHOT, later) == []
    moved = dataclasses.replace(
        SNAPSHOT, sidecars={"web": report(node="safe-0", stale=True, error="no_space"), "web-2": None}
    )
    assert view.changes(SNAPSHOT, moved) == ["web holds demo/api@1, demo/db@7 (no_space, stale) from safe-0"]
    away = dataclasses.replace(SNAPSHOT, sidecars={"web": None, "web-2": None})
    assert view.changes(SNAPSHOT, away) == ["web is not connected; its files are unchanged"]
    empty = dataclasses.replace(SNAPSHOT, sidecars={"web": report(placed={}), "web-2": None})
    assert view.changes(SNAPSHOT, empty) == ["web holds nothing yet from safe-1"]


def test_idle_nodes_are_asked_rarely_and_at_once_after_activity() -> None:
    pace = view.Pace()
    refreshes = [number / 2 for number in range(120)]
    asked = [now for now in refreshes if pace.is_due("before" if now < 20 else "after", now)]
    assert asked == [*refreshes[:10], *refreshes[40:50], 54.5]


def test_activity_changes_with_a_write_and_with_a_stopped_process(tmp_path) -> None:
    class Supervisor(dict):
        names = dict.keys

    segment = tmp_path / "safe-0" / "wal-0000000001.seg"
    segment.parent.mkdir()
    segment.touch()
    with subprocess.Popen(["sleep", "60"]) as child:
        supervisor = Supervisor({"safe-0": SimpleNamespace(pid=child.pid, alive=True)})
        cluster = SimpleNamespace(
            names=["safe-0"], workloads={}, supervisor=supervisor, folders=SimpleNamespace(data=tmp_path)
        )
        idle, still_idle = view.activity(cluster), view.activity(cluster)
        os.utime(segment, (1, 1))
        written = view.activity(cluster)
        child.send_signal(signal.SIGSTOP)
        os.waitpid(child.pid, os.WUNTRACED)
        stopped = view.activity(cluster)
        child.kill()
    assert idle == still_idle != written != stopped
