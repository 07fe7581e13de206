"""The applier of a secret from the command line, against a real admin API."""

import json

import pytest

from raftsafe.cli.doctor.checks import workloads
from raftsafe.cli.doctor.checks.appliers import applied_by, appliers
from raftsafe.client import merge
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.model.api.answers import Applying, Secret, Sidecar, Verdict
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.sidecar.wire.messages import Report

from ...fakes.answers import made
from .doctor import healthy

pytestmark = pytest.mark.slow

NAME, APPLIER = "payments/db", "payments/applier"
ROTATING = ("--generate", "password=[a-z]{20}", "--overlap", "1h")
WRITER = "system:serviceaccount:payments:api"


@pytest.fixture
def do(safe, server):

    def run(command, *options, code=0, stdin=b""):
        result = safe(*command.split(), NAME, *options, stdin=stdin)
        assert result.code == code, result.error
        return json.loads(result.out) if "--json" in options else result.text + result.error

    run("put", *ROTATING)
    run("patch", "--applier", APPLIER)
    return run


def test_wait_claims_neither_that_the_old_value_is_live_nor_that_it_has_ended(do):
    assert "any old value may still be live" in do("rotate", "--now")
    assert "whose login may still work or may have ended" in do("get")


def test_scheduled_version_is_not_advised_to_be_forced(do):
    do("put", *ROTATING, "--not-before", "2d")
    assert "--force" not in do("rotate", code=1)


@pytest.mark.parametrize("has_canary", [False, True])
def test_rotate_now_works_at_the_quota(do, safe, has_canary):
    if has_canary:
        do("put", *ROTATING, "--canary")
    assert safe("quota", "set", "payments", "--bytes", "100").code == 0
    for _ in range(5):
        do("rotate", "--now")
    assert len(do("history", "--json")["versions"]) <= 2 + has_canary


def test_rotate_now_waits_until_it_is_forced(do):
    do("rotate", "--now")
    waiting = "version 2 waits for the applier payments/applier, which is not granted the secret"
    assert f"{waiting}; applications keep version 1" in do("get")
    assert "waits for its applier" in do("rotate", code=1)
    assert do("rotate", "--force", "--json")["in_progress"] == {"applier": "finished"}
    assert "applying" not in do("get", "--json")


def test_rotate_force_says_that_the_applier_has_not_confirmed_the_version(do):
    do("rotate", "--now")
    assert "no longer waits for its applier" in do("rotate", "--force")


def test_first_version_does_not_claim_that_applications_have_an_old_value(do, safe):
    result = safe("put", "payments/new", *ROTATING, "--applier", APPLIER)
    assert "such as those from a lost store" in result.error and "still be live" not in result.error


def test_explain_denies_a_first_version_until_it_is_released(safe):
    def explained(workload):
        (verdict,) = json.loads(safe("explain", workload, NAME, "--json").out)["verdicts"]
        return verdict["allowed"], verdict["code"], verdict["version"]

    assert safe("put", NAME, *ROTATING, "--applier", APPLIER, "--for", "payments/*").code == 0
    assert explained(APPLIER) == (True, "", 1)
    assert explained("payments/api") == (False, "waiting_for_applier", 0)
    assert explained("shop/api")[:2] == (False, "not_granted")
    result = safe("explain", "payments/api", NAME)
    assert "its applier has not confirmed a version yet" in result.text and f"`safe get {NAME}`" in result.error
    assert safe("rotate", NAME, "--force").code == 0
    assert explained("payments/api") == (True, "", 1)


def test_first_version_with_a_canary_is_not_said_to_have_reached_pods(safe, server):
    put = safe("put", NAME, *ROTATING, "--applier", APPLIER, "--for", "payments/*", "--canary")
    assert "no canary" in put.error and "at once" not in put.error
    server.node.sidecars.add("api-0", {})
    outcome = safe("rollout", "status", NAME).text.splitlines()[-1]
    assert outcome.startswith("waiting: ")
    assert outcome.endswith("its rollout is not complete")
    history = safe("history", NAME, "--pods").text
    assert "not known: whether the applier accepts version 1" in history and "still needed" not in history


def test_applier_is_not_said_to_lag_behind_a_scheduled_version(do, safe, server):
    do("grant", APPLIER)
    do("put", *ROTATING, "--not-before", "2d")
    server.node.sidecars.add("applier-0", {NAME: 1}, serviceaccount="applier")
    assert "the applier does not get it outside its validity window" in do("rollout status", code=3)
    assert "version 2 is outside its validity window" in safe("explain", APPLIER, NAME).text


