"""Which StatefulSets are accepted as the target store."""

from typing import Any

import pytest

from raftsafe.dev.chaos import target
from raftsafe.dev.chaos.plan import RunSettings
from raftsafe.dev.chaos.target import TargetError

from .installation import installed

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("replicas", [3, 5])
def test_a_store_is_read_from_its_manifests(replicas: int) -> None:
    found, hook = installed(replicas=replicas, namespace="vault", image="localhost/x:1")
    found["spec"]["template"]["spec"]["tolerations"] = [{"operator": "Exists"}]
    store = target.read_target("vault", found, hook)
    assert store.nodes == tuple(f"safe-{number}" for number in range(replicas))
    assert (store.image, store.pull_policy, store.kept) == ("localhost/x:1", "IfNotPresent", True)
    assert store.where == {"tolerations": [{"operator": "Exists"}]}
    assert not target.read_target("raftsafe", *installed(ephemeral=True)).kept


def no_label(found: dict[str, Any], hook: dict[str, Any]) -> None:
    found["metadata"]["labels"]["app.kubernetes.io/name"] = "other"


def no_node(found: dict[str, Any], hook: dict[str, Any]) -> None:
    found["spec"]["template"]["spec"]["containers"][0]["name"] = "app"


def at_rest(found: dict[str, Any], hook: dict[str, Any]) -> None:
    found["spec"]["replicas"] = 0


def no_bundle(found: dict[str, Any], hook: dict[str, Any]) -> None:
    hook["webhooks"][0]["clientConfig"]["caBundle"] = ""


def of_another_store(found: dict[str, Any], hook: dict[str, Any]) -> None:
    hook["webhooks"][0]["clientConfig"]["service"]["namespace"] = "other"


@pytest.mark.parametrize("change", [no_label, no_node, at_rest, no_bundle, of_another_store])
def test_unusable_store_is_refused(change: Any) -> None:
    found, hook = installed()
    change(found, hook)
    with pytest.raises(TargetError, match="raftsafe"):
        target.read_target("raftsafe", found, hook)
    with pytest.raises(TargetError):
        target.read_target("raftsafe", None, installed()[1])
    with pytest.raises(TargetError):
        target.read_target("raftsafe", installed()[0], None)


def settings(percentage: int, sequence: Any = "parallel") -> RunSettings:
    return RunSettings(60, 10, True, percentage, sequence, 1, nodes=3)


def test_a_majority_without_volumes_would_lose_everything() -> None:
    kept, lost = (
        target.read_target("raftsafe", *installed()),
        target.read_target("raftsafe", *installed(ephemeral=True)),
    )
    target.check(settings(100), kept)
    target.check(settings(34), lost)
    target.check(settings(100, "serial"), lost)
    with pytest.raises(TargetError, match="emptyDir"):
        target.check(settings(67), lost)


def pod(name: str = "safe-0", ready: str = "True", uid: str = "u", **status: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "uid": uid},
        "status": {"conditions": [{"type": "Ready", "status": ready}], **status},
    }


def test_a_node_is_waited_for_until_another_pod_of_its_name_is_ready() -> None:
    nodes = ("safe-0", "safe-1")
    assert target.waiting(nodes, [pod(), pod("safe-1")]) == []
    assert target.waiting(nodes, [pod(), pod("safe-1", "False")]) == ["safe-1"]
    assert target.waiting(nodes, [pod()]) == ["safe-1"]
    assert target.waiting(nodes, [pod(uid="old"), pod("safe-1")], ["old"]) == ["safe-0"]
    leaving = pod()
    leaving["metadata"]["deletionTimestamp"] = "2026-11-24T12:00:00Z"
    assert target.waiting(nodes, [leaving, pod("safe-1")]) == ["safe-0"]
