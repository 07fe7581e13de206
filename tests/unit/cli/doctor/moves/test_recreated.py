"""Doctor names a SafeSecret that its tool will recreate, before that withdraws the secret."""

import json

import pytest

from raftsafe.cli.doctor.moves.gathering import summary

from ..documents import document, examine, problems

HOOK = {"helm.sh/hook": "pre-upgrade"}
IN_GIT, IN_CLUSTER = "in its manifest", "kubectl patch safesecret -n shop db"


def declared(annotations, policy=None):
    spec = {"generate": {"key": "bytes:32"}} | ({"deletionPolicy": policy} if policy else {})
    return document("SafeSecret", "db", spec, namespace="shop", annotations=annotations)


def live(annotations, policy):
    return [summary.of("SafeSecret", json.loads(declared(annotations, policy).removeprefix("---")))]


@pytest.mark.parametrize(
    ("text", "objects", "remedies"),
    [
        (declared(HOOK), [], [IN_GIT]),
        (declared({"helm.sh/hook": "pre-rollback"}), [], [IN_GIT]),
        (declared({"argocd.argoproj.io/hook": "PreSync"}), live({}, "Delete"), [IN_GIT, IN_CLUSTER]),
        (declared(HOOK, "Retain"), live({}, "Delete"), [IN_CLUSTER]),
        (declared(HOOK, "Retain"), live(HOOK, "Retain"), []),
        (declared({}), live({}, "Delete"), []),
        ("", live(HOOK, "Delete"), [IN_GIT, IN_CLUSTER]),
        ("", live(HOOK, "Retain"), []),
    ],
    ids=range(8),
)
def test_remedy_covers_the_manifest_and_the_live_object(text, objects, remedies):
    found = problems(text, objects)
    assert [each for each in (IN_GIT, IN_CLUSTER) if each in found] == remedies
    assert found.startswith("warn secrets: SafeSecret shop/db") == bool(remedies)


def test_hook_has_not_passed_if_the_live_object_cannot_be_read():
    found = examine(declared(HOOK, "Retain"), unread={("SafeSecret", "shop"): "you may not read them"})
    assert [each.level for each in found if each.check == "secrets"] == ["skipped"]


@pytest.mark.parametrize(
    ("policy", "objects", "secrets", "warns"),
    [
        (None, [], None, True),
        ("Retain", [], None, False),
        (None, live({}, "Delete"), None, False),
        (None, [], [], False),
    ],
    ids=["takeover", "retained", "already declared", "new secret"],
)
def test_safesecret_that_takes_a_secret_over_is_led_to_retain(policy, objects, secrets, warns):
    assert (IN_GIT in problems(declared({}, policy), objects, secrets)) == warns


@pytest.mark.parametrize(("events", "warns"), [("pre-install,pre-upgrade,pre-rollback", True), ("pre-install", False)])
def test_hook_is_named_unless_it_is_the_copy_for_a_first_installation(events, warns):
    spec = {"sealed": {"password": "safe1.AAAA"}, "deletionPolicy": "Retain"}
    annotations = {"helm.sh/hook": events, "helm.sh/hook-delete-policy": "hook-succeeded"}
    text = document("SafeSecret", "db", spec, namespace="shop", annotations=annotations)
    assert ("ordinary resource" in problems(text)) == warns


def test_file_with_only_a_safesecret_passes():
    assert problems(declared({}, "Retain")) == ""