def test_applier_without_a_grant_is_not_said_to_get_new_versions(do, safe):
    assert "it has no grants; it is the applier (not_granted)" in safe("explain", APPLIER, NAME).text


def test_applier_is_not_counted_among_the_pods_that_have_a_canary(do, server):
    do("grant", "payments/*")
    do("put", *ROTATING, "--canary")
    server.node.sidecars.add("api-0", {NAME: 1})
    server.node.sidecars.add("applier-0", {NAME: 2}, serviceaccount="applier")
    assert "in a canary: 0 of 1 pod has it" in do("rollout status", code=3)


def test_rollout_status_shows_why_the_verify_of_an_applier_fails(do, server):
    do("rotate", "--now")
    server.node.sidecars.add("api-0", {NAME: 2}, index=99, at_ms=1, report=Report(told=99, unwell="the answer was 404"))
    do("patch", "--applier", "payments/api")
    do("grant", "payments/api")
    assert "unhealthy: the answer was 404" in do("rollout status", code=3)


def test_rollout_status_says_why_it_waits_for_the_applier(do):
    do("rotate", "--now")
    assert "until the applier confirms it (the applier is not granted the secret)" in do("rollout status", code=3)


@pytest.mark.parametrize(
    ("cause", "why", "hint"),
    [
        ("absent", "has no running pod", "`safe doctor` shows"),
        ("not_notified", "has a pod whose verify has not succeeded yet", "the applier's log has the cause"),
        ("unhealthy", "has a pod whose verify fails", "the applier's log has the cause"),
    ],
)
def test_rollout_status_says_where_to_look_for_the_fault_of_an_applier(do, server, cause, why, hint):
    do("grant", APPLIER)
    do("rotate", "--now")
    assert "hint:" not in do("rollout status", code=3)
    record = server.node.store.get(NAME)
    origin = {"rid": b"n" * 16, "t": record.applying.since_ms, "actor": "node safe-0", "name": NAME}
    note = commands.NoteApplier(**origin, index=record.index, version=record.version, outcome="waiting", cause=cause)
    server.call(server.node.raft.propose(encode(note, server.node.store.level), 1.0))
    said = do("rollout status", code=3)
    assert f"(the applier {why})" in said and hint in said.partition("hint:")[2]


def test_naming_an_applier_grants_it_nothing(do):
    assert do("get", "--json")["grants"] == []


def test_put_keeps_the_applier_unless_it_removes_it(do):
    do("put", "--field", "password", stdin=b"plain")
    assert do("get", "--json")["applier"] == APPLIER
    do("put", "--field", "password", "--applier", "never", stdin=b"plain")
    assert not {"applier", "applying"} & do("get", "--json").keys()


def test_put_keeps_the_value_in_use_as_previous(do, server):
    in_use = server.node.value(NAME)["password"]
    do("put", *ROTATING)
    fields = server.node.value(NAME)
    assert fields["password.previous"] == in_use != fields["password"] == fields["password.next"]


@pytest.mark.parametrize("workload", ["payments/*", "applier", "Payments/Applier"])
def test_applier_must_be_one_service_account(do, workload):
    assert "NAMESPACE/SERVICEACCOUNT" in do("patch", "--applier", workload, code=2)


@pytest.mark.parametrize("workload", ["payments/mine", "never"])
@pytest.mark.parametrize("command", ["put", "patch", "apply"])
def test_setting_or_removing_an_applier_needs_the_permission_to_grant(do, safe, server, command, workload):
    server.node.authorizer.rights[WRITER] = {("*", "safesecrets", "payments", "*")}
    (safe.folder / "token").write_text("workload-token")
    if command == "apply":
        declared = {"secrets": {NAME: {"fields": {"value": "x"}, "applier": workload}}}
        result = safe("apply", "-f", "-", stdin=json.dumps(declared).encode())
    else:
        result = safe(command, NAME, "--field", "password", "--applier", workload, stdin=b"x")
    assert result.code == 1 and "safesecrets/grant" in result.error
    assert safe("put", NAME, "--field", "password", stdin=b"x").code == 0
    assert server.node.store.get(NAME).attributes.applier == APPLIER


@pytest.mark.parametrize(("spec", "sent"), [({}, "kept"), ({"applier": ""}, None), ({"applier": APPLIER}, APPLIER)])
def test_safesecret_changes_the_applier_only_if_it_names_one(spec, sent):
    resource = {"metadata": {"namespace": "payments", "name": "db"}, "spec": {"generate": {"k": "bytes:8"}, **spec}}
    assert reconcile.declared_secret(resource).given().get("applier", "kept") == sent


