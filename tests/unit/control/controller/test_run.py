"""The whole safe-control process, with only the permissions in the manifests."""

import base64
import json
import ssl
import time
import urllib.error
import urllib.request
from typing import Any

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.model.attributes import KEPT

from .control_process import until
from .restarting.plain_restarts import Workload

pytestmark = pytest.mark.slow

GROUP = "raftsafe.io"


def sealed(
    server: Any, name: str, fields: dict[str, bytes], grants: tuple[str, ...] = (), policy: str = "Delete"
) -> dict:
    return manifest(name, seal(server.node.sealing.public, name, fields), grants, KEPT, policy)


def read(api: Any, name: str) -> dict | None:
    namespace, _, own = name.partition("/")
    return api.cluster.read(GROUP, "safesecrets", namespace, own)


def condition(api: Any, name: str) -> dict:
    found = read(api, name) or {}
    return next(iter(found.get("status", {}).get("conditions", [])), {})


def trusted(api: Any) -> str:
    """The certificate that the API server trusts for the webhook, empty if it has none yet."""
    found = api.cluster.read("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "", "raftsafe")
    return base64.b64decode(found["webhooks"][0]["clientConfig"].get("caBundle", "")).decode()


def ready(api: Any, name: str, version: int) -> None:
    until(
        lambda: condition(api, name).get("status") == "True" and read(api, name)["status"]["version"] == version,
        f"{name} ready at version {version}: {read(api, name)}",
    )


def test_safesecret_is_created_updated_and_deleted(working):
    api, server = working.api, working.server
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/db", {"pw": b"one"}, ("shop/web",)))
    ready(api, "shop/db", 1)
    assert server.node.value("shop/db") == {"pw": b"one"}
    assert server.node.store.get("shop/db").grants == ("shop/web",)
    until(lambda: read(api, "shop/db")["status"].get("delivered") == "0/0", "delivered is said")

    changed = read(api, "shop/db")
    changed["spec"] = sealed(server, "shop/db", {"pw": b"two"}, ("shop/web", "shop/job"))["spec"]
    api.cluster.put(GROUP, "safesecrets", changed)
    ready(api, "shop/db", 2)
    assert server.node.value("shop/db") == {"pw": b"two"}
    assert read(api, "shop/db")["status"]["observedGeneration"] == 2

    api.cluster.delete((GROUP, "safesecrets", "shop", "db"))
    until(lambda: read(api, "shop/db") is None, "the resource is gone")
    assert server.node.store.get("shop/db").deleted
    assert api.cluster.denied == []


def test_retained_secret_stays_in_the_store(working):
    api, server = working.api, working.server
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/keep", {"v": b"1"}, policy="Retain"))
    ready(api, "shop/keep", 1)
    api.cluster.delete((GROUP, "safesecrets", "shop", "keep"))
    until(lambda: read(api, "shop/keep") is None, "the resource is gone")
    assert not server.node.store.get("shop/keep").deleted


def test_refusal_is_reported_without_the_value(working):
    api, server, replica = working.api, working.server, working.replica
    moved = sealed(server, "shop/one", {"pw": b"canary-value"})
    moved["metadata"]["name"] = "two"
    api.cluster.put(GROUP, "safesecrets", moved)
    until(lambda: condition(api, "shop/two").get("status") == "False", "the refusal is said")
    told = condition(api, "shop/two")
    assert (
        told["reason"] == "Invalid" and "another secret or field" in told["message"] and "safe seal" in told["message"]
    )
    assert server.node.store.get("shop/two") is None
    assert "canary" not in replica.said and "safe1." not in replica.said


def test_store_outage_changes_nothing_and_reconciliation_resumes(working):
    api, server = working.api, working.server
    server.node.raft.quorum = False
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/late", {"v": b"1"}))
    until(
        lambda: (read(api, "shop/late")["metadata"].get("finalizers")) or server.node.raft.index >= 0, "it is looked at"
    )
    assert "status" not in read(api, "shop/late")
    server.node.raft.quorum = True
    ready(api, "shop/late", 1)


def test_namespaces_with_injected_pods_get_the_bundle_and_it_is_kept(working):
    api = working.api
    labels = {"raftsafe.io/injected": "true"}
    api.cluster.put("", "pods", {"metadata": {"name": "web", "namespace": "shop", "labels": labels}})
    found = until(lambda: api.cluster.read("", "configmaps", "shop", "raftsafe-ca"), "the bundle is there")
    assert found["data"]["ca.crt"].startswith("-----BEGIN CERTIFICATE-----")
    api.cluster.put("", "configmaps", {**found, "data": {"ca.crt": "old"}})
    api.cluster.put("", "pods", {"metadata": {"name": "other", "namespace": "shop", "labels": labels}})
    until(lambda: api.cluster.read("", "configmaps", "shop", "raftsafe-ca")["data"] == found["data"], "it is renewed")
    assert api.cluster.read("", "configmaps", "elsewhere", "raftsafe-ca") is None
    key = ("", "configmaps", "shop", "raftsafe-ca")
    for change in (api.cluster.delete, lambda key: api.cluster.patch(key, {"data": {"ca.crt": "by hand"}})):
        change(key)
        until(lambda: (api.cluster.read(*key) or {}).get("data") == found["data"], "it is put back, whoever did it")
    assert api.cluster.denied == []


def test_pods_that_missed_injection_get_an_event(api, control):
    asks = {"raftsafe.io/inject": "true"}
    api.cluster.put("", "pods", {"metadata": {"name": "early", "namespace": "shop", "annotations": asks}})
    api.cluster.put("", "pods", {"metadata": {"name": "plain", "namespace": "shop"}})
    control()
    (event,) = until(lambda: api.cluster.list("", "events", ""), "an event")
    assert (
        event["involvedObject"]["name"] == "early" and event["reason"] == "NotInjected" and event["type"] == "Warning"
    )


def test_controller_permissions_suffice_to_query_sidecars(working):
    """What is said at pods, and when: pod_events/test_events.py."""
    asked = working.server.node.authorizer.asked
    until(lambda: any(right.what == "safeclusters/sidecars" for right in asked), "a node is asked")
    assert working.api.cluster.denied == [] and "Traceback" not in working.replica.said
    assert "internal error" not in working.replica.said


def test_the_api_server_can_call_the_webhook(working):
    api, replica = working.api, working.replica

    context = ssl.create_default_context(cadata=until(lambda: trusted(api), "the CA bundle"))
    pod = {"metadata": {"annotations": {"raftsafe.io/inject": "true"}}, "spec": {"containers": [{"name": "web"}]}}
    request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod}
    body = json.dumps({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}).encode()
    headers = {"Content-Type": "application/json"}
    asked = urllib.request.Request(f"https://localhost:{replica.port}/mutate", body, headers)
    with urllib.request.urlopen(asked, context=context, timeout=30) as answer:
        response = json.load(answer)["response"]
    assert response["allowed"] and response["uid"] == "u"
    assert "localhost/raftsafe/sidecar:0.12.0" in base64.b64decode(response["patch"]).decode()


