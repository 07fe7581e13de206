"""A SafeSecret whose values are tried, undone or reverted, with a real admin API and the manifests' permissions."""

import sys
from typing import Any

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.model.canaries import Cause, Evidence, Gap, Step, Waiver, Way
from raftsafe.node.kube.reviews import User
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.verdict import Passed, Proof, Untried
from raftsafe.node.writes.generated.steps import next_step

from ..leader import PROOFS, WEB, entry, started

pytestmark = pytest.mark.slow

KEY = ("raftsafe.io", "safesecrets", "shop", "db")


@pytest.fixture
def reconciler(api: Any, store: Store) -> SecretReconciler:
    return SecretReconciler(Api(in_cluster(*api.found)), store)


@pytest.fixture
def look(api: Any, server: Any, reconciler: SecretReconciler) -> Any:
    """A SafeSecret whose second value is being tried. This changes its spec, if at all, and tells its condition."""

    def after(value: bytes = b"", **spec: Any) -> str:
        if value:
            spec["sealed"] = seal(server.node.sealing.public, "shop/db", {"pw": value})
        found = api.cluster.read(*KEY) or manifest("shop/db", {}, (), KEPT, "Delete", canary=True)
        api.cluster.put(*KEY[:2], {**found, "spec": found["spec"] | spec})
        reconciler.reconcile("shop/db")
        return "{status} {reason}: {message}".format_map(api.cluster.read(*KEY)["status"]["conditions"][0])

    assert after(b"one").startswith("True Stored"), "a first value has nothing to go back to"
    assert after(b"two").startswith("Unknown Canary: version 2 is in a canary that no pod has joined yet")
    return after


def test_resource_is_ready_after_its_canary_passes_and_repairs_drift_again(
    look: Any, leader: Any, server: Any, store: Store
) -> None:
    leader.release()
    assert look().startswith("Unknown Canary") and "all pods get it" in look()
    leader.settle()
    assert look() == "True Stored: version 2 is in the store"
    store.change("PUT", "/v1/secrets/shop/db", {"fields": {"pw": "Zml4"}})
    look()
    assert server.node.value("shop/db") == {"pw": b"two"}


def test_status_names_the_workloads_of_its_namespace_that_do_not_try_the_value(look: Any, leader: Any) -> None:
    gaps = tuple((f"{namespace}/Deployment/api", Gap.FILE_ONLY) for namespace in ("shop", "bank"))
    idle = (entry(name, way=Way.NONE, evidence=Evidence.NONE, obstacle=gap, is_required=False) for name, gap in gaps)
    leader.plan(started(), *idle)
    running = look()
    assert running.startswith("Unknown Canary") and look() == running
    leader.settle(Passed(PROOFS, gaps))
    passed = look()
    assert passed.startswith("True Stored") and look() == passed
    for warning in (running.partition("; warning: ")[2], passed.partition("; warning: ")[2]):
        assert "shop/api" in warning and "another namespace" in warning and "bank" not in warning


def test_status_says_if_the_first_pod_has_only_kept_running(look: Any, leader: Any) -> None:
    leader.settle(Passed((Proof(WEB, "shop/web-1", Evidence.START),)))
    assert look() == "True Stored: version 2 is in the store; warning: no check or probe has tested it"


def test_value_that_falls_with_another_secret_names_it_and_is_stalled(look: Any, leader: Any, api: Any) -> None:
    leader.undo("", "shop/user", Cause.PARTNER)
    said = look()
    assert said.startswith("False CanaryUndone") and "shop/user" in said and "seal it again" in said
    assert [each["type"] for each in api.cluster.read(*KEY)["status"]["conditions"]] == ["Ready", "Stalled"]
    assert look(b"two").startswith("Unknown Canary")


def test_blocked_canary_is_in_progress_and_names_the_obstacle_and_the_way_out(look: Any, leader: Any, api: Any) -> None:
    leader.plan(entry(obstacle=Gap.PAUSED), is_blocked=True)
    said = look()
    assert said.startswith("Unknown CanaryBlocked") and "Deployment shop/web is paused" in said
    assert "safe rollout promote shop/db" in said and "safe rollout undo shop/db" in said
    assert [each["type"] for each in api.cluster.read(*KEY)["status"]["conditions"]] == ["Ready"]
    leader.plan(started())
    assert look().startswith("Unknown Canary:")