class Facts:
    now_ms = 100_000
    sidecars = ()
    nodes = (healthy.node(),)
    installed = healthy.installed()

    def __init__(self, **secret):
        self.with_applier = [
            made(Secret, name=NAME, version=3, applier=APPLIER, **{"grants": ("payments/*",), **secret})
        ]


def test_doctor_names_the_cause_and_the_remedy_of_a_waiting_change():
    facts = Facts(applying=Applying(released=2, since_ms=99_000, cause="absent"))
    (finding,) = appliers(facts)
    assert finding.level == "warn" and "has no running pod; applications keep version 2" in finding.what
    assert "Pending" in finding.remedy and "--force" in finding.remedy
    assert merge.lowest_current_version(facts.with_applier[0]) == 2, "pods with that version are not behind"


@pytest.mark.parametrize("window", [{"not_before_ms": 2**42}, {"expires_ms": 1}])
def test_doctor_does_not_advise_forcing_a_version_outside_its_window(window):
    (finding,) = appliers(Facts(applying=Applying(released=2, since_ms=0, cause=""), **window))
    assert "safe rollback" in finding.remedy and "--force" not in finding.remedy


def test_doctor_does_not_advise_forcing_a_version_while_the_login_works():
    (finding,) = appliers(Facts(applying=Applying(released=2, since_ms=0, cause="not_notified", keeps_login=True)))
    assert "read its log" in finding.remedy and "--force" not in finding.remedy


def test_doctor_points_to_the_error_of_an_applier_that_was_never_healthy():
    (finding,) = appliers(Facts(applying=Applying(released=2, since_ms=99_000, cause="not_notified")))
    assert "`safe sidecars`" in finding.remedy and "read its log" in finding.remedy


WAITS = made(Verdict, secret=NAME, allowed=False, code="waiting_for_applier", hint="see the secret")


def first_version_waits(cause, applier_state, verdict=WAITS):
    """The facts while an application waits for a first version. `applier_state` is that of the applier's container."""
    pod = {"namespace": "payments", "connected": True}
    sidecars = [
        made(Sidecar, **pod, pod="applier-0", serviceaccount="applier", placed={NAME: 3}),
        made(Sidecar, **pod, pod="api-0", serviceaccount="api", want=(NAME,)),
    ]
    pending = {
        "metadata": {"namespace": "payments", "name": "applier-0"},
        "status": {"phase": "Pending", "containerStatuses": [{"name": "applier", "state": applier_state}]},
    }
    return healthy.facts(
        sidecars=sidecars,
        installed=healthy.installed(pending_pods=[(pending, "")]),
        with_applier=Facts(applying=Applying(released=0, since_ms=0, cause=cause)).with_applier,
        verdicts={("payments/api", NAME): verdict},
    )


@pytest.mark.parametrize("check", ["sidecars", "appliers"])
@pytest.mark.parametrize("cause", ["", "not_notified", "unhealthy"])
def test_doctor_says_why_the_pod_of_an_applier_does_not_start(check, cause):
    said = healthy.said(first_version_waits(cause, {"waiting": {"reason": "ErrImagePull"}}), check)
    assert "payments/applier-0 does not start" in said and "ErrImagePull" in said
    assert "kubectl -n payments describe pod applier-0" in said


def test_doctor_leads_from_a_waiting_application_to_its_applier():
    facts = first_version_waits("no_verify", {"waiting": {"reason": "PodInitializing"}}, WAITS)
    said = healthy.said(facts, "sidecars")
    assert f"payments/api-0 lacks {NAME}: it waits for the applier {APPLIER} -> add raftsafe.io/verify" in said


def test_doctor_gives_a_change_time_and_warns_of_a_missing_grant_before_one():
    assert [one.level for one in appliers(Facts(applying=Applying(released=2, since_ms=99_000, cause="")))] == ["ok"]
    (finding,) = appliers(Facts(grants=("payments/api",)))
    assert "the next change will wait" in finding.what


def test_doctor_warns_of_an_applier_that_is_gone_before_a_change_waits():
    facts = Facts()
    (finding,) = appliers(facts)
    assert finding.level == "warn" and f"no pod of the applier of {NAME} is connected" in finding.what
    facts.sidecars = [made(Sidecar, namespace="payments", serviceaccount="applier", connected=True)]
    assert [each.level for each in appliers(facts)] == ["ok"]


def test_doctor_names_the_grant_that_a_waiting_change_needs():
    (finding,) = appliers(Facts(grants=(), applying=Applying(released=2, since_ms=99_000, cause="not_granted")))
    assert "version 3 waits" in finding.what and f"safe grant {NAME} {APPLIER}" in finding.remedy


