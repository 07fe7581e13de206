"""`safe rollout status` as a process against real admin APIs."""

import json
import time

import pytest

from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from ....fakes.records import built


@pytest.fixture
def stored(server):
    from raftsafe.node.store import commands
    from raftsafe.node.store.command_bytes import encode

    for number in (1, 2):
        server.node.raft.index += 1
        command = commands.Put(
            rid=bytes([number]) * 16, t=1, actor="x", name="payments/db", fields=(("value", 1),), generation=1,
            write_id=b"w", sealed=b"s", grants=("payments/api",),
        )  # fmt: skip
        server.node.store.apply(server.node.raft.index, encode(command))
    return server


def test_status_counts_current_pods_and_explains_the_others(safe, stored):
    sidecars = stored.node.sidecars
    sidecars.add("api-0", {"payments/db": 2})
    sidecars.add("api-1", {"payments/db": 1})
    sidecars.add("api-2", {"payments/db": 2}, report=Report(render="app.env: no field `user`"))
    sidecars.add("api-3", {"payments/db": 1}, error="no_space")
    sidecars.add("api-4", {"payments/db": 1}, connected=False)
    sidecars.add("api-5", {}, serviceaccount="other", want=frozenset({"payments/db"}))
    result = safe("rollout", "status", "payments/db")
    lines = result.text.splitlines()
    assert result.code == 3 and lines[0] == "payments/db version 2: 1 of 5 pods have it"
    for name, why in (
        ("api-1", "has not received it yet"),
        ("api-2", "rendering failed: app.env: no field `user`"),
        ("api-3", "its volume is full"),
        ("api-4", "not connected"),
        ("api-5", "not granted (not waited for)"),
    ):
        assert [line for line in lines if f"payments/{name} " in line and line.endswith(why)], (name, result.text)
    assert "api-0" not in result.text
    data = json.loads(safe("rollout", "status", "payments/db", "--json").text)
    assert (data["complete"], data["current"], data["total"], data["version"]) == (False, 1, 5, 2)
    assert {one["pod"]: one["reason"] for one in data["pods"]}["api-3"] == "no_space"


@pytest.mark.parametrize(("version", "error"), [(1, ""), (1, "no_space"), (2, "")])
def test_first_line_counts_a_pod_that_has_long_been_disconnected(safe, stored, monkeypatch, version, error):
    monkeypatch.setattr("raftsafe.node.delivery.rollout.RECONNECT_GRACE_MS", 0)
    stored.node.sidecars.add("api-0", {"payments/db": 2})
    stored.node.sidecars.add("api-1", {"payments/db": version}, connected=False, error=error)
    result = safe("rollout", "status", "payments/db")
    caveat = "" if version == 2 else "; 1 more, disconnected, may still run with an older version"
    assert (result.code, result.text.splitlines()[0]) == (0, f"payments/db version 2: 1 of 1 pod has it{caveat}")


def test_status_succeeds_when_all_pods_are_current(safe, stored):
    stored.node.sidecars.add("api-0", {"payments/db": 2})
    result = safe("rollout", "status", "payments/db", "--wait")
    assert (result.code, result.text) == (0, "payments/db version 2: 1 of 1 pod has it\n")


def test_wait_returns_when_the_version_arrives(safe, stored):
    sidecars = stored.node.sidecars
    sidecars.add("api-0", {"payments/db": 1})
    sidecars.arriving = {"payments/db": 2}
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "60")
    assert result.code == 0 and "1 of 1" in result.text
    assert "0 of 1" in result.error, "it said so while it waited"


def test_wait_fails_after_the_timeout(safe, stored):
    stored.node.sidecars.add("api-0", {"payments/db": 1})
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "0.5", "--json")
    assert result.code == 3 and json.loads(result.text)["complete"] is False


def test_expired_secret_is_not_waited_for(safe, stored):
    from raftsafe.node.store import commands
    from raftsafe.node.store.command_bytes import encode

    stored.node.raft.index += 1
    command = built(commands.PatchMeta, rid=b"9" * 16, t=1, actor="x", name="payments/db", expires_ms=2)
    stored.node.store.apply(stored.node.raft.index, encode(command))
    stored.node.sidecars.add("api-0", {"payments/db": 1})
    began = time.monotonic()
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "200")
    assert time.monotonic() - began < 100, "it waited for what cannot come"
    assert result.code == 1 and "0 of 1 pod has it" in result.text and "expired" in result.text
    assert "safe: payments/db has expired: no pod gets it any more (expired)" in result.error
    assert "hint: put a new value, or `safe patch payments/db --expires TIME`" in result.error
    data = safe("rollout", "status", "payments/db", "--json")
    assert data.code == 1 and json.loads(data.text)["complete"] is False
    assert json.loads(data.error)["error"]["code"] == "expired"