def test_replicas_agree_on_a_new_ca_after_its_secret_is_deleted(api, control):
    """Whoever deletes it, to have a new authority or by mistake: the API server calls either replica."""

    def answered(replica: Any) -> bool:
        try:
            context = ssl.create_default_context(cadata=trusted(api))
            with urllib.request.urlopen(f"https://localhost:{replica.port}/readyz", context=context, timeout=30):
                return True
        except OSError:
            return False

    replicas = [control("safe-control-a"), control("safe-control-b")]
    old = until(lambda: trusted(api), "the CA bundle")
    until(lambda: all(map(answered, replicas)), "both are trusted")
    api.cluster.delete(("", "secrets", "raftsafe", "raftsafe-webhook"))
    until(lambda: trusted(api) != old and all(map(answered, replicas)), "both are trusted under the new authority")
    assert api.cluster.denied == []


def test_members_follow_the_statefulset(working):
    api, server = working.api, working.server
    assert server.node.raft.size == 3
    nodes = api.cluster.read("apps", "statefulsets", "raftsafe", "safe")
    nodes["spec"]["replicas"] = 5
    api.cluster.put("apps", "statefulsets", nodes)
    until(lambda: server.node.raft.size == 5, "the store's size is decided")


def test_standby_replica_takes_over_from_the_leader(api, control, server):
    """After a crash: test_lease.py."""
    first = control("safe-control-a")

    def holder() -> str:
        lease = api.cluster.read("coordination.k8s.io", "leases", "raftsafe", "safe-control")
        return (lease or {}).get("spec", {}).get("holderIdentity", "")

    until(lambda: holder() == "safe-control-a", "the first works")
    second = control("safe-control-b")
    until(lambda: "webhook on port" in second.said, "the second is up")
    assert first.stop() == 0, first.said
    assert holder() != "safe-control-a", "it released the Lease"
    until(lambda: holder() == "safe-control-b", "the second takes over")
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/db", {"pw": b"one"}))
    ready(api, "shop/db", 1)


