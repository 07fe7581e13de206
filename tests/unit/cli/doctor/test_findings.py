"""Each check of `safe doctor` reports healthy, unhealthy or unknown, and never healthy without evidence."""

import dataclasses
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.cli.doctor.facts import Node, Unknown
from raftsafe.cli.doctor.finding import DAY_MS, HOUR_MS
from raftsafe.cli.doctor.findings import CHECKS, examine, summary
from raftsafe.cli.doctor.gathering.pods import list_statuses
from raftsafe.model.api.answers import Canary, Verdict

from ....fakes.answers import made
from .healthy import (
    NOW,
    backup,
    declared,
    facts,
    going,
    installed,
    levels,
    node,
    pod,
    said,
    sidecar,
)


def test_healthy_store_passes_every_check() -> None:
    found = examine(facts())
    assert {each.level for each in found} == {"ok"}, found
    assert len({each.check for each in found}) == len(CHECKS) - 7  # rights says two things; eight checks have no ok
    assert summary(found) == f"ok {len(CHECKS) - 7}"


def test_single_member_is_counted_in_the_singular() -> None:
    found = examine(facts(nodes=[node(size=1, voters=["safe-0"])]))
    assert any(each.what.count("but the store expects 1 member") and "1 members" not in each.what for each in found)


READ_ONLY = node(disk_ok=False, disk={"trouble": "it is read-only", "remedy": "mount it", "losses": 0, "lost_ms": 0})
FAR = Node("safe-2", failure="the token expired", skew_ms=1_200_000.0, uncertainty_ms=510.0, expires_ms=NOW + DAY_MS)
EARLY = Node("safe-2", failure="certificate not accepted", begins_ms=NOW + HOUR_MS, expires_ms=NOW + 2 * DAY_MS)
UNDONE = {"version": 2, "state": "undone", "why": "shop/web: 503", "since_ms": NOW - HOUR_MS}
ILL: list[tuple[str, str, dict[str, Any], str]] = [
    ("sidecars", "FAIL", {"sidecars": [sidecar(unwell="the answer was 503")]}, "shop/web (the answer was 503)"),
    ("sidecars", "warn", {"sidecars": [sidecar(notify="no such process")]}, "shop/web (no such process)"),
    (
        "canaries",
        "warn",
        {"canaries": {"shop/db": made(Canary, **UNDONE)}},
        "shop/db: the canary of version 2 was undone: shop/web: 503",
    ),
    ("quorum", "FAIL", {"nodes": [node(quorum=False, ready=False)]}, "1 of 3"),
    ("quorum", "FAIL", {"nodes": [Node("safe-0", failure="connection refused")]}, "connection refused"),
    ("quorum", "FAIL", {"nodes": Unknown("there is no store")}, "there is no store"),
    (
        "members",
        "warn",
        {"nodes": [node(voters=["safe-0", "safe-1"], learners=["safe-2"])]},
        "safe-2 still catching up",
    ),
    ("members", "warn", {"nodes": [node(), Node("pod safe-1", failure="gone")]}, "pod safe-1 does not respond"),
    ("members", "warn", {"nodes": [node(size=5)]}, "3 replicas"),
    ("members", "warn", {"nodes": [node(), node("safe-1", ready=False)]}, "safe-1 not ready"),
    ("versions", "warn", {"nodes": [node(), node("safe-1", version="0.2.0")]}, "0.2.0"),
    ("versions", "warn", {"version": "0.3.0"}, "this command is 0.3.0"),
    ("certificates", "warn", {"nodes": [node(left=13 * HOUR_MS)]}, "13.0 h left"),
    ("certificates", "FAIL", {"nodes": [node(left=HOUR_MS // 2)]}, "0.5 h left"),
    ("certificates", "warn", {"authority": [NOW + 60 * DAY_MS, NOW + 900 * DAY_MS]}, "60 days"),
    ("certificates", "FAIL", {"authority": [NOW + 3 * DAY_MS]}, "3 days"),
    ("certificates", "warn", {"nodes": [node(peer_ca_ends_ms=NOW + 60 * DAY_MS)]}, "peer CA expires in 60 days"),
    ("certificates", "FAIL", {"nodes": [node(peer_ca_ends_ms=NOW - 2 * DAY_MS)]}, "peer CA expired 2 days ago"),
    ("clocks", "warn", {"nodes": [node(skew=0.0), node("safe-1", skew=-3100.0)]}, "3.1 s apart"),
    ("clocks", "FAIL", {"nodes": [node(skew=0.0), node("safe-1", skew=12_000.0)]}, "timedatectl"),
    ("clocks", "warn", {"nodes": [node(skew=30_000.0), node("safe-1", skew=30_000.0)]}, "this machine's clock"),
    ("backups", "warn", {"nodes": [node(proven_backup=None)]}, "safe backup keygen"),
    (
        "backups",
        "warn",
        {"nodes": [node(proven_backup=backup(3 * DAY_MS)), node("safe-1", proven_backup=None)]},
        "3 days old",
    ),
    (
        "clocks",
        "FAIL",
        {"nodes": [node(), node("safe-1", skew=-60_000.0), node("safe-2")]},
        "the clock of safe-1 is 60.0 s behind the other nodes'",
    ),
    ("clocks", "FAIL", {"nodes": [node(), node("safe-1"), FAR]}, "the clock of safe-2 is 1199.5 s ahead"),
    ("certificates", "FAIL", {"nodes": [node(left=-3 * HOUR_MS)]}, "safe-0: not renewed, expired 3.0 h ago"),
    ("certificates", "FAIL", {"nodes": [node(), EARLY]}, "safe-2: not valid yet"),
    (
        "network",
        "FAIL",
        {"nodes": [node(connected=[], quorum=False), node("safe-1", connected=[], quorum=False)]},
        "8300",
    ),
    (
        "network",
        "warn",
        {"nodes": [node(connected=["safe-1"]), node("safe-1", connected=["safe-0"]), node("safe-2", connected=[])]},
        "safe-2 and the other nodes are running, but cannot reach each other",
    ),
    ("rights", "FAIL", {"installed": installed(review=False)}, "raftsafe-review"),
    ("access", "warn", {"installed": installed(permissions={"see the store": False})}, "raftsafe-viewer"),
    ("install", "FAIL", {"installed": installed(absent=["Service safe-peers"])}, "safe install"),
    ("install", "FAIL", {"installed": installed(absent=["ClusterRole raftsafe-review"])}, "raftsafe-review"),
    ("install", "warn", {"installed": installed(absent=["PodDisruptionBudget safe"])}, "PodDisruptionBudget"),
    ("images", "warn", {"installed": installed(pods=[pod("safe-0"), pod("safe-1", "node:2")])}, "safe-1"),
    ("webhook", "FAIL", {"installed": installed(handshakes={"a": "self-signed"})}, "self-signed"),
    ("storage", "FAIL", {"nodes": [node(disk_ok=False), node("safe-1", disk_ok=False)]}, "safe-0, safe-1"),
    ("storage", "warn", {"nodes": [node(disk_ok=False), node("safe-1"), node("safe-2")]}, "safe-0"),
    ("storage", "FAIL", {"nodes": [READ_ONLY, node("safe-1", disk_ok=False)]}, "safe-0: it is read-only -> mount it"),
    (
        "storage",
        "warn",
        {"nodes": [node(disk={"lost_ms": NOW - HOUR_MS}), node("safe-1")]},
        "volume of safe-0, last 60 min",
    ),
    (
        "storage",
        "FAIL",
        {"installed": installed(claims=[{"metadata": {"name": "data-safe-1"}, "status": {"phase": "Pending"}}])},
        "data-safe-1",
    ),
    ("sidecars", "FAIL", {"versions": {"shop/db": (5, NOW - DAY_MS)}}, "shop/web (shop/db)"),
    ("sidecars", "FAIL", {"sidecars": [sidecar(error="no_space")]}, "no_space"),
    (
        "sidecars",
        "FAIL",
        {"sidecars": [sidecar(error="behind", connected=False)]},
        "rejected, because it has newer data",
    ),
    ("sidecars", "warn", {"sidecars": [sidecar(stale=True)]}, "stale"),
    ("sidecars", "warn", {"sidecars": [sidecar(connected=False)]}, "not connected"),
    ("safesecrets", "FAIL", {"installed": installed(safesecrets=[declared("False", "BadSeal")])}, "shop/db (BadSeal)"),
    (
        "safesecrets",
        "warn",
        {"installed": installed(safesecrets=[{"metadata": {"namespace": "shop", "name": "db"}}])},
        "not reconciled",
    ),
    ("safesecrets", "FAIL", {"installed": installed(safesecrets=[going(6)])}, "terminating for more than 5 minutes"),
]


@pytest.mark.parametrize(
    ("ready", "generation", "level"),
    [("True", 1, "ok"), ("False", 1, "FAIL"), ("True", 2, "warn"), ("False", 2, "warn")],
)
def test_changed_safesecret_is_not_judged_by_its_previous_status(ready: str, generation: int, level: str) -> None:
    resource = declared(ready, "AnyReason")
    resource["metadata"]["generation"] = generation
    resource["status"]["conditions"][0]["observedGeneration"] = 1
    listed = list_statuses(SimpleNamespace(items=lambda _: [resource]), "/safesecrets", "SafeSecrets")
    assert levels(facts(installed=installed(safesecrets=listed)), "safesecrets") == [level]


def test_recently_deleted_safesecret_is_not_reported() -> None:
    assert levels(facts(installed=installed(safesecrets=[going(4)])), "safesecrets") == ["ok"]


@pytest.mark.parametrize(("check", "level", "change", "word"), ILL)
def test_each_problem_is_reported_by_its_check(check: str, level: str, change: dict[str, Any], word: str) -> None:
    found = facts(**change)
    assert levels(found, check)[0] == level, said(found, check)
    assert "ok" not in levels(found, check)
    assert word in said(found, check)
    assert all(each.remedy for each in examine(found) if each.level in ("FAIL", "warn")), "always what to do"


def test_version_in_transit_and_departed_pod_are_not_failures() -> None:
    assert levels(facts(versions={"shop/db": (5, NOW - 1000)}), "sidecars") == ["ok"]
    assert levels(facts(sidecars=[sidecar(left=True, connected=False, error="x")]), "sidecars") == ["ok"]


def test_slow_connection_is_not_reported_as_clock_skew() -> None:
    slow = dataclasses.replace(node(), skew_ms=3000.0, uncertainty_ms=2500.0)
    assert levels(facts(nodes=[slow, node("safe-1")]), "clocks") == ["ok"]


def test_unknown_facts_are_skipped_instead_of_ok() -> None:
    why = Unknown("only with a kubeconfig")
    found = examine(facts(installed=why, sidecars=why, versions=why))
    skipped = {each.check for each in found if each.level == "skipped"}
    assert skipped == {
        "upgrade",
        "priority",
        "machines",
        "spread",
        "updates",
        "install",
        "services",
        "images",
        "pods",
        "rights",
        "webhook",
        "sidecars",
        "safesecrets",
    }
    assert all("kubeconfig" in each.what for each in found if each.level == "skipped")
    hidden = installed(pods=why, claims=why, handshakes=why, review=why, permissions=why, safesecrets=why)
    found = examine(
        facts(
            installed=hidden,
            canaries=why,
            quotas=why,
            generated=why,
            expiring=why,
            with_applier=why,
            nodes=Unknown("no token", refused=True),
        )
    )
    assert not [each for each in found if each.level == "FAIL"]
    assert {each.check for each in found if each.level == "ok"} == {
        "install",
        "services",
        "sidecars",
    }
    assert not [each for each in found if "respond" in each.what], "the nodes may be healthy"


def test_findings_are_sorted_worst_first() -> None:
    found = examine(facts(nodes=[node(quorum=False, ready=False, version="0.2.0")], installed=Unknown("x")))
    assert [each.level for each in found] == sorted(
        (each.level for each in found), key=("FAIL", "warn", "skipped", "ok").index
    )
    assert summary(found).startswith("FAIL quorum; warn members, versions; skipped 13; ok ")


@pytest.mark.parametrize(
    ("verdict", "remedy"),
    [
        ({"code": "not_found", "detail": "there is no secret shop/db"}, "`safe put shop/db --for shop/web`"),
        ({"code": "not_granted", "detail": "not granted"}, "`safe grant shop/db shop/web`"),
        ({"code": "expired", "detail": "it has expired", "hint": "put a new value"}, "put a new value"),
        (None, "`safe explain shop/web shop/db`"),
    ],
)
def test_pod_that_waits_for_a_secret_is_reported_with_a_remedy(verdict: dict[str, Any] | None, remedy: str) -> None:
    waits = sidecar(placed={}, want=["shop/db"], serviceaccount="web", since_ms=NOW - 60_000)
    verdicts = Unknown("no") if verdict is None else {("shop/web", "shop/db"): made(Verdict, **verdict)}
    first = examine(facts(sidecars=[waits], verdicts=verdicts))[0]
    assert first.level == "FAIL" and "shop/web lacks shop/db" in first.what and remedy in first.remedy
    assert levels(facts(sidecars=[replace(waits, since_ms=NOW)]), "sidecars") == ["ok"], "it has just come"


def test_paused_canary_is_named_with_both_commands_and_is_no_stall() -> None:
    waiting = {"state": "running", "pause": "paused", "since_ms": NOW - 9 * DAY_MS}
    found = facts(canaries={"shop/db": made(Canary, **waiting)})
    assert levels(found, "canaries") == ["warn"]
    for text in ("paused", "9 days ago", "safe rollout resume shop/db", "safe rollout undo shop/db"):
        assert text in said(found, "canaries")
    many = facts(canaries={f"shop/{letter}": made(Canary, **waiting) for letter in "abcdefghijkl"})
    assert "also paused: " in said(many, "canaries")
    resumed = facts(canaries={"shop/db": made(Canary, state="running", pause="resumed")})
    assert levels(resumed, "canaries") == ["ok"]


def test_running_or_long_undone_canary_gets_no_warning() -> None:
    old, running = made(Canary, **UNDONE | {"since_ms": NOW - 2 * DAY_MS}), made(Canary, state="running")
    found = facts(canaries={"shop/db": old, "shop/key": running})
    assert levels(found, "canaries") == ["ok"] and "in progress: shop/key" in said(found, "canaries")
    assert levels(facts(installed=installed(safesecrets=[declared("Unknown", "Canary")])), "safesecrets") == ["ok"]


@pytest.mark.parametrize(("want", "level"), [([], "warn"), (["shop/db"], "FAIL")])
def test_pods_with_secrets_of_a_former_store_lead_to_the_restore(want: list[str], level: str) -> None:
    pods = [sidecar(placed={}, former=["shop/db"], want=want, since_ms=NOW - 60_000)]
    found = facts(sidecars=pods, versions={}, nodes=[node(proven_backup=None)])
    assert levels(found, "sidecars") == [level]
    assert said(found, "sidecars").startswith("1 pod holds secrets of a former store (shop/db): shop/web -> restore")
    assert "keygen" not in said(found, "backups")


def test_keygen_is_advised_only_without_a_recovery_key() -> None:
    def advice(versions: Any) -> str:
        return said(facts(nodes=[node(proven_backup=None)], versions=versions), "backups")

    assert "keygen" not in advice({"raftsafe/recovery-key": (1, NOW)})
    assert "-> `safe backup keygen FILE`, once" in advice({"shop/db": (4, NOW)})
    assert "unless the store has a recovery key" in advice(Unknown("forbidden"))
    assert advice({}).index("backup restore") < advice({}).index("keygen")


def test_init_container_that_lacks_a_granted_secret_is_reported() -> None:
    waits = sidecar(placed={}, want=["shop/db"], serviceaccount="web", since_ms=NOW - 60_000, mode="init")
    verdicts = {("shop/web", "shop/db"): made(Verdict, allowed=True, code="", hint="")}
    text = said(facts(sidecars=[waits, replace(waits, pod="web-2")], verdicts=verdicts), "sidecars")
    assert text.startswith("shop/web, shop/web-2 lack shop/db") and text.endswith("-c raftsafe-init`")


@pytest.mark.parametrize(("minutes", "level"), [(4, "ok"), (7, "warn")])
def test_canary_that_waits_long_for_new_pods_gets_a_warning(minutes: int, level: str) -> None:
    canary = made(Canary, state="running", is_planned=True, wave=1, waves=2, since_ms=NOW - minutes * 60_000)
    found = facts(canaries={"shop/db": canary})
    assert levels(found, "canaries") == [level]
    assert ("safe rollout status shop/db" in said(found, "canaries")) == (level == "warn")


def test_blocked_canary_is_named_at_once_with_its_obstacle_and_the_way_out() -> None:
    web = {"workload": "shop/Deployment/web", "obstacle": "restarts_off", "is_required": True}
    plan = {"is_planned": True, "is_blocked": True, "first_pods": [web], "wave": 1, "waves": 2}
    found = facts(canaries={"shop/db": made(Canary, state="running", since_ms=NOW, **plan)})
    assert levels(found, "canaries") == ["warn"]
    for text in ("blocked: Deployment shop/web cannot be restarted", "safe rollout promote shop/db"):
        assert text in said(found, "canaries")


def test_expiring_ca_is_not_also_reported_as_no_certificate_seen() -> None:
    assert levels(facts(authority=[NOW + 60 * DAY_MS]), "certificates") == ["warn"]


def test_many_pods_with_one_render_error_do_not_hide_another() -> None:
    causes = ["no field a"] * 5 + ["no field b"]
    pods = [sidecar(pod=f"web-{n}", error="render_failed", render=cause) for n, cause in enumerate(causes)]
    text = said(facts(sidecars=pods), "sidecars")
    assert "no field a" in text and "web-5 (render_failed): no field b" in text


@pytest.mark.parametrize(("other_cause", "findings"), [("", 1), ("; app.conf: no field a", 2)])
def test_a_missing_secret_is_not_also_reported_as_a_write_error(other_cause: str, findings: int) -> None:
    render = f"the volume db: shop/db is not in place{other_cause}"
    waits = sidecar(placed={}, want=["shop/db"], since_ms=NOW - 60_000, error="render_failed", render=render)
    assert levels(facts(sidecars=[waits]), "sidecars") == ["FAIL"] * findings


def test_a_grant_is_not_the_only_remedy_for_a_secret_of_another_namespace() -> None:
    waits = sidecar(placed={}, want=["pay/db"], serviceaccount="web", since_ms=NOW - 60_000)
    verdicts = {("shop/web", "pay/db"): made(Verdict, code="not_granted", detail="not granted")}
    remedy = examine(facts(sidecars=[waits], verdicts=verdicts))[0].remedy
    assert remedy.startswith("correct the name") and "ask the owners of namespace pay " in remedy
