"""What `safe doctor` says if a running store could not start again, or if its nodes' own tokens are rejected."""

from typing import Any

import pytest

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.findings import examine
from raftsafe.cli.doctor.gathering import gather
from raftsafe.client.retries import Failure
from raftsafe.control.controller.replacement.facts import Member
from raftsafe.kube.pod_status import SERVER_UNTRUSTED, TOKEN_REJECTED
from raftsafe.node.kube.kube_api import _describe_error_status

from ..healthy import facts, installed, levels, node, said

BOUND = {"metadata": {}, "status": {"phase": "Bound"}}
DELETED = {"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}, "spec": {}}


def with_deleted_claims(*numbers: int, claim: Any = DELETED, volume: Any = None, **more: object) -> Facts:
    members = [Member(f"safe-{i}", None, *((claim, volume) if i in numbers else (BOUND, None))) for i in range(4)]
    return facts(installed=installed(members={each.name: each for each in members}), **more)


@pytest.mark.parametrize(
    ("claim", "volume", "cause"),
    [
        (None, None, "is missing"),
        (BOUND | {"status": {"phase": "Lost"}}, None, "has no PersistentVolume"),
        (BOUND, DELETED, "has a PersistentVolume that is being deleted"),
    ],
)
def test_every_loss_of_a_volume_says_not_to_restart(claim: Any, volume: Any, cause: str) -> None:
    first = examine(with_deleted_claims(0, 2, claim=claim, volume=volume))[0]
    assert (first.check, first.level) == ("restart", "FAIL") and f"safe-2 {cause}" in first.what
    assert first.remedy.startswith("do not restart") and "`safe replace safe-0`" in first.remedy


def test_a_stopped_member_without_its_volume_counts_against_the_majority() -> None:
    running = [node(name, connected=["safe-0", "safe-2"]) for name in ("safe-0", "safe-2")]
    text = said(with_deleted_claims(0, 1, nodes=running), "restart")
    assert "do not restart" in text and "delete pod safe-1" in text


def test_a_healthy_store_has_no_finding() -> None:
    assert levels(facts(), "restart") == []
    assert levels(facts(installed=installed(claims=Unknown("forbidden"))), "restart") == []


def test_keys_that_only_running_nodes_have_fail_first_also_without_the_api_server() -> None:
    nodes = [node("safe-0"), node("safe-1", restart_trouble="the Secret has root key aa"), node("safe-2")]
    for found in (facts(nodes=nodes), facts(nodes=nodes, installed=Unknown("no kubeconfig"))):
        first = examine(found)[0]
        assert (first.check, first.level) == ("restart", "FAIL")
        assert "safe-1: the Secret has root key aa" in first.what and first.remedy.startswith("do not restart")


def test_a_missing_secret_is_created_from_the_copy_and_no_pod_is_restarted() -> None:
    text = said(facts(installed=installed(identity=())), "install")
    assert "do not restart" in text and "create -f COPY" in text


def test_deleted_claims_fail_if_the_other_voters_are_no_majority() -> None:
    assert levels(with_deleted_claims(1), "restart") == ["warn"]
    assert levels(with_deleted_claims(1, 2), "restart") == ["FAIL"]
    text = said(with_deleted_claims(0, 1, 2), "restart")
    assert "do not restart" in text and text.index("safe backup save") < text.index("delete pod safe-0")
    assert "safe replace" not in text, "it refuses while the other PVCs are being deleted"


def test_the_only_voter_is_not_told_to_replace_itself() -> None:
    text = said(with_deleted_claims(0, nodes=[node(voters=["safe-0"])]), "restart")
    assert "safe backup save" in text and "safe replace" not in text


def test_claims_of_former_and_stopped_members_are_left_to_other_checks() -> None:
    assert levels(with_deleted_claims(3), "restart") == []
    assert levels(with_deleted_claims(0, 1, nodes=[node("safe-2", connected=[])]), "restart") == []


def test_a_rejected_token_of_a_node_is_named_before_the_quorum(monkeypatch) -> None:
    monkeypatch.setattr(gather, "_probe_server", lambda *_, **__: (None, None, 0.0))

    def refusing(status: int) -> Facts:
        subcode = _describe_error_status(status, {})[2]
        failures = [Failure("answered", f"pod safe-{i}", "any words", subcode=subcode) for i in range(3)]
        return facts(nodes=[gather._node_facts(each, None, each.server) for each in failures])

    first = examine(refusing(401))[0]
    assert (first.check, first.level) == ("rights", "FAIL") and "issuer" in first.what
    assert "delete pod safe-0" in first.remedy and "rollout restart deployment/safe-control" in first.remedy
    assert "issuer" not in said(refusing(403), "rights")


def test_replicas_that_only_admit_pods_are_named_with_the_step_that_helps() -> None:
    def troubled(*troubles: str) -> Facts:
        return facts(installed=installed(control_troubles=dict(zip("ab", troubles, strict=False))))

    assert levels(troubled(TOKEN_REJECTED), "webhook") == ["warn"]
    first = examine(troubled(TOKEN_REJECTED, TOKEN_REJECTED))[0]
    assert first.level == "FAIL" and TOKEN_REJECTED in first.what and "rollout restart" in first.remedy
    assert examine(troubled(TOKEN_REJECTED, SERVER_UNTRUSTED))[0].remedy.startswith("do not restart")


def test_a_rejected_token_is_named_while_the_node_still_remembers_the_user() -> None:
    first = examine(facts(nodes=[node("safe-0"), node("safe-1", token_rejected=True), node("safe-2")]))[0]
    assert (first.check, first.level) == ("rights", "FAIL") and "the own token of safe-1," in first.what


EPHEMERAL = {"metadata": {"name": "safe-0"}, "spec": {"volumes": [{"name": "data", "emptyDir": {}}]}}


@pytest.mark.parametrize(
    ("found", "more"),
    [
        ({"identity": ()}, {}),
        ({}, {"restart_trouble": "the Secret has root key aa"}),
        ({"members": {"safe-0": Member("safe-0", None, DELETED, None)}}, {}),
        ({"pods": [EPHEMERAL]}, {}),
    ],
)
def test_a_rejected_token_is_waited_out_if_a_new_pod_would_lack_keys_or_data(found: Any, more: Any) -> None:
    nodes = [node("safe-0", token_rejected=True, **more)]
    assert "delete pod safe-0" in said(facts(nodes=[node("safe-0", token_rejected=True)]), "rights")
    text = said(facts(nodes=nodes, installed=installed(**found)), "rights")
    assert "do not restart" in text and "delete" not in text
