"""`safe put --canary` and `safe rollout`, against a real admin API."""

import json

import pytest

from raftsafe.model.canaries import Step, Waiver
from raftsafe.node.store.verdict import Untried
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from ..leader import Leader, entry, reloading

pytestmark = pytest.mark.slow


API = "payments/Deployment/api"
PLAN = "one running pod of Deployment payments/api tries it"
ON_TRIAL = "version 2 is in a canary; one pod of Deployment payments/api tries it, and the others have version 1"


@pytest.fixture
def leader(server):
    planning = Leader(server.node)
    planning.will_plan(reloading(API))
    return planning


@pytest.fixture
def tried(safe, server, leader):
    """Version 2 of payments/db is tried by api-0; api-1 keeps version 1."""
    assert safe("put", "payments/db", "--for", "payments/api", stdin=b"one").code == 0
    assert safe("put", "payments/db", "--canary", stdin=b"two").code == 0
    leader.advance(reloading(API, step=Step.CHECKING, pod="payments/api-0"))
    server.node.sidecars.add("api-1", {"payments/db": 1})
    return server


def says(server, unwell=""):
    server.node.sidecars.add("api-0", {"payments/db": 2}, index=99, at_ms=1, report=Report(told=99, unwell=unwell))


def test_json_counts_pods_outside_the_canary_as_current_but_is_not_complete(safe, tried):
    says(tried)
    status = json.loads(safe("rollout", "status", "payments/db", "--json").out)
    assert (status["current"], status["total"], status["complete"]) == (2, 2, False)
    assert [pod["pod"] for pod in status["pods"] if pod["version"] == status["version"]] == ["api-0"]


def test_rollout_status_shows_canary_pods_and_their_health(safe, tried):
    says(tried)
    result = safe("rollout", "status", "payments/db")
    first, _, row, _ = result.text.splitlines()
    assert (result.code, first) == (3, "payments/db version 2, in a canary: 1 of 2 pods has it")
    assert row.startswith("payments/api-0 ") and row.endswith("in the canary and healthy")
    tried.node.sidecars.all.pop()
    says(tried, "the answer was 503")
    assert "in the canary and unhealthy: the answer was 503" in safe("rollout", "status", "payments/db").text
    assert json.loads(safe("rollout", "status", "payments/db", "--json").text)["canary"]["wave"] == 1


def test_sidecars_explains_versions_that_differ_during_a_canary(safe, tried):
    assert not safe("sidecars").error
    says(tried)
    assert safe("sidecars").error == f"payments/db: {ON_TRIAL}\n"
    assert not safe("sidecars", "--json").error
    safe("rollout", "undo", "payments/db", "--reason", "the orders stopped")
    assert safe("sidecars").error == "payments/db: the canary of version 2 was undone: the orders stopped\n"


def test_pod_that_started_on_trial_is_shown_with_the_version_that_it_uses(safe, tried, leader):
    name = "payments/db"
    leader.advance(entry(API, step=Step.STARTING, pod="payments/api-new"))
    restarts = {"pinned": frozenset("*"), "tries_at_startup": True, "index": 99, "at_ms": 1}
    tried.node.sidecars.add("api-new", {name: 2}, report=Report(told=99, started={}), **restarts)
    first, _, row, _ = safe("rollout", "status", name).text.splitlines()
    assert first.endswith("1 of 2 pods has it")
    assert row.startswith("payments/api-new ") and row.endswith("started in the canary")
    newest, older = safe("history", name, "--pods").text.splitlines()[1:3]
    assert newest.endswith("1: payments/api-new") and older.endswith("1: payments/api-1")
    tried.node.sidecars.add("api-old", {name: 1}, report=Report(told=99, started={}), **restarts)
    status = safe("rollout", "status", name)
    assert "only a new pod can try the next" in status.text
    assert "first pod: payments/api-new is starting" in status.error


def test_undone_canary_is_reported(safe, tried):
    result = safe("rollout", "undo", "payments/db", "--reason", "the orders stopped")
    assert result.code == 0 and result.text.startswith("payments/db is at version 3")
    assert tried.node.value("payments/db") == {"value": b"one"}
    for wait in ((), ("--wait", "--timeout", "60")):
        result = safe("rollout", "status", "payments/db", *wait)
        assert result.code == 1 and result.text.splitlines()[0].endswith(
            "undone by system:serviceaccount:ops:admin: the orders stopped"
        )
    result = safe("rollout", "undo", "payments/db")
    assert result.code == 1 and "safe rollback" in result.error