def test_cause_follows_the_grants_before_the_leader_has_recorded_it(do, server):
    do("rotate", "--now")
    assert do("get", "--json")["applying"]["cause"] == "not_granted"
    origin = {"rid": b"a" * 16, "t": 1, "actor": "node safe-0", "name": NAME}
    index = server.node.store.get(NAME).index
    note = commands.NoteApplier(**origin, index=index, version=2, outcome="waiting", cause="not_granted")
    server.call(server.node.raft.propose(encode(note, server.node.store.level), 1.0))
    do("grant", APPLIER)
    assert do("get", "--json")["applying"]["cause"] == ""


@pytest.mark.parametrize("is_waiting", [True, False])
def test_doctor_suggests_a_rollback_for_an_unhealthy_application_but_not_for_an_applier(is_waiting):
    def unhealthy(account):
        pod = {"namespace": "payments", "pod": f"{account}-0", "serviceaccount": account}
        return made(Sidecar, **pod, connected=True, placed={NAME: 3}, unwell="the answer was 500")

    waiting = {"applying": Applying(released=2, since_ms=0, cause="unhealthy")} if is_waiting else {}
    secrets = Facts(**waiting).with_applier
    facts = healthy.facts(sidecars=[unhealthy("api"), unhealthy("applier")], with_applier=secrets)
    application, applier = (one for one in workloads.sidecars(facts) if "unhealthy" in one.what)
    assert "applier-0" not in application.what and "safe rollback" in application.remedy
    assert applier.level == "FAIL" and "payments/applier-0 (the answer was 500)" in applier.what
    assert "kubectl -n payments logs applier-0" in applier.remedy and "corrected value" in applier.remedy
    assert "rollback" not in applier.remedy
    assert (f"safe rotate {NAME} --force" in applier.remedy) == is_waiting


def test_doctor_names_the_other_secret_whose_value_the_applier_may_reject():
    facts = Facts(applying=Applying(released=2, since_ms=50_000, cause="unhealthy"))
    rejected = Applying(released=1, since_ms=0, cause="unhealthy")
    facts.with_applier.append(made(Secret, name="payments/cache", version=2, applier=APPLIER, applying=rejected))
    assert "may be a value in payments/cache" in next(appliers(facts)).remedy
    pod = made(Sidecar, namespace="payments", serviceaccount="applier")
    assert applied_by(facts, pod).name == "payments/cache"


@pytest.mark.parametrize("command", ["patch", "put", "rollback"])
def test_write_names_the_replaced_fields_that_have_no_overlap(do, command):
    do("patch", "--field", "user", stdin=b"first")
    do("rotate", "--force")
    assert "has no overlap" not in do("patch", "--field", "password", stdin=b"generated, so it has slots")
    options = {"patch": ("--field", "user"), "put": ("--field", "user", *ROTATING), "rollback": ("--to", "1")}[command]
    assert "user has no overlap" in do(command, *options, stdin=b"second")


def test_put_that_removes_the_applier_warns_that_nothing_applies_its_value(do):
    assert do("put", *ROTATING, "--applier", "never", "--json")["in_progress"] == {"logins_may_fail": True}


def test_removing_the_applier_warns_if_the_schedule_goes_on(do):
    do("patch", "--rotate-every", "30d")
    assert "logins may be rejected" in do("patch", "--applier", "never")


def test_adding_an_applier_warns_about_logins_that_earlier_writes_have_dropped(do):
    do("put", *ROTATING, "--applier", "never")
    assert "older ones that a pod read at startup" in do("patch", "--applier", APPLIER)


def test_put_says_that_the_replaced_value_outlasts_its_expiry(do):
    do("patch", "--expires", "10m")
    assert "even after its expiry" in do("put", *ROTATING, "--expires", "never")


def test_put_for_later_cannot_postpone_the_end_of_a_leaked_value(do):
    do("rotate", "--now")
    assert "would stay live" in do("put", *ROTATING, "--not-before", "2d", code=1)


def test_rotate_now_discards_a_waiting_version_that_is_not_valid_yet(do):
    do("put", *ROTATING, "--not-before", "2d")
    assert "version 2 of payments/db is discarded" in do("rotate", "--now")
    assert do("get", "--json")["not_before_ms"] is None


def test_rotate_force_warns_that_pods_lose_a_secret_that_is_not_valid_yet(do):
    do("put", *ROTATING, "--not-before", "2d")
    assert "outside its validity window, so pods lose" in do("rotate", "--force")
