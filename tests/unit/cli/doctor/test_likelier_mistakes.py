"""A remedy names the likelier mistake before it creates anything or widens access."""

import pytest

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.findings import examine, report
from raftsafe.model.api.answers import Verdict

from ....fakes.answers import made
from .documents import WEB, manifest, problems, secret, workload
from .healthy import facts, levels, said, sidecar

ACCOUNTS = manifest("ServiceAccount", "api") + manifest("ServiceAccount", "batch")
FOR_API = [secret(grants=["shop/api"])]
PLAIN = WEB.replace("        raftsafe.io/replace-secrets: db\n", "").partition("          env:")[0]


def asking(item):
    return PLAIN.replace('"true"\n', f'"true"\n        raftsafe.io/env: {item}\n')


@pytest.mark.parametrize(
    ("item", "meant"),
    [("db:pasword", "password"), ("db:PASSWORD", "password"), ("bd", "shop/db"), ("shpo/db:password", "shop/db")],
)
def test_a_typo_comes_first(item, meant):
    assert f"-> did you mean {meant}? If not: " in problems(asking(item))


@pytest.mark.parametrize("item", ["db:user", "mq"])
def test_another_name_is_no_typo(item):
    assert "-> `safe p" in problems(asking(item))


@pytest.mark.parametrize("text", [WEB, WEB + "      serviceAccountName: batch\n", PLAIN])
def test_the_service_account_comes_before_a_grant(text):
    assert "-> set serviceAccountName: api in" in problems(text + ACCOUNTS, secrets=FOR_API)


def test_the_account_of_an_applier_is_not_suggested():
    assert "-> `safe grant" in problems(WEB + ACCOUNTS, secrets=[secret(grants=["shop/api"], applier="shop/api")])


@pytest.mark.parametrize(
    ("name", "code", "remedy"),
    [("shop/db", "not_granted", "set serviceAccountName: api"), ("shop/dbb", "not_found", "did you mean shop/db?")],
)
def test_a_waiting_pod_gets_the_same_remedies(name, code, remedy):
    waiting = sidecar(placed={}, want=[name], serviceaccount="default")
    verdicts = {("shop/default", name): made(Verdict, secret=name, code=code)}
    assert f"-> {remedy}" in said(facts(sidecars=[waiting], secrets=FOR_API, verdicts=verdicts), "sidecars")


def test_the_hint_for_an_event_names_only_accounts_of_the_secrets_namespace(safe):
    safe("put", "shop/db", "--for", "shop/api", "--for", "other/private", stdin=b"x")
    own = safe("explain", "shop/default", "shop/db")
    assert "hint: set serviceAccountName: api in" in own.text + own.error
    foreign = safe("explain", "other/default", "shop/db")
    assert "hint: check that the pod template sets serviceAccountName;" in foreign.text + foreign.error


def test_a_pod_without_any_secret_is_not_ok():
    assert problems(workload()) == ""
    assert "has no secret" in problems(workload(), secrets=[])
    assert levels(facts(sidecars=[sidecar(placed={})]), "sidecars") == ["warn"]


@pytest.mark.parametrize(
    "key", ["raftsafe.io/injcet", "raftsafe.com/inject", "raftsave.io/inject", "raftsafe.io/Inject"]
)
def test_a_mistyped_request_for_injection_is_found(key):
    text = PLAIN.replace("raftsafe.io/inject", key)
    assert "did you mean raftsafe.io/inject?" in problems(text)
    assert "did you mean raftsafe.io/inject?" in problems(live=text)


def test_a_live_workload_that_lacks_the_request_is_found():
    assert "no effect without" in problems(live=PLAIN.replace('inject: "true"', "secrets: db"))
    assert problems(live=PLAIN.replace("raftsafe.io", "linkerd.io")) == ""


def test_checks_that_pass_are_only_named(monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")
    lines = report(examine(facts()), "here").splitlines()
    assert len(lines) < 10
    assert "quorum," in " ".join(lines).split()
    assert lines[-1] == "nothing to fix"


def test_a_check_that_passes_keeps_its_note():
    findings = [Finding("spread", "ok", "one node", note="one node"), Finding("dns", "ok", "works")]
    assert report(findings, "here").splitlines()[3:] == ["ok  dns", "ok  spread: one node", "nothing to fix"]


def test_a_check_with_a_failure_is_not_named_as_passed():
    findings = [Finding("pods", "ok", "two run"), Finding("pods", "FAIL", "one crashes"), Finding("dns", "ok", "works")]
    assert report(findings, "here").splitlines()[3:] == ["ok    dns", "FAIL  pods: one crashes"]


def test_failures_are_printed_last():
    *_, failure, remedy = report(examine(facts(sidecars=[sidecar(error="no_space")])), "here").splitlines()
    assert failure.startswith("FAIL")
    assert "raftsafe.io/size" in remedy
