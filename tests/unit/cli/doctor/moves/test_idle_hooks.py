"""A hook that an installation or an upgrade does not run can neither fail its check nor help it to pass."""

import json

import pytest

from raftsafe.cli.doctor.moves.scene import LiveSecret

from ..documents import (
    DECLARED,
    DENY,
    HOOK,
    NIGHTLY,
    RETAINED,
    WEB,
    annotated,
    examine,
    manifest,
    problems,
    quota,
    workload,
)

JOB = "---\n" + HOOK.replace("name: web,", "name: job,").replace("{app: web}", "{app: job}")
MISTAKES = {
    "not annotated": (NIGHTLY.replace("name: nightly", "name: job, annotations: {helm.sh/hook: pre-upgrade}"), {}),
    "denied": (annotated(JOB, "notfy: restart"), {}),
    "no key": (JOB.replace("key: password", "key: other"), {}),
    "no other Secret": (JOB + "          envFrom: [{secretRef: {name: other}}]\n", {}),
    "blocked": (JOB, {"live": DENY.replace("spec: {", "spec: {podSelector: {matchLabels: {app: job}}, ")}),
    "no room": (
        workload("Job", own={"helm.sh/hook": "pre-upgrade"}, parallelism=4),
        {"live": quota(600), "live_pods": {"shop": []}},
    ),
}


def as_json(operation, text):
    return json.dumps(
        {"name": "web", "namespace": "shop", "info": {"status": f"pending-{operation}"}, "manifest": text}
    )


def as_text(operation, text):
    return f"NAME: web\nNAMESPACE: shop\nSTATUS: pending-{operation}\nREVISION: 2\nHOOKS:\nMANIFEST:\n{text}"


@pytest.mark.parametrize(("text", "more"), MISTAKES.values(), ids=MISTAKES)
@pytest.mark.parametrize(
    ("output", "operation", "events", "fails"),
    [
        (as_json, "upgrade", "pre-install", False),
        (as_text, "upgrade", "post-install", False),
        (as_json, "upgrade", "pre-rollback post-delete", False),
        (as_json, "upgrade", "test", False),
        (as_json, "install", "pre-upgrade", False),
        (as_json, "install", "pre-install", True),
        (as_text, "upgrade", "pre-install pre-upgrade", True),
        (lambda _, text: text, "", "pre-install", True),
        (lambda _, text: text, "", "pre-delete", False),
    ],
)
def test_only_a_hook_that_runs_can_fail(output, operation, events, fails, text, more):
    said = problems(output(operation, WEB + text.replace("pre-upgrade", events)), **more)
    assert ("FAIL" in said) == fails, said


def test_hook_that_will_break_the_uninstallation_is_a_warning():
    text = WEB + MISTAKES["not annotated"][0].replace("pre-upgrade", "pre-delete")
    assert "this hook does not run now, but on pre-delete" in problems(as_json("upgrade", text))


def at_install(text, name):
    return text.replace(f"name: {name}", f"name: {name}, annotations: {{helm.sh/hook: pre-install}}")


@pytest.mark.parametrize(
    ("text", "more"),
    [
        (WEB + at_install(RETAINED, "db"), {"secrets": []}),
        (
            WEB
            + "          envFrom: [{secretRef: {name: other}}]\n"
            + at_install(manifest("Secret", "other"), "other"),
            {},
        ),
    ],
)
def test_upgrade_does_not_create_what_an_installation_does(text, more):
    assert problems(as_json("install", text), **more) == ""
    assert problems(as_json("upgrade", text), **more).startswith("FAIL")


def test_secret_that_only_an_installation_writes_is_not_compared():
    text = (
        WEB
        + "          envFrom: [{secretRef: {name: db}}]\n"
        + at_install(manifest("Secret", "db", "data: {new: eA==}"), "db")
    )
    assert "needs the key new" in problems(as_json("install", text))
    assert problems(as_json("upgrade", text), WEB, live_secrets={"shop/db": LiveSecret(1)}) == ""


def test_hook_is_early_only_by_the_event_that_runs():
    text = JOB.replace("pre-upgrade", "'pre-install,post-upgrade'") + DECLARED
    for operation, level in (("install", "FAIL"), ("upgrade", "ok")):
        assert {each.level for each in examine(as_json(operation, text), secrets=[]) if each.check == "secrets"} == {
            level
        }
