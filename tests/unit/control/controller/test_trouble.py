"""Which problems of a pod are reported, and which are ignored."""

import dataclasses
from typing import Any

import pytest

from raftsafe.control.controller.trouble import (
    LONG_DELAY_SECONDS,
    MAX_EXPLAINED_SECRETS,
    SHORT_DELAY_SECONDS,
    Trouble,
    not_injected,
    summary,
    troubles_of_sidecars,
    with_verdicts,
)
from raftsafe.model.api.answers import Sidecar, Verdict
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

from ....fakes.answers import made


def pod(name: str = "web", namespace: str = "shop", **more: Any) -> dict[str, Any]:
    return {"name": name, "namespace": namespace, "uid": f"uid-of-{name}", **more}


def receipt(**more: Any) -> Sidecar:
    """A sidecar that has all it asks for."""
    given = {
        "pod": "web",
        "namespace": "shop",
        "serviceaccount": "web",
        "node": "safe-0",
        "placed": {"shop/db": 3},
        "want": ["shop/db"],
        "error": "",
        "render": "",
        "notify": "",
        "connected": True,
    }
    return made(Sidecar, **given | more)


def reasons(*receipts: Sidecar, stale: tuple[str, ...] = (), whole: bool = True, **more: Any) -> list[str]:
    return [each.reason for each in troubles_of_sidecars([pod(**more)], receipts, stale, whole)]


@pytest.mark.parametrize(
    ("metadata", "told"),
    [
        ({"annotations": {"raftsafe.io/inject": "true"}}, True),
        ({"labels": {"raftsafe.io/inject": "true"}}, True),
        ({"labels": {"raftsafe.io/inject": "yes"}}, True),
        ({}, False),
        ({"labels": {"raftsafe.io/inject": "true"}, "annotations": {"raftsafe.io/inject": "false"}}, False),
        ({"labels": {"raftsafe.io/inject": "true", "raftsafe.io/injected": "true"}}, False),
        ({"labels": {"raftsafe.io/inject": "true"}, "deletionTimestamp": "2026-11-24T12:00:00Z"}, False),
        ({"labels": {"raftsafe.io/inject": "true"}, "namespace": "kube-system"}, False),
        ({"labels": {"raftsafe.io/inject": "true"}, "namespace": "raftsafe"}, False),
    ],
)
def test_pods_that_missed_injection_are_reported(metadata, told):
    found = list(not_injected([{**pod(), **metadata}], "raftsafe"))
    assert [each.reason for each in found] == ["NotInjected"] * told
    assert all("delete it" in each.message for each in found)


def test_pod_with_all_its_secrets_has_no_trouble():
    assert reasons(receipt()) == []
    assert reasons(receipt(want=[], placed={})) == [], "it asked for whatever it is granted"
    assert reasons(receipt(render=None, notify=None)) == [], "a sidecar too old to say"


@pytest.mark.parametrize(
    ("said", "reason", "word"),
    [
        ({"error": "no_space"}, "VolumeFull", "raftsafe.io/size"),
        ({"error": "write_failed"}, "VolumeNotWritable", "log"),
        ({"render": "app.env: no field `user`"}, "RenderFailed", "app.env: no field `user`"),
        ({"notify": "HUP to nginx: no such process"}, "NotifyFailed", "no such process"),
        ({"notify": "no such process", "unwell": "no such process"}, "NotifyFailed", "no such process"),
        ({"unwell": "GET http://127.0.0.1/healthz: the answer was 503"}, "NotWell", "503"),
    ],
)
def test_sidecar_errors_become_troubles_of_its_pod(said, reason, word):
    (found,) = troubles_of_sidecars([pod()], [receipt(**said)], (), True)
    assert (found.reason, found.delay_seconds, found.uid) == (
        reason,
        SHORT_DELAY_SECONDS,
        "uid-of-web",
    ) and word in found.message


def test_applier_that_waits_for_room_has_no_trouble():
    waiting = receipt(unwell="POST http://127.0.0.1:8080/: the answer was 425")
    assert not list(troubles_of_sidecars([pod()], [waiting], (), True))


def test_pod_that_is_still_due_for_a_restart_is_reported():
    """A roll-out of many pods takes a while, and says so itself."""
    (found,) = troubles_of_sidecars([pod()], [receipt(notify=RESTART_DUE)], (), True)
    assert (found.reason, found.delay_seconds) == ("RestartDue", LONG_DELAY_SECONDS)


