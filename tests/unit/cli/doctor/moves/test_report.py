"""The text of `safe doctor -f` is short if it passes, and otherwise names each cause once."""

import pytest

from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.findings import WORST_FIRST
from raftsafe.cli.doctor.moves import checks, prediction
from raftsafe.cli.doctor.moves.report import report
from raftsafe.cli.doctor.moves.scene import Answer, LiveSecret, Scene, Trial
from raftsafe.cli.input.manifest_files import parse
from tests.fakes.object_readers import INJECTOR

from ..documents import ALL_KEYS, DENY, ENTRYPOINT, NIGHTLY, NO_COMMAND, WEB, annotated, examine, secret

NAMES = ("web", "api", "worker", "mailer", "search")
READY = [
    {
        "metadata": {},
        "spec": {"containers": [{"image": "control"}]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }
]


@pytest.fixture(autouse=True)
def _wide_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "1000")


def release(text):
    """Each workload has its own name, container and image."""
    named = (
        text.replace("web", name).replace("nightly", name).replace("name: app", f"name: {name}-app") for name in NAMES
    )
    return "\n---\n".join(named)


def lines(findings):
    return report(
        sorted(findings, key=lambda each: WORST_FIRST.index(each.level)), "here", is_complete=True
    ).splitlines()


def test_passing_check_is_three_lines():
    assert lines(examine(release(WEB), control=READY)) == [
        "ok  admission, secrets, references, writers, egress, entrypoints, webhook",
        "    secrets: shop/db in the store and granted",
        "passed (here)",
    ]


def test_notes_of_passed_checks_are_kept():
    said = "\n".join(lines(examine(WEB, changes={"shop/db": {"password": "generated"}}, control=READY)))
    assert "seems to generate: password of shop/db" in said


def test_skipped_check_is_no_proof():
    said = lines(examine(WEB, control=READY, unread={("NetworkPolicy", "shop"): "you may not read them"}))
    assert said[0].startswith("skipped  egress") and said[-1] == "nothing failed, but not proved: egress (here)"


SHARED = {
    "no command": (NO_COMMAND, {}),
    "mistyped annotation": (annotated(WEB, "notfy: restart"), {}),
    "other store": (WEB, {"namespace_labels": {"shop": {"raftsafe.io/store": "second"}}}),
    "not imported": (WEB, {"secrets": []}),
    "not granted": (WEB + "      serviceAccountName: web\n", {"unread": {("ServiceAccount", "shop"): "no"}}),
    "no key": (WEB, {"secrets": [secret(keys=["other"])]}),
    "fewer keys": (ALL_KEYS, {"live_secrets": {"shop/db": LiveSecret(2)}}),
    "expired": (WEB, {"secrets": [secret(expires_ms=1)]}),
    "not annotated": (NIGHTLY, {}),
    "no other Secret": (WEB + "          envFrom: [{secretRef: {name: other}}]\n", {}),
    "blocked": (WEB, {"live": DENY}),
}


@pytest.mark.parametrize(("text", "more"), SHARED.values(), ids=SHARED)
def test_cause_that_five_workloads_share_is_named_once(text, more):
    findings = examine(release(text), control=READY, **more)
    first, also, *rest = lines(findings)
    assert first.startswith(("FAIL", "warn")) and "shop/web" in first
    assert also.split()[0] == "also:" and all(f"shop/{name}" in also for name in NAMES[1:])
    assert not any(line.startswith(("FAIL", "warn")) and "shop/api" in line for line in rest)
    assert all(each.remedy in "\n".join(rest) for each in findings), "each account needs its own grant"


def test_different_causes_stay_apart():
    text = WEB + "---\n" + ENTRYPOINT.replace("web", "api").replace("key: password", "key: user")
    said = lines(examine(text, control=READY, secrets=[secret(keys=["other"])]))
    assert [line.split("needs the key ")[1].partition(",")[0] for line in said if "FAIL" in line] == [
        "password",
        "user",
    ]
    assert said[-1] == "failed: 2 causes (here)"


def test_policy_that_quotes_each_pods_name_is_one_cause():
    objects = parse(release(WEB), "in.yaml", "shop")
    denials = (f"pod {name}-5d8f7c6b94-xxxxx: spec.initContainers[{len(name)}] is not approved" for name in NAMES)
    trials = {each: Trial(Answer(denial), Answer()) for each, denial in zip(objects, denials, strict=True)}
    stored = {"shop": {"shop/db": secret()}}
    scene = Scene(Destination("raftsafe"), INJECTOR, 0, objects, trials=trials, stored=stored, control=READY)
    assert lines(checks.examine(scene, prediction.predict(scene)))[-1] == "failed: 1 cause (here)"