@pytest.mark.parametrize(("first", "is_named"), [("shop/key", True), ("bank/key", False)])
def test_canary_behind_another_is_in_progress(look: Any, leader: Any, first: str, is_named: bool) -> None:
    leader.plan(entry(step=Step.QUEUED), behind=first)
    said = look()
    assert said.startswith("Unknown Canary:") and "waits for the canary of" in said and (first in said) == is_named


def test_spec_waits_calmly_for_the_canary_of_a_rotation(
    look: Any, leader: Any, api: Any, server: Any, reconciler: SecretReconciler
) -> None:
    look(b"three", generate={"key": "bytes:16"}, rotateEvery="30d")
    leader.settle()
    look()
    take_rotation_step(server)
    assert look(b"four").startswith("Unknown WaitsForRotation")
    waiting = api.cluster.read(*KEY)
    reconciler.reconcile("shop/db")
    assert api.cluster.read(*KEY) == waiting, "a change of the status would start the next attempt at once"
    assert [each["type"] for each in waiting["status"]["conditions"]] == ["Ready"]
    leader.settle()
    assert look().startswith("Unknown Canary:") and server.node.value("shop/db")["pw"] == b"four"


def take_rotation_step(server: Any) -> None:
    node, record = server.node, server.node.store.get("shop/db")
    step = next_step(node.keyring, node.keyring, node.clock, commands.node_origin(node.clock, "safe-0"), record)
    server.call(node.raft.propose(encode(step.command, node.store.level), 1.0))


def test_undone_value_is_not_applied_until_the_spec_changes(look: Any, server: Any, store: Store) -> None:
    store.change("POST", "/v1/secrets/shop/db/undo", {"why": "orders have stopped"})
    said = look()
    assert said.startswith("False CanaryUndone") and "orders have stopped" in said
    assert look() == said and server.node.value("shop/db") == {"pw": b"one"}
    store.change("PUT", "/v1/secrets/shop/db", {"fields": {"pw": "Zml4"}})
    assert look() == said and server.node.value("shop/db") == {"pw": b"fix"}
    assert look(b"three").startswith("Unknown Canary: version 5")


def test_rollback_during_a_canary_counts_as_an_undo(look: Any, server: Any, store: Store) -> None:
    store.change("POST", "/v1/secrets/shop/db/rollback", {"to": 1})
    assert look().startswith("False CanaryUndone") and server.node.value("shop/db") == {"pw": b"one"}


def test_canary_from_git_is_followed_to_its_end_after_rotate_now(
    look: Any, leader: Any, server: Any, store: Store
) -> None:
    leader.settle()
    assert look(b"three", generate={"key": "bytes:16"}).startswith("Unknown Canary: version 3")
    store.change("POST", "/v1/secrets/shop/db/rotate", {"now": True})
    assert look().startswith("Unknown Canary: version 4 is in a canary")
    leader.settle()
    assert look() == "True Stored: version 4 is in the store" and server.node.value("shop/db")["pw"] == b"three"


def test_paused_value_is_not_ready_until_it_is_resumed_and_has_passed(look: Any, leader: Any, store: Store) -> None:
    said = look(b"three", pause=True)
    assert said.startswith("Unknown CanaryPaused: version 3 is in a paused canary")
    assert "safe rollout resume shop/db" in said and "safe rollout undo shop/db" in said
    for edit in ({"grants": ["shop/job"]}, {"pause": False}, {"canary": False}, {"canary": True, "pause": True}):
        assert look(**edit) == said, "only a decision ends the pause"
    store.change("PATCH", "/v1/secrets/shop/db", {"resume": True})
    leader.plan(started())
    assert look(grants=["shop/web"]).startswith("Unknown Canary: version 3 is in a canary;")
    leader.settle()
    assert look() == "True Stored: version 3 is in the store"


def test_adding_a_pause_to_the_spec_pauses_the_running_canary(look: Any, leader: Any, store: Store) -> None:
    leader.plan(started())
    assert "is in a paused canary" in look(pause=True)
    assert "is in a paused canary" in look()
    store.change("PATCH", "/v1/secrets/shop/db", {"promote": True})
    assert look().startswith("True Stored")


