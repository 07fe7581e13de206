"""What a run does before it installs anything, and after something failed."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsafe.kube.errors import UnavailableError

from ...e2e import ahead, driver, storage
from ...e2e.documents import APP, IMAGES, STORE, installation
from ...e2e.driver import Driver

pytestmark = pytest.mark.nightly

Document = dict[str, Any]


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ahead, "SECONDS", 20.0)


def volume(name: str, folder: Path, phase: str = "Available", **spec: Any) -> Document:
    folder.mkdir(exist_ok=True)
    capacity = {"capacity": {"storage": "5Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(folder)}}
    return {"metadata": {"name": name}, "spec": capacity | spec, "status": {"phase": phase}}


def put(api: Any, plural: str, document: Document, group: str = "") -> None:
    """With its status, which a creation does not take."""
    made = api.cluster.put(group, plural, document)
    api.cluster.put(group, plural, {**made, "status": document.get("status")})


def test_a_cluster_that_can_do_everything(far: Any, begun: Callable[[], Driver], tmp_path: Path) -> None:
    api, machine = far
    for number in range(4):
        put(api, "persistentvolumes", volume(f"v{number}", tmp_path / f"v{number}", storageClassName="manual"))
    found = begun()
    assert found.begin() == []
    assert found.storage.options == ("--storage-class", "manual", "--storage-size", "1024Mi")
    assert found.storage.room == 4
    assert set(machine.ran) >= {"probe-node", "probe-control", "probe-sidecar", "volume-v0", "volume-v3"}
    assert api.cluster.list("", "pods", "") == [], "what was made to look is gone"


def test_everything_that_is_lacking_is_named_with_its_remedy(far: Any, begun: Callable[[], Driver]) -> None:
    api, machine = far
    machine.instead["kubernetes.default.svc"] = "no.such.name.invalid"
    machine.instead["end = time.time() + 30"] = "end = time.time()"
    machine.instead["/openid/v1/jwks"] = "/openid/v1/none"
    api.run = None
    del api.ports[f"{APP}/probe-node", ahead.PORT]
    names, keys, execute, forward = begun().begin()
    assert "CoreDNS" in names and "--service-account-issuer" in keys
    assert execute.startswith("kubectl exec") and forward.startswith("kubectl port-forward")


def test_an_image_that_was_not_loaded_is_named(far: Any, begun: Callable[[], Driver]) -> None:
    _, machine = far
    machine.unknown.add(IMAGES["sidecar"])
    (problem,) = begun().begin()
    assert IMAGES["sidecar"] in problem and "ctr -n k8s.io images import" in problem


def test_somebody_elses_installation_is_left_alone(far: Any, begun: Callable[[], Driver]) -> None:
    api, _ = far
    api.cluster.put("", "namespaces", {"metadata": {"name": STORE}})
    (problem,) = begun().begin()
    assert f"Namespace {STORE}" in problem and "kubectl delete" in problem
    assert api.deleted == []


def test_what_an_earlier_run_left_is_removed(far: Any, begun: Callable[[], Driver], tmp_path: Path) -> None:
    api, _ = far
    first = begun()
    for each in installation("--ephemeral"):
        first.make(each)
    secret = {"metadata": {"name": "s", "namespace": "other", "finalizers": ["raftsafe.io/store"]}}
    api.cluster.put("raftsafe.io", "safesecrets", secret)
    claim = {"namespace": STORE, "name": "data-safe-0", "uid": "1"}
    used = volume("used", tmp_path / "used", "Released", claimRef=claim)
    used["metadata"]["labels"] = {storage.MARK: "true"}
    (tmp_path / "used" / "node").mkdir()
    put(api, "persistentvolumes", used)

    patched = api.cluster.patch

    def patch(key: Any, body: Document, part: str = "") -> Document:
        """As the controller of volumes: one without a claim is available."""
        found = patched(key, body, part)
        let_go = key[1] == "persistentvolumes" and "spec" in body
        return dict(patched(key, {"status": {"phase": "Available"}}, "status") if let_go else found)

    api.cluster.patch = patch
    assert begun().begin() == []
    assert not (tmp_path / "used" / "node").exists()
    assert "claimRef" not in api.cluster.read("", "persistentvolumes", "", "used")["spec"]
    assert api.cluster.read("", "namespaces", "", STORE) is None
    assert api.cluster.list("rbac.authorization.k8s.io", "clusterroles", "") == []


def test_data_of_another_store_is_not_touched(far: Any, begun: Callable[[], Driver], tmp_path: Path) -> None:
    api, _ = far
    for number in range(3):
        put(api, "persistentvolumes", volume(f"v{number}", tmp_path / f"v{number}"))
    (tmp_path / "v1" / "node").mkdir()
    (problem,) = begun().begin()
    assert str(tmp_path / "v1") in problem and "empty it" in problem
    assert (tmp_path / "v1" / "node").exists()


def test_an_api_server_that_fails_once_is_asked_again() -> None:
    answers = iter([UnavailableError("one"), UnavailableError("two"), {"kind": "Pod"}])

    class Shaky:
        def get(self, _: str) -> Document:
            answer = next(answers)
            if isinstance(answer, UnavailableError):
                raise answer
            return answer

    assert driver.Patient(Shaky()).get("/x") == {"kind": "Pod"}  # type: ignore[arg-type]


def test_a_document_that_is_applied_again_keeps_what_safe_control_wrote(begun: Callable[[], Driver]) -> None:
    found = begun()
    service = {"name": "safe-control", "port": 443}
    document = {"kind": "MutatingWebhookConfiguration", "metadata": {"name": "raftsafe"}}
    document["webhooks"] = [{"name": "inject", "clientConfig": {"service": service, "caBundle": "Q0E="}}]
    found.apply(document)
    found.apply({**document, "webhooks": [{"name": "inject", "clientConfig": {"service": {**service, "port": 444}}}]})
    (hook,) = (found.find(document) or {})["webhooks"]
    assert hook["clientConfig"] == {"service": {"name": "safe-control", "port": 444}, "caBundle": "Q0E="}


def test_the_state_of_the_cluster_has_it_all(far: Any, begun: Callable[[], Driver], tmp_path: Path) -> None:
    api, machine = far
    found = begun()
    machine.unknown.add("missing")
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    for name, image in (("good", "here"), ("bad", "missing")):
        container = {"name": "app", "image": image, "command": ["python3", "-c", "print('a line of its log')"]}
        metadata = {"name": name, "namespace": APP}
        found.make({"kind": "Pod", "metadata": metadata, "spec": {**pod, "containers": [container]}})
    event = {"metadata": {"name": "e", "namespace": STORE}, "message": "no space left", "reason": "Failed"}
    api.cluster.put("", "events", event)
    put(api, "persistentvolumes", volume("v", tmp_path / "v", "Released"))
    found.until(lambda: found.log({"kind": "Pod", "metadata": {"name": "good", "namespace": APP}}), "it runs")
    text = found.everything()
    for part in ("a line of its log", "ErrImagePull", "no space left", "volume v: Released", "=== safe doctor"):
        assert part in text, text
    assert "cannot be shown" not in text