@pytest.mark.parametrize(("version", "summary"), [(3, "1 of 1"), pytest.param(2, "0 of 1", marks=pytest.mark.slow)])
def test_wait_gives_an_undo_a_few_seconds_to_arrive(safe, tried, version, summary):
    assert safe("rollout", "undo", "payments/db").code == 0
    tried.node.sidecars.all.clear()
    tried.node.sidecars.add("api-0", {"payments/db": 2})
    tried.node.sidecars.arriving = {"payments/db": version}
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "3600")
    assert result.code == 1 and f"{summary} pod has it" in result.text


@pytest.mark.parametrize(("word", "pause"), [("TRUE", "paused"), ("yes", "paused"), ("Off", "")])
def test_apply_reads_a_boolean_as_kubectl_does(safe, tried, word, pause):
    file = f"secrets: {{payments/db: {{value: three, canary: True, pause: {word}}}}}"
    assert safe("apply", "-f", "-", stdin=file.encode()).code == 0
    assert tried.node.store.get("payments/db").trying.pause == pause


def test_apply_starts_a_canary_that_the_file_requests(safe, tried):
    file = "secrets: {payments/db: {value: three, canary: true}, payments/other: {value: x, canary: false}}"
    assert safe("apply", "-f", "-", stdin=file.encode()).code == 0
    assert tried.node.store.get("payments/db").trying.version == 4, "version 3 has undone the running canary"
    result = safe("apply", "-f", "-", stdin=file.replace("true", "maybe").encode())
    assert result.code == 2 and "neither true nor false" in result.error


def test_status_says_when_a_canary_starts_later(safe, leader):
    safe("put", "payments/db", "--for", "payments/api", stdin=b"one")
    safe("put", "payments/db", "--canary", stdin=b"two")
    assert "does not start" not in safe("rollout", "status", "payments/db").error
    safe("put", "payments/db", "--canary", "--not-before", "2099-01-01", stdin=b"three")
    result = safe("rollout", "status", "payments/db", "--wait", "--timeout", "1")
    assert result.code == 3 and result.error.count("the canary does not start before 2099-01-01T00:00:00Z") == 1


def test_output_does_not_mention_a_canary_if_there_is_none(safe, server):
    safe("put", "payments/db", "--for", "payments/api", stdin=b"one")
    server.node.sidecars.add("api-0", {"payments/db": 1})
    assert safe("rollout", "status", "payments/db").text == "payments/db version 1: 1 of 1 pod has it\n"
    assert "canary" not in json.loads(safe("rollout", "status", "payments/db", "--json").text)


def test_read_commands_mark_a_version_in_its_canary(safe, tried):
    """They showed version 2 like one that all pods have."""
    assert "payments/db  2 canary " in safe("list").text
    assert f"canary:      {ON_TRIAL}" in safe("get", "payments/db").text
    assert [row.split()[-1] for row in safe("history", "payments/db").text.splitlines()] == ["STATE", "canary", "kept"]
    safe("rollout", "undo", "payments/db", "--reason", "the orders stopped")
    assert "payments/db  3 (2 undone) " in safe("list").text
    assert "canary:      the canary of version 2 was undone: the orders stopped" in safe("get", "payments/db").text
    states = [row.rpartition("  ")[2] for row in safe("history", "payments/db").text.splitlines()]
    assert states == ["STATE", "current", "undone (by a user)", "kept"]


def test_rollback_does_not_deliver_a_canary_only_version(safe, tried):
    """After an undo it gave the bad value to all pods at once, and in a second canary that of the first."""
    assert safe("put", "payments/db", "--canary", stdin=b"three").code == 0
    result = safe("rollback", "payments/db")
    assert result.text == "payments/db is at version 5, with the fields of version 3\n"
    assert tried.node.value("payments/db") == {"value": b"one"}
    assert (
        safe("put", "payments/db", "--canary", stdin=b"five").code == safe("rollout", "undo", "payments/db").code == 0
    )
    assert safe("rollback", "payments/db").code == 1 and tried.node.value("payments/db") == {"value": b"one"}
    assert safe("rollback", "payments/db", "--to", "6").code == 0
    assert tried.node.value("payments/db") == {"value": b"five"}


def test_put_reports_a_skipped_canary_without_an_earlier_value(safe, tried):
    """After a deletion it said that one pod gets it first."""
    assert safe("put", "payments/db", stdin=b"for all").code == 0
    for name in ("payments/db", "payments/new"):
        safe("delete", name)
        result = safe("put", name, "--canary", "--for", "payments/*", stdin=b"x")
        assert f"no earlier value of {name} to return to," in result.error and "one pod" not in result.error
        assert tried.node.store.get(name).trying is None


