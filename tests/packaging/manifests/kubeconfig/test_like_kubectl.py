"""Real kubectl and both of our clients read the same kubeconfig, and the mock servers must see the same requests.

The clients run in this process. A few cases also run `safe list` as a process; RAFTSAFE_EVERY_CASE=1 does that for all.
"""

import os
import re

import pytest

from raftsafe.kube import kubeconfig, plugin

from .cases import FAILS, REFUSED, WARNED, WORKS, text
from .scene import Scene

AS_A_COMMAND = ("impersonation", "--context", "exec", "exec fails", "oidc refresh", "warnings", "401")


@pytest.fixture
def outcomes(tmp_path, servers, kubectl, capfd):
    """kubectl's outcome of a case, and ours by client. Each starts from new files."""

    def run(name, arrange):
        def scene():
            return arrange(Scene(tmp_path / "scene", servers))

        clients = ["session", "api"]
        if (name in AS_A_COMMAND or os.environ.get("RAFTSAFE_EVERY_CASE")) and scene().method == "GET":
            clients.append("command")
        ours = {client: scene().run(client, kubectl, capfd) for client in clients}
        assert not any("hunter2" in each.said for each in ours.values())
        return scene().run("kubectl", kubectl, capfd), ours

    return run


def notices(said):
    """What servers and plugins tell the user, and our own warnings."""
    return re.findall(r"(?m)^[Ww]arning: (.*)$", said), "sign in\n" in said


@pytest.mark.parametrize("name", [*WORKS, *FAILS])
def test_the_same_requests(name, outcomes):
    theirs, ours = outcomes(name, {**WORKS, **FAILS}[name])
    assert theirs.works == (name in WORKS), theirs.said
    assert theirs.requests or not theirs.works
    for client, outcome in ours.items():
        assert outcome == theirs, f"{client}: {outcome.said}"
        assert notices(outcome.said) == notices(theirs.said), client


@pytest.mark.parametrize("name", WARNED)
def test_what_kubectl_rejects_works_with_a_warning(name, outcomes):
    theirs, ours = outcomes(name, WARNED[name])
    assert not theirs.works
    for outcome in ours.values():
        assert outcome.works and any(name in each for each in notices(outcome.said)[0]), outcome.said
        assert outcome == ours["session"]


@pytest.mark.parametrize("name", REFUSED)
def test_unsafe_redirects_are_refused(name, outcomes):
    theirs, ours = outcomes(name, REFUSED[name])
    assert theirs.works and len(theirs.requests) == 2
    for outcome in ours.values():
        assert not outcome.works and name in outcome.said and outcome.requests == theirs.requests[:1]


def test_unknown_fields_are_ignored_with_a_warning(outcomes):
    theirs, ours = outcomes(
        "", lambda c: c.plugin(cwd="/").user(As="x", **{"token:hunter2": ""}).cluster(ca="x").top(a=1)
    )
    for outcome in ours.values():
        assert outcome == theirs and outcome.works
        assert set(re.findall(r"unknown field (.*?) of", outcome.said)) == {"a", "ca", "As", "cwd", "(not shown)"}


def test_a_second_yaml_document_is_ignored_with_a_warning(outcomes):
    theirs, ours = outcomes("", lambda c: text(c.token(), lambda first: f"{first}---\ncurrent-context: other\n"))
    for outcome in ours.values():
        assert outcome == theirs and outcome.works
        assert "starts another document, which is ignored" in outcome.said


def test_every_field_has_a_case(tmp_path, servers):
    seen = set()
    for arrange in WORKS.values():
        document = arrange(Scene(tmp_path / "scene", servers)).document()
        cluster, user = document["clusters"][0]["cluster"], document["users"][0]["user"]
        seen |= {*cluster, *user, *user.get("exec", ())}
    assert seen == {*kubeconfig.CLUSTER_FIELDS, *kubeconfig.USER_FIELDS, *plugin.FIELDS}