def test_value_that_has_failed_its_check_is_not_paused_again(look: Any, server: Any, store: Store) -> None:
    look(b"three", pause=True)
    store.change("POST", "/v1/secrets/shop/db/undo", {"why": "it failed the check", "if_version": 3})
    assert look().startswith("False CanaryUndone") and look().startswith("False CanaryUndone")
    assert server.node.value("shop/db") == {"pw": b"one"}


def test_rotation_of_a_safesecret_with_a_pause_does_not_pause(
    look: Any, leader: Any, server: Any, store: Store
) -> None:
    look(b"three", pause=True, generate={"key": "bytes:16"}, rotateEvery="30d")
    store.change("PATCH", "/v1/secrets/shop/db", {"promote": True})
    assert look().startswith("True Stored")
    take_rotation_step(server)
    assert look().startswith("True Stored") and not server.node.store.get("shop/db").trying.is_paused
    leader.settle()
    assert look().startswith("True Stored") and server.node.store.get("shop/db").trying is None


def test_status_says_when_a_canary_starts_later(look: Any) -> None:
    assert "the canary does not start before 2099-01-01T00:00:00Z" in look(b"three", notBefore="2099-01-01")
    assert "does not start" not in look(b"four", notBefore="2020-01-01")


def test_a_revert_in_git_is_ready_at_once(look: Any, store: Store, server, monkeypatch) -> None:
    control = "system:serviceaccount:raftsafe:safe-control"  # anybody else's revert writes a version

    async def authenticate(token):
        return User(control)

    monkeypatch.setattr(server.node.authorizer, "authenticate", authenticate)
    server.node.authorizer.rights[control] = {("*", "*", "*", "*")}
    store.change("POST", "/v1/secrets/shop/db/undo")
    assert look(b"one") == "True Stored: version 3 is in the store"


def test_grants_can_change_and_the_resource_can_be_deleted_during_a_canary(
    look: Any, api: Any, server: Any, reconciler: SecretReconciler
) -> None:
    assert look(grants=["shop/job"]).startswith("Unknown Canary: version 2")
    assert server.node.store.get("shop/db").grants == ("shop/job",)
    api.cluster.delete(KEY)
    assert reconciler.reconcile("shop/db") is None and server.node.store.get("shop/db").deleted


def test_running_canary_is_followed_after_the_spec_disables_canaries(look: Any, server: Any, store: Store) -> None:
    assert look(canary=False).startswith("Unknown Canary: version 2")
    store.change("POST", "/v1/secrets/shop/db/undo")
    assert look().startswith("False CanaryUndone") and server.node.value("shop/db") == {"pw": b"one"}


def test_untried_value_is_ready_and_reported_as_untried(look: Any, leader: Any, api: Any) -> None:
    leader.settle(Untried(Waiver.NO_READER))
    assert look() == look() == "True Stored: version 2 is in the store, without a canary: no pod tested it first"
    [event] = [each for each in api.cluster.list("", "events", "shop") if each["type"] == "Warning"]
    assert (event["reason"], event["involvedObject"]["uid"]) == (
        "CanaryUntried",
        api.cluster.read(*KEY)["metadata"]["uid"],
    )


@pytest.mark.parametrize("change", [("PUT", {"fields": {"pw": "Zml4"}}), ("DELETE", None)])
def test_change_just_after_a_passed_canary_is_not_an_undo(
    look: Any, leader: Any, server: Any, store: Store, change: Any
) -> None:
    leader.settle()
    store.change(change[0], "/v1/secrets/shop/db", change[1])
    assert look() == "True Stored: version 2 is in the store"
    look()
    assert server.node.value("shop/db") == {"pw": b"two"}


@pytest.mark.parametrize("spec", [{"value": b"bad"}, {"grants": ["shop/job"]}])
@pytest.mark.parametrize("by_hand", [False, True])
def test_undone_value_is_not_put_again_after_a_controller_crash(
    look: Any, server: Any, store: Store, monkeypatch: pytest.MonkeyPatch, spec: Any, by_hand: bool
) -> None:
    send = store.send

    def dying(*request: Any, **more: Any) -> None:
        send(*request, **more)
        raise SystemExit

    with monkeypatch.context() as patched, pytest.raises(SystemExit):
        patched.setattr(store, "send", dying)
        look(**spec)
    store.change("POST", "/v1/secrets/shop/db/undo")
    if by_hand:
        store.change("PUT", "/v1/secrets/shop/db", {"fields": {"pw": "Zml4"}})
    before = server.node.store.get("shop/db")
    assert look().startswith("False CanaryUndone") and server.node.store.get("shop/db") is before