def test_missing_secrets_are_listed_for_explanation():
    (found,) = troubles_of_sidecars([pod()], [receipt(want=["shop/db", "shop/b", "shop/a"])], (), True)
    assert (found.account, found.lacks, found.delay_seconds) == ("shop/web", ("shop/a", "shop/b"), SHORT_DELAY_SECONDS)


def test_pod_on_a_stale_node_is_reported():
    assert reasons(receipt(), stale=("safe-0",)) == ["Stale"]
    assert reasons(receipt(), stale=("safe-1",)) == []


def test_pod_without_a_connection_is_reported_as_disconnected():
    (found,) = troubles_of_sidecars([pod()], [], (), True)
    assert (found.reason, found.delay_seconds) == ("SidecarNotConnected", LONG_DELAY_SECONDS)
    assert "kubectl logs -n shop web -c raftsafe-sidecar" in found.message
    assert reasons(receipt(connected=False)) == ["SidecarNotConnected"]
    assert reasons(receipt(connected=False), receipt(node="safe-1")) == [], "it moved to another node"
    assert reasons(receipt(node="safe-1"), receipt(connected=False)) == []
    assert reasons(whole=False) == [], "a node that did not answer may have it"
    assert reasons(deletionTimestamp="2026-11-24T12:00:00Z") == []
    assert reasons(receipt(namespace="other"), receipt(pod="web-2")) == ["SidecarNotConnected"]


def test_pod_in_init_mode_is_not_reported_as_disconnected():
    ours = {"raftsafe.io/mode": "init"}
    theirs = {"vault.hashicorp.com/agent-inject": "true", "vault.hashicorp.com/agent-pre-populate-only": "true"}
    for given in (ours, theirs):
        assert reasons(annotations=given) == []
        assert reasons(receipt(placed={}), annotations=given) == ["SecretMissing"], "while it waits it is told"
    assert reasons(annotations={"raftsafe.io/mode": "unreadable"}) == ["SidecarNotConnected"]


def verdict(secret: str, code: str, detail: str = "granted by */*, but ...", hint: str = "do this") -> Verdict:
    return made(Verdict, secret=secret, allowed=not code, code=code, detail=detail, hint=hint)


LACKING = Trouble(
    "shop", "web", "u", "SecretMissing", "", SHORT_DELAY_SECONDS, "shop/web", ("shop/a", "shop/b", "x/c", "x/d")
)


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("not_found", "SecretNotFound"),
        ("not_granted", "SecretNotGranted"),
        ("not_yet_valid", "SecretNotYetValid"),
        ("expired", "SecretExpired"),
        ("deleted", "SecretDeleted"),
        ("waiting_for_applier", "SecretWaitingForApplier"),
    ],
)
def test_message_contains_the_verdict_of_the_store(code, reason):
    found = with_verdicts(LACKING, [verdict("shop/a", code)])
    assert found is not None and found.reason == reason
    assert found.message.startswith("this pod does not receive shop/a: ") and "(do this)" in found.message
    assert found.message.endswith("; 3 more")


def test_message_does_not_reveal_who_else_has_a_secret():
    found = with_verdicts(LACKING, [verdict("x/c", "not_granted", "granted only to x/other")])
    assert found is not None and "x/other" not in found.message and "not granted to shop/web" in found.message


def test_allowed_secret_that_is_pending_is_no_trouble():
    assert with_verdicts(LACKING, [verdict("shop/a", "")]) is None
    optional = dataclasses.replace(LACKING, lacks=("shop/a",), optional=("shop/a",))
    assert with_verdicts(optional, [verdict("shop/a", "not_found")]) is None
    assert with_verdicts(optional, [verdict("shop/a", "not_granted")]).reason == "SecretNotGranted"
    found = with_verdicts(LACKING, [verdict("shop/a", ""), verdict("shop/b", "expired")])
    assert found is not None and found.reason == "SecretExpired" and "shop/a" not in found.message
    assert len(LACKING.lacks) > MAX_EXPLAINED_SECRETS


@pytest.mark.parametrize(("kind", "events"), [("Job", []), ("ReplicaSet", ["RestartsOff", "RestartDue"])])
def test_job_needs_no_restart(kind, events):
    owner = {"kind": kind, "name": "web", "controller": True}
    listed = summary(pod(annotations={"raftsafe.io/notify": "restart"}, ownerReferences=[owner]))
    found = troubles_of_sidecars([listed], [receipt(notify=RESTART_DUE)], (), True, lambda _: False)
    assert [each.reason for each in found] == events
