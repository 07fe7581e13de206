"""What `safe put --canary` and `safe apply` say about the pods that are to try a value."""

from types import SimpleNamespace

import pytest
from raftsafe.cli.advice.canary_advice import ClusterView, PodDetails, advise

from raftsafe.cli.advice.canary_notes import view_cluster
from raftsafe.client.merge import Rollout
from raftsafe.install import manifests
from raftsafe.kube import budget
from raftsafe.model.api.answers import Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers

from ....fakes.answers import made
from ....fakes.installation import installation

RESTART = {"raftsafe.io/notify": "restart"}
PROBED = {"name": "app", "readinessProbe": {"httpGet": {"port": 80}}}


def standing(**fields):
    defaults = {"pod": "web-0", "namespace": "shop", "connected": True, "counts": True, "pinned": True}
    return made(Standing, **defaults | {"tries_at_startup": True} | fields)


def cluster(kind="Deployment", annotations=RESTART, container=PROBED, without_permission=(), **spec):
    pod = {"metadata": {"name": "web-0", "annotations": annotations}, "spec": {"containers": [container]}}
    details = PodDetails(pod, (kind, "web"), {"spec": spec})
    return ClusterView({"shop/web-0": details}, frozenset(without_permission))


@pytest.mark.parametrize(
    ("fields", "view", "remedy"),
    [
        ({"tries_at_startup": False}, cluster(annotations={}), "add `raftsafe.io/notify: restart`"),
        (
            {"tries_at_startup": False},
            ClusterView(),
            "Pod shop/web-0 will not try the value: it reads the secret only at startup; add",
        ),
        ({"tries_at_startup": False}, cluster(), "it needs a sidecar of 0.4.0"),
        ({}, cluster(without_permission=["shop"]), "--restart-workloads"),
        ({}, cluster("Job"), "starts no Job"),
        ({}, cluster("StatefulSet", updateStrategy={"type": "OnDelete"}), "OnDelete"),
        ({}, cluster(paused=True), "kubectl rollout resume"),
    ],
)
def test_value_that_no_pod_can_try_is_reported_with_the_remedy(fields, view, remedy):
    advice = advise(Rollout("shop/db", 2, [standing(**fields)], []), view)
    assert advice.wave_pods == 0 and not advice.restarts
    assert "no pod can try shop/db" in advice.warnings[0] and remedy in advice.warnings[1]


@pytest.mark.parametrize(
    ("view", "risk"),
    [
        (cluster(strategy={"type": "Recreate"}), "Recreate"),
        (cluster(replicas=4, strategy={"rollingUpdate": {"maxUnavailable": "100%"}}), "maxUnavailable"),
        (cluster("StatefulSet"), "its only pod"),
        (cluster(container={"name": "app"}), "no readiness probe"),
    ],
)
def test_workload_that_cannot_limit_the_damage_gets_a_warning(view, risk):
    [warning] = advise(Rollout("shop/db", 2, [standing()], []), view).warnings
    assert risk in warning


def test_silent_node_may_serve_a_pod_that_tries_the_value():
    rollout = Rollout("shop/db", 2, [standing(tries_at_startup=False)], ["safe-1"])
    assert "may stay untried" in advise(rollout, ClusterView()).warnings[0]


def test_restarting_pod_that_gets_the_file_but_names_other_secrets_is_told_what_to_add():
    pod = standing(outside_canary=True, version=1)
    listed = Consumer(namespace=pod.namespace, pod=pod.pod, kind="Deployment", workload="web", notify_kind="restart")
    untried, why = advise(Rollout("shop/db", 2, [pod], []), ClusterView(), Consumers(consumers=(listed,))).warnings
    assert "no pod can try" in untried and "shop/web will not try the value" in why and "`raftsafe.io/secrets`" in why


def test_applier_does_not_count_as_a_pod_that_tries_the_value():
    applier = standing(pinned=False, outside_canary=True)
    assert "no running pod uses" in advise(Rollout("shop/db", 2, [applier], []), ClusterView()).warnings[0]


@pytest.fixture
def stored(safe, server):
    assert safe("put", "payments/db", "--for", "payments/api", stdin=b"one").code == 0


@pytest.mark.slow
def test_put_and_apply_warn_without_a_kubeconfig(safe, server, stored):
    server.node.sidecars.add("api-0", {"payments/db": 1}, pinned=frozenset({"payments/db"}))
    declared = b"secrets: {payments/db: {fields: {value: three}, canary: true}}"
    for done in (safe("put", "payments/db", "--canary", stdin=b"two"), safe("apply", "-f", "-", stdin=declared)):
        assert done.code == 0 and "no pod can try payments/db" in done.error, done.error
        assert "notify: restart" in done.error and "one pod gets it first" not in done.error


@pytest.mark.slow
def test_put_reads_the_strategy_and_the_permission_from_the_cluster(tmp_path, tls, server, make_safe, stored):
    server.node.sidecars.add("api-0", {"payments/db": 1}, pinned=frozenset({"*"}), tries_at_startup=True)
    ports = {"safe-0": int(server.url.rpartition(":")[2])}
    with installation(tmp_path, ports, tls.ca.cert_pem.bytes().decode()) as api:
        api.tokens["good-token"] = "ops/admin"
        owner = {"kind": "StatefulSet", "name": "api", "controller": True}
        metadata = {"name": "api-0", "namespace": "payments", "annotations": RESTART, "ownerReferences": [owner]}
        api.cluster.put(
            "", "pods", {"metadata": metadata, "spec": {"serviceAccountName": "api", "containers": [PROBED]}}
        )
        api.cluster.put("apps", "statefulsets", {"metadata": {"name": "api", "namespace": "payments"}, "spec": {}})
        safe = make_safe()
        kubeconfig = api.kubeconfig("k", {"token": "good-token"})
        safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(kubeconfig), **safe.alone}
        done = safe("put", "payments/db", "--canary", stdin=b"two")
        assert done.code == 0 and "will not try the value: safe-control lacks the permission" in done.error, done.error
        api.cluster.rights += manifests.load(manifests.RESTARTS)
        done = safe("put", "payments/db", "--canary", stdin=b"three")
        assert "one workload is restarted" in done.error and "stops its only pod" in done.error, done.error


def test_pods_beyond_the_budget_of_their_namespace_are_reported(monkeypatch):
    monkeypatch.setattr(budget, "NAMESPACE_BYTES", 1 << 20)
    pods = ({"metadata": {"name": f"web-{number}"}, "spec": {"hostname": "x" * 400_000}} for number in range(1, 9))
    rollout = Rollout("shop/db", 2, [standing(tries_at_startup=False)], [])
    view = view_cluster(SimpleNamespace(items=lambda *_, **__: pods), "raftsafe", rollout)
    assert len(view.pods) == 2
    assert "not all known: the objects in the namespace shop" in advise(rollout, view).warnings[-1]