def test_put_is_made_after_a_controller_crash_before_it(
    look: Any, api: Any, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.change("POST", "/v1/secrets/shop/db/undo")
    with monkeypatch.context() as patched, pytest.raises(SystemExit):
        patched.setattr(store, "send", lambda *_, **__: sys.exit())
        look(b"three")
    assert look().startswith("Unknown Canary: version 4") and "pendingCanary" not in api.cluster.read(*KEY)["status"]


def test_the_condition_names_no_pod_of_another_namespace(look: Any, leader: Any) -> None:
    leader.undo("bank/vault-0", "GET /: the answer was 503")
    assert "another namespace" in look() and "bank" not in look()


@pytest.mark.parametrize("canary", [True, False])
@pytest.mark.parametrize("value", [b"${PW}", b""])
def test_unusable_value_stalls_the_resource_until_it_is_allowed(
    look: Any, api: Any, server: Any, value: bytes, canary: bool
) -> None:
    look(b"three", canary=False)  # as long as the placeholder, so that only a comparison tells them apart
    refused = look(sealed=seal(server.node.sealing.public, "shop/db", {"pw": value}), canary=canary)
    assert refused.startswith("False Invalid") and "allowSuspicious" in refused
    assert api.cluster.read(*KEY)["status"]["conditions"][-1]["type"] == "Stalled"
    resource = api.cluster.read(*KEY)
    assert look() == refused and api.cluster.read(*KEY)["status"] == resource["status"]
    assert server.node.value("shop/db") == {"pw": b"three"}
    assert look(allowSuspicious=True, canary=False).startswith("True Stored")
    assert look(allowSuspicious=False).startswith("True Stored") and server.node.value("shop/db") == {"pw": value}


def test_status_does_not_name_the_workload_of_another_namespace(look: Any, leader: Any) -> None:
    leader.plan(entry("bank/Deployment/ledger"))
    assert "a workload in another namespace" in look() and "bank" not in look()


def test_only_a_password_that_comes_back_gets_the_event_old_password(look: Any, api: Any) -> None:
    def events_after(password: bytes) -> list[Any]:
        look(password, canary=False, applier="shop/applier", allowSuspicious=True)
        return [each for each in api.cluster.list("", "events", "shop") if each["reason"] == "OldPassword"]

    assert not events_after(b"hunter2") and not events_after(b"hunter3")
    (event,) = events_after(b"hunter2")
    assert (event["type"], event["involvedObject"]["name"]) == ("Warning", "db")
    assert "brings back a retired or replaced value in pw" in event["message"] and "hunter" not in str(event)


def test_change_that_can_end_a_login_gets_an_event(look: Any, api: Any) -> None:
    look(b"three", canary=False, applier="shop/applier", allowSuspicious=True)
    (message,) = [each["message"] for each in api.cluster.list("", "events", "") if each["reason"] == "LoginsAtRisk"]
    assert "changes without overlap" in message and "ends all logins that its version lacks" in message


@pytest.mark.parametrize(
    ("command", "reverted"),
    [
        ("revoke shop/db shop/web", "revocation from shop/web"),
        ("put shop/db --field pw", "fields"),
        ("delete shop/db", "deletion"),
    ],
)
def test_a_revert_is_an_event_and_an_edit_of_the_spec_is_not(api, server, reconciler, safe, command, reverted):
    sealed = seal(server.node.sealing.public, "shop/db", {"pw": b"1"})
    api.cluster.put(*KEY[:2], manifest("shop/db", sealed, ("shop/old",), KEPT, "Delete"))
    reconciler.reconcile("shop/db")
    api.cluster.patch(KEY, {"spec": {"grants": ["shop/web"]}})
    reconciler.reconcile("shop/db")
    assert not api.cluster.list("", "events", "")
    assert safe(*command.split(), stdin=b"2").code == 0
    reconciler.reconcile("shop/db")
    (event,) = api.cluster.list("", "events", "")
    assert event["reason"] == "Reverted" and reverted in event["message"]