def test_secret_that_is_not_yet_valid_is_waited_for(safe, stored):
    from raftsafe.node.store import commands
    from raftsafe.node.store.command_bytes import encode

    stored.node.raft.index += 1
    command = built(commands.PatchMeta, rid=b"9" * 16, t=1, actor="x", name="payments/db", not_before_ms=1 << 50)
    stored.node.store.apply(stored.node.raft.index, encode(command))
    stored.node.sidecars.add("api-0", {})
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "0.5")
    assert result.code == 3 and "not valid yet" in result.text


def test_silent_node_is_reported_and_keeps_the_rollout_incomplete(make_safe, stored, nowhere):
    stored.node.sidecars.add("api-0", {"payments/db": 2})
    stored.node.raft.voters = ("safe-0", "safe-1")
    result = make_safe(stored.url, nowhere)("rollout", "status", "payments/db")
    assert result.code == 3 and "1 of 1" in result.text
    assert nowhere in result.error and "safe-1" in result.error and "SAFE_SERVER" not in result.error
    assert "SAFE_SERVER must list every node" in make_safe(stored.url)("rollout", "status", "payments/db").error


def test_status_reports_a_refusal(safe, stored):
    result = safe("rollout", "status", "payments/none")
    assert result.code == 1 and "(not_found)" in result.error


def test_status_handles_a_node_that_lacks_the_secret(make_server, make_safe, stored):
    behind = make_server()
    safe = make_safe(behind.url, stored.url)
    stored.node.sidecars.add("api-0", {"payments/db": 2})
    result = safe("rollout", "status", "payments/db")
    assert "1 of 1" in result.text and "there is no secret" in result.error


def test_refused_pod_is_waited_for_and_its_remedy_is_shown(safe, stored):
    stored.node.sidecars.add("api-0", {"payments/db": 9}, error="behind", connected=False, index=77)
    result = safe("rollout", "status", "payments/db")
    assert result.code == 3 and "0 of 1 pod has it" in result.text and "recreate the pod" in result.text
    assert "recreate the pod" in safe("sidecars").text


def test_version_still_in_use_is_shown_and_not_waited_for(safe, stored):
    report = Report(told=1, started={"payments/db": 1})
    stored.node.sidecars.add("api-0", {"payments/db": 2}, pinned=frozenset({"payments/db"}), report=report)
    result = safe("rollout", "status", "payments/db")
    assert result.code == 0 and "started with version 1, and may use it" in result.text
    assert "started with: payments/db@1" in safe("sidecars").text
    *_, newest, oldest, verdict, _ = safe("history", "payments/db", "--pods").text.splitlines()
    assert newest.endswith(" 0; after a container restart also payments/api-0")
    assert oldest.endswith("1: payments/api-0") and "still needed" in verdict


def test_pods_that_wait_for_a_grant_are_shown_and_nobody_uses_the_secret(safe, stored):
    waits = {"serviceaccount": "other", "want": frozenset({"payments/db"}), "denied": {"payments/db": "not_granted"}}
    stored.node.sidecars.add("job", {}, mode="init", pinned=frozenset("*"), **waits)
    stored.node.sidecars.add("web", {}, **waits)
    result = safe("rollout", "status", "payments/db", "--wait")
    first, _, *rows = result.text.splitlines()
    assert result.code == 1 and "safe grant payments/db payments/other" in result.error
    assert first == "payments/db version 2: no pod uses this secret; check its grants"
    assert [row.split("  ")[-1] for row in rows] == ["not granted (not waited for)"] * 2
    states = [row.split("  ")[-1] for row in safe("sidecars").text.splitlines()[1:]]
    assert states == ["lacks payments/db: it is not granted to this service account"] * 2


def test_grants_alone_are_not_blamed_if_no_pod_has_asked_for_the_secret(safe, stored):
    result = safe("rollout", "status", "payments/db")
    assert result.code == 0 and "no pod uses this secret" in result.text and "check that it has started" in result.text


def test_the_first_line_counts_failed_notifications_and_the_exit_code_stays(safe, stored):
    for number, error in enumerate(("", "HUP to nginx: Operation not permitted", RESTART_DUE)):
        stored.node.sidecars.add(f"api-{number}", {"payments/db": 2}, report=Report(notify=error))
    result = safe("rollout", "status", "payments/db")
    assert result.text.splitlines()[0] == "payments/db version 2: 3 of 3 pods have it; notification failed in 1 pod"
    assert result.code == 0
