"""A hook of a Velero Schedule gets no variables from the store, so the check fails for the pods that it selects."""

import pytest

from ..documents import SUB_PATH, WEB, document, examine, problems

DUMP = {"exec": {"command": ["sh", "-c", "pg_dump | gzip > /data/dump"]}}
APP = {"matchLabels": {"app": "web"}}
OTHER = {"matchLabels": {"app": "other"}}
FAILURE = "the pre hook of Schedule velero/daily runs in container app without its variables"


def schedule(hook=(), **backup):
    hooks = {"resources": [{"name": "dump", "pre": [DUMP], **dict(hook)}]}
    return document("Schedule", "daily", {"template": {"hooks": hooks, **backup}}, namespace="velero")


@pytest.mark.parametrize(
    "live",
    [
        schedule(),
        schedule({"includedNamespaces": ["sh*"], "includedResources": ["pods"], "labelSelector": APP}),
        schedule(includedNamespaces=["*"], orLabelSelectors=[OTHER, APP]),
    ],
)
def test_a_hook_that_selects_the_pods_fails_before_and_after_the_move(live):
    for said in (problems(WEB, live), problems(live=WEB + live)):
        assert said.startswith("FAIL entrypoints") and FAILURE in said and "pre.hook.backup.velero.io/command" in said


def test_a_hook_may_select_one_replica():
    database = WEB.replace("Deployment", "StatefulSet").replace("\nspec:", "\nspec:\n  replicas: 2")
    selector = {"matchLabels": {"statefulset.kubernetes.io/pod-name": "web-1"}}
    assert FAILURE in problems(database, schedule({"labelSelector": selector}))


def test_variables_from_the_annotation_env_count_too():
    assert FAILURE in problems(
        WEB.replace("replace-secrets: db", "env: db:*").rpartition("          env:")[0], schedule()
    )


@pytest.mark.parametrize(
    "live",
    [
        schedule({"labelSelector": OTHER}),
        schedule({"excludedNamespaces": ["shop"]}),
        schedule({"includedResources": ["services"]}),
        schedule(includedNamespaces=["bank"]),
        schedule(labelSelector=OTHER),
        schedule({"pre": [{"exec": DUMP["exec"] | {"container": "freezer"}}]}),
        schedule({"pre": [{"exec": {"command": ["/.raftsafe/variables/..safe-env", "--exec", "/.raftsafe", "dump"]}}]}),
        schedule({"pre": [7, {"exec": None}], "labelSelector": "app"}),
    ],
)
def test_a_hook_that_loses_nothing_passes(live):
    assert problems(WEB, live) == ""


def test_pods_without_variables_or_with_a_hook_of_their_own_pass():
    assert problems(WEB.rpartition("          env:")[0] + SUB_PATH.replace("ca.crt", "password"), schedule()) == ""
    own = WEB.replace("secrets: db\n", "secrets: db\n        pre.hook.backup.velero.io/command: /dump\n")
    assert problems(own, schedule()) == ""
    assert "the post hook" in problems(own, schedule({"post": [DUMP]}))


def test_schedules_that_cannot_be_read_are_not_taken_for_none():
    findings = examine(WEB, unread={("Schedule", ""): "you may not read schedules"})
    assert [each.level for each in findings if each.check == "entrypoints"] == ["skipped"]