def test_apply_names_the_secrets_whose_canary_was_skipped(safe, tried):
    both = b"secrets: {payments/db: {value: x, canary: true}, payments/new: {value: x, canary: true}}"
    error = safe("apply", "-f", "-", stdin=both).error
    assert (
        "no canary: there is no earlier value of payments/new to return to," in error
        and f"payments/db: {PLAN}" in error
    )


def test_put_reports_a_canary_after_a_deleted_canary(safe, tried):
    assert safe("delete", "payments/db").code == 0
    assert PLAN in safe("put", "payments/db", "--canary", "--for", "payments/*", stdin=b"two").error
    assert tried.node.store.get("payments/db").trying.before == 1


def test_expired_secret_gets_a_canary_like_any_other(safe, tried):
    """The status said that no pod gets it any more, and --wait ended."""
    safe("patch", "payments/db", "--expires", "2001-01-01T00:00:00Z")
    safe("rollout", "undo", "payments/db")
    result = safe("put", "payments/db", "--canary", "--expires", "never", stdin=b"three")
    assert PLAN in result.error
    result = safe("rollout", "status", "payments/db")
    assert result.code == 3 and "in a canary" in result.text and "no pod gets it" not in result.error


def test_skipped_canary_is_reported_and_is_not_a_failure(safe, tried, leader):
    sidecars = tried.node.sidecars
    sidecars.all.clear()
    sidecars.add("api-0", {"payments/db": 1}, pinned=frozenset("*"), report=Report(told=1, started={}))
    waiting = safe("rollout", "status", "payments/db").text
    assert "cannot join the canary" in waiting
    leader.settle(Untried(Waiver.NO_READER))
    sidecars.all.clear()
    result = safe("rollout", "status", "payments/db")
    assert result.code == 0 and "no pod uses this secret" in result.text
    sidecars.add("api-0", {"payments/db": 2})
    assert "untried: version 2 goes to all pods" in safe("rollout", "status", "payments/db").text
    assert safe("history", "payments/db").text.splitlines()[1].endswith("current, untried (no reader)")


def test_patch_tries_one_field_and_keeps_the_others(safe, server, leader):
    safe("put", "payments/db", "--for", "payments/api", "--from-json", "-", stdin=b'{"user": "app", "password": "old"}')
    server.node.sidecars.add("api-0", {"payments/db": 1})
    result = safe("patch", "payments/db", "--field", "password", "--canary", stdin=b"new")
    assert result.code == 0 and PLAN in result.error
    assert server.node.value("payments/db") == {"user": b"app", "password": b"new"}
    assert safe("patch", "payments/db", "--remove", "user", "--canary").code == 1
    assert safe("rollout", "undo", "payments/db").code == 0
    assert server.node.value("payments/db") == {"user": b"app", "password": b"old"}


def test_status_does_not_blame_the_grants_while_the_only_pod_is_recreated(safe, leader):
    safe("put", "payments/db", "--for", "payments/api", stdin=b"one")
    leader.will_plan(entry(API))
    safe("patch", "payments/db", "--canary", stdin=b"two")
    status = safe("rollout", "status", "payments/db")
    assert "no pod uses this secret" not in status.text
    assert "restarting Deployment payments/api" in status.error


@pytest.fixture
def startup_canary(safe, server, leader):
    """Version 2 of payments/db is in a canary, and its only pod can try a version only by being replaced."""
    safe("put", "payments/db", "--for", "payments/api", stdin=b"one")
    safe("put", "payments/db", "--canary", stdin=b"two")
    startup = {"pinned": frozenset("*"), "tries_at_startup": True, "report": Report(told=1, started={})}
    server.node.sidecars.add("api-0", {"payments/db": 1}, **startup)
    return server


def test_row_of_an_undone_first_pod_mentions_its_restart_once(safe, startup_canary):
    safe("rollout", "undo", "payments/db")
    report = Report(notify=RESTART_DUE, started={"payments/db": 2})
    startup_canary.node.sidecars.add("api-1", {"payments/db": 3}, pinned=frozenset("*"), report=report)
    (row,) = (line for line in safe("rollout", "status", "payments/db").text.splitlines() if "/api-1 " in line)
    assert "runs with the undone version until it is replaced" in row and RESTART_DUE not in row