def test_replica_without_the_lease_watches_the_members(api, control, server, monkeypatch):
    """The holder may have failed together with a member, and an update must wait before the Lease expires."""
    times = dict.fromkeys(("acquireTime", "renewTime"), "2026-01-01T00:00:00.000000Z")
    held = {"holderIdentity": "failed", "leaseDurationSeconds": 15, **times}
    lease = {"metadata": {"name": "safe-control", "namespace": "raftsafe"}, "spec": held}
    api.cluster.put("coordination.k8s.io", "leases", lease)
    status, holders = server.node.raft.status, []

    def note_holder() -> Any:
        holders.append(api.cluster.read("coordination.k8s.io", "leases", "raftsafe", "safe-control")["spec"].copy())
        return status()

    monkeypatch.setattr(server.node.raft, "status", note_holder)
    control("safe-control-b")
    assert until(lambda: holders, "the replica asks for the status")[0]["holderIdentity"] == "failed"


def test_controller_survives_an_api_server_outage(working):
    api, server, replica = working.api, working.server, working.replica
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/a", {"v": b"1"}))
    ready(api, "shop/a", 1)
    api.away = True
    until(lambda: "status 503" in replica.said, "it is noticed")
    api.away = False
    api.cluster.put(GROUP, "safesecrets", sealed(server, "shop/b", {"v": b"1"}))
    ready(api, "shop/b", 1)
    assert "Traceback" not in replica.said and "internal error" not in replica.said


def test_replica_started_without_the_api_server_is_live_and_becomes_ready_later(api, control):
    """Its kubelet would restart it every two minutes, later and later, and pods be denied when the API server is back."""
    api.away = True
    replica = control()

    def probe(path: str) -> int:
        try:
            return urllib.request.urlopen(
                f"https://localhost:{replica.port}{path}", context=ssl._create_unverified_context(), timeout=5
            ).status
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return 0

    until(lambda: probe("/livez") == 200, "it lives")
    assert probe("/readyz") == 503
    time.sleep(5)  # two more tries at least
    assert replica.said.count("certificate: ") == 1
    api.away = False
    until(lambda: probe("/readyz") == 200, "it is ready")


def test_missing_setting_is_reported_in_one_line(control, api, server):
    from raftsafe.control.controller.settings import SettingsError, load

    with pytest.raises(SettingsError, match="SAFE_SIDECAR_IMAGE"):
        load({"SAFE_NAME": "a", "SAFE_NAMESPACE": "b", "SAFE_CA_FILE": "c", "SAFE_TOKEN_FILE": "d"})


def test_sidecar_pull_settings_are_applied():
    from raftsafe.control.controller.settings import SettingsError, load

    env = dict.fromkeys(("SAFE_NAME", "SAFE_NAMESPACE", "SAFE_SIDECAR_IMAGE", "SAFE_CA_FILE", "SAFE_TOKEN_FILE"), "a")
    assert (load(env).pull_policy, load(env).pull_secrets) == ("IfNotPresent", ())
    found = load(env | {"SAFE_SIDECAR_PULL_POLICY": "Always", "SAFE_SIDECAR_PULL_SECRETS": "one, two"})
    assert (found.pull_policy, found.pull_secrets) == ("Always", ("one", "two"))
    with pytest.raises(SettingsError, match="SAFE_SIDECAR_PULL_POLICY"):
        load(env | {"SAFE_SIDECAR_PULL_POLICY": "always"})


def test_a_workload_that_reads_its_secrets_once_is_restarted_after_a_change(working):
    web = Workload(working.api, working.server)
    web.secret = "shop/read-once"  # other tests change shop/db in this store
    web.pod("reads-once", due=True)
    until(lambda: web.restarted, "its template has the moment")
    until(lambda: "Deployment shop/web is restarted" in working.replica.said, "the log says so")


def test_the_bundle_is_created_before_the_first_pod_exists_but_not_in_a_dry_run(working):
    api = working.api
    context = ssl.create_default_context(cadata=until(lambda: trusted(api), "the CA bundle"))
    for namespace, inject, dry_run in (("dry", "true", True), ("plain", "false", False), ("new", "true", False)):
        pod = {"metadata": {"annotations": {"raftsafe.io/inject": inject}}, "spec": {"containers": [{"name": "web"}]}}
        request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "object": pod}
        request |= {"namespace": namespace, "dryRun": dry_run}
        body = json.dumps({"apiVersion": "admission.k8s.io/v1", "request": request}).encode()
        url = f"https://localhost:{working.replica.port}/mutate/first"
        with urllib.request.urlopen(url, body, context=context, timeout=30) as answer:
            assert json.load(answer)["response"]["allowed"]
    found = until(lambda: api.cluster.read("", "configmaps", "new", "raftsafe-ca"), "the bundle is there")
    assert found["data"]["ca.crt"].startswith("-----BEGIN CERTIFICATE-----")
    assert not any(api.cluster.read("", "configmaps", namespace, "raftsafe-ca") for namespace in ("dry", "plain"))
    assert api.cluster.denied == []
