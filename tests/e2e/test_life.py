"""Installs a store and uses it. Each test depends on the previous one, and test_troubles.py and test_uninstall.py
continue from here.

Run it with `tox run -e e2e`. conftest.py lists the variables.
"""

import contextlib
import json
import os

import pytest
import yaml
from kubernetes.client.exceptions import ApiException

from raftsafe.kube.errors import ForbiddenError, UnavailableError

from .documents import APP, BARE, PATHS, STORE, Document, folder, installation, workload
from .driver import PODS, REASON, SET, Driver, said
from .steps import PRINTS, SHOWS, WAITS, begins, delete, needs, printed_by, rotates, uids

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")


def test_install_from_nothing(driver: Driver) -> None:
    begins(driver, installation(*driver.storage.options))


def test_applying_again_changes_nothing(driver: Driver) -> None:
    """What safe-control has written into the documents since must survive, and no pod be made anew."""
    before, hooks = driver.api.get(SET), f"/{'/'.join(PATHS['MutatingWebhookConfiguration'])}/raftsafe"
    driver.install(installation(*driver.storage.options))
    assert driver.api.get(SET)["spec"]["template"] == before["spec"]["template"]
    assert driver.api.get(hooks)["webhooks"][0]["clientConfig"].get("caBundle")


def test_put(driver: Driver) -> None:
    driver.put("db", "first")
    found = json.loads(driver.safe("get", f"{APP}/db", "--json"))
    assert found["version"] == 1


def test_whoever_installed_it_may_use_it(driver: Driver) -> None:
    """With the kubeconfig alone, as a rule one with a client certificate and no token."""
    driver.safe("put", f"{APP}/own", stdin=b"own", account="")
    assert driver.safe("get", f"{APP}/own", "--reveal", account="") == "own"


def test_an_injected_deployment_sees_its_file(driver: Driver) -> None:
    driver.make(workload("Deployment", "web", WAITS))
    driver.arrives(driver.app_pod("web"), "db", "first")


def test_an_injected_job_sees_its_file_before_it_runs_and_ends(driver: Driver) -> None:
    assert "file: first" in printed_by(driver, workload("Job", "batch", SHOWS))


def test_a_container_gets_its_secrets_as_variables(driver: Driver) -> None:
    job = workload("Job", "once", PRINTS, **{"raftsafe.io/env": "db"})
    if BARE:
        job["spec"]["template"]["spec"]["containers"][0] |= {"image": BARE, "command": ["show"]}
    assert "DB=first" in printed_by(driver, job).split("\0")


def test_an_application_gets_its_own_variable_names_and_a_template_from_a_config_map(driver: Driver) -> None:
    """The ConfigMap is created after the pod."""
    fields = json.dumps({"TF_VAR_x": "1", "es.user": "2"}).encode()
    driver.safe("put", f"{APP}/names", "--from-json", "-", "--for", f"{APP}/batch", stdin=fields)
    annotations = {
        "raftsafe.io/env": "names:*, db as DATABASE_URL",
        "raftsafe.io/render": "app.conf=template:configmap/templates:app.j2",
    }
    job = workload("Job", "names", [*PRINTS[:2], f"{PRINTS[2]}; {SHOWS[2].replace('/db', '/app.conf')}"], **annotations)
    job["spec"]["template"]["spec"]["serviceAccountName"] = "batch"
    driver.make(job)
    templates = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "templates", "namespace": APP}}
    driver.until(lambda: '"templates" not found' in driver.trouble().get("what", ""), "the doctor names the ConfigMap")
    driver.make({**templates, "data": {"app.j2": "user={{ secret('names', 'es.user') }}"}})
    printed = printed_by(driver, job).split("\0")
    assert {"TF_VAR_x=1", "es.user=2", "DATABASE_URL=first", "file: user=2\n"} <= set(printed)


def test_a_rotation_arrives(driver: Driver) -> None:
    rotates(driver, "second")
    driver.safe("rollout", "status", f"{APP}/db", "--wait", "--timeout", "120")


def test_a_wrong_annotation_denies_the_pod_and_is_named(driver: Driver) -> None:
    pod = workload("Deployment", "web", WAITS, **{"raftsafe.io/mode": "sometimes"})["spec"]["template"]
    pod["metadata"]["name"] = "denied"
    with pytest.raises(ApiException) as refusal:
        driver.core.create_namespaced_pod(APP, pod)
    assert "raftsafe.io/mode" in str(refusal.value.body)


@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("grace", [None, 0], ids=["told", "forced"])
def test_each_node_is_deleted(driver: Driver, number: int, grace: int | None) -> None:
    name = f"safe-{number}"
    before = driver.pods()[name]["metadata"]["uid"]
    driver.api.delete(f"{PODS}/{name}", grace)
    rotates(driver, f"without {name}, {grace}")  # the others carry on, whether it is back or not
    driver.wait_ready(3, frozenset({before}))
    rotates(driver, f"with {name} back, {grace}")


def test_a_drain_takes_one_node_at_a_time(driver: Driver) -> None:
    """By eviction, as `kubectl drain` does; the disruption budget holds the second one back."""
    before = uids(driver)
    driver.until(lambda: evicted(driver, "safe-2"), "a node may be evicted")
    assert not evicted(driver, "safe-0")
    rotates(driver, "while a node is drained")
    driver.until(lambda: len(uids(driver) - before) == 1, "another pod is in its place")
    driver.wait_ready(3)


def evicted(driver: Driver, name: str) -> bool:
    """False when the budget refuses it (429). https://kubernetes.io/docs/concepts/scheduling-eviction/api-eviction/"""
    wanted = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": STORE}}
    with contextlib.suppress(UnavailableError):
        return driver.login.api.create(f"{PODS}/{name}/eviction", wanted) is not None
    return False


def test_all_nodes_are_deleted_at_once(driver: Driver) -> None:
    needs(driver, 3)
    rotates(driver, "before all were gone")
    delete(driver, *driver.pods(), grace=0)
    found = json.loads(driver.safe("get", f"{APP}/db", "--json", "--timeout", "120"))
    assert found["version"] > 1
    driver.arrives(driver.app_pod("web"), "db", "before all were gone")
    rotates(driver, "after all came back")


def test_a_deleted_claim_heals(driver: Driver) -> None:
    needs(driver, 4)  # one that was bound is not bound again by itself
    claim = f"/api/v1/namespaces/{STORE}/persistentvolumeclaims/data-safe-1"
    old = (driver.api.get(claim) or {})["metadata"]["uid"]
    driver.api.delete(claim)  # it goes with the pod that uses it
    delete(driver, "safe-1")
    found = driver.until(lambda: driver.api.get(claim), "another claim")
    assert found["metadata"]["uid"] != old
    rotates(driver, "with a new disk")
    assert driver.returned() == []


def test_scale_to_five_and_back(driver: Driver) -> None:
    if driver.storage.room:
        needs(driver, 5)
    for count in (5, 3):
        driver.api.patch(SET, {"spec": {"replicas": count}})
        driver.wait_ready(count)
        driver.until(lambda count=count: members(driver) == count, f"the store counts {count} nodes")
        rotates(driver, f"with {count} nodes")


def members(driver: Driver) -> int:
    """Those that a node which has a quorum counts."""
    nodes = json.loads(driver.safe("status", "--json", "--timeout", "60"))["nodes"]
    assert nodes, "nobody answered"
    sizes = {len(each["voters"]) for each in nodes if each["quorum"]}
    return sizes.pop() if len(sizes) == 1 else 0


def test_a_rolling_restart(driver: Driver) -> None:
    old = uids(driver)
    driver.api.patch(SET, {"spec": {"template": {"metadata": {"annotations": {"raftsafe.io/e2e": "again"}}}}})
    turn = 0
    while uids(driver) & old:
        turn += 1
        rotates(driver, f"while it rolls, {turn}")
    driver.wait_ready(3, old)
    rotates(driver, "after the roll")


@pytest.mark.parametrize("how", [["--force"], ["--sequence", "serial", "--percentage", "100"]])
def test_chaos_passes_and_leaves_nothing(driver: Driver, how: list[str]) -> None:
    """As the user of the kubeconfig; the run's own namespace is gone when it ends."""
    command = ["chaos", "pods", "--namespace", STORE, "--duration", "150s", "--interval", "30s", "--yes", "--json"]
    report = json.loads(driver.safe(*command, *how))
    said(f"{report['kills']} pods deleted, worst lag {report['lag_worst_s']} s, again: {report['again']}")
    assert report["ok"] and report["violations"] == 0
    own = driver.api.items("/api/v1/namespaces", labelSelector="raftsafe.io/chaos")
    assert [each["metadata"]["name"] for each in own] == []


def test_nodes_that_cannot_reach_the_api_server_go_on(driver: Driver) -> None:
    """From outside the API server cannot be stopped. What can be done: the nodes' policy loses its rule for it. Whether
    the network plugin enforces policies is tried and said; the rotation must arrive either way. It is put through the
    socket in the pod, where nobody's token has to be reviewed."""
    path = f"/apis/networking.k8s.io/v1/namespaces/{STORE}/networkpolicies/safe-node"
    policy = driver.api.get(path)
    assert policy is not None
    egress = policy["spec"]["egress"]
    closed = [rule for rule in egress if not {443, 6443} & {port.get("port") for port in rule.get("ports", ())}]
    assert len(closed) == len(egress) - 1
    before = driver.file(web := driver.app_pod("web"), "db")
    try:
        driver.api.patch(path, {"spec": {"egress": closed}})
        code = "import os, socket; socket.create_connection((os.environ['KUBERNETES_SERVICE_HOST'], 443), 3); print('open')"
        connect = (STORE, "safe-0", "node", "python3", "-c", code)
        if os.environ.get("RAFTSAFE_LAB"):
            driver.until(lambda: "timed out" in driver.execute(*connect), "the policy is enforced")
        reached = driver.execute(*connect) == "open\n"
        said("the network plugin does not enforce policies" if reached else "the API server is out of reach")
        grant = ["put", f"{APP}/db", "--for", f"{APP}/*", "--generate", "value=[a-z]{20}"]
        told = driver.execute(STORE, "safe-0", "node", "safe", *grant)
        driver.until(lambda: driver.file(web, "db") not in ("", before), "the generated value arrives")
    finally:
        driver.api.patch(path, {"spec": {"egress": egress}})
    assert "Traceback" not in told and "internal error" not in told


def test_the_life_of_a_safesecret(driver: Driver) -> None:
    def sealed(value: str) -> Document:
        text = driver.safe("seal", f"{APP}/sealed", "--for", f"{APP}/web", stdin=value.encode())
        return dict(yaml.safe_load(text))

    def ready(resource: Document | None) -> bool:
        conditions = ((resource or {}).get("status") or {}).get("conditions") or ()
        return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)

    web = driver.app_pod("web")
    resource = driver.make(sealed("from git"))
    driver.until(lambda: ready(driver.find(resource)), "the SafeSecret is ready")
    driver.arrives(web, "sealed", "from git")
    path = f"{folder(resource)}/sealed"
    driver.api.patch(path, {"spec": sealed("from git again")["spec"]})
    driver.arrives(web, "sealed", "from git again")
    driver.safe("put", f"{APP}/sealed", stdin=b"by hand", code=1)
    driver.safe("rollout", "status", f"{APP}/sealed", "--wait", "--timeout", "120")
    driver.remove(resource)
    driver.until(lambda: driver.find(resource) is None, "the SafeSecret is gone")
    assert driver.safe("get", f"{APP}/sealed", "--reveal", account="") == "from git again"
    driver.put("sealed", "by hand")
    driver.arrives(web, "sealed", "by hand")


def test_the_doctor_names_a_webhook_that_is_away(driver: Driver) -> None:
    driver.api.patch(f"/apis/apps/v1/namespaces/{STORE}/deployments/safe-control", {"spec": {"replicas": 0}})
    healed_as_advised(driver, "safe-control: is scaled to 0")


def test_the_doctor_names_a_secret_that_a_pod_waits_for(driver: Driver) -> None:
    driver.safe("put", f"{APP}/late", "--for", f"{APP}/nobody", "--timeout", "120", stdin=b"late")
    waits = workload("Deployment", "web", WAITS, **{"raftsafe.io/secrets": f"{APP}/late"})
    waits["metadata"]["name"] = "waits"
    waits["spec"]["selector"]["matchLabels"] = waits["spec"]["template"]["metadata"]["labels"] = {"app": "waits"}
    driver.make(waits)
    healed_as_advised(driver, f"lacks {APP}/late")
    driver.arrives(driver.app_pod("waits"), "late", "late")
    driver.remove(waits)


def healed_as_advised(driver: Driver, cause: str) -> None:
    """`safe doctor` says this first, and nothing more after its remedy was typed."""
    remedy = driver.until(lambda: driver.advised(cause), f"the doctor says: {cause}")
    said(f"typed: {remedy}")
    driver.typed(remedy)
    driver.until(lambda: driver.advised("") == "", "the doctor finds nothing")


def test_the_doctor_finds_nothing_wrong(driver: Driver) -> None:
    said(driver.safe("doctor"))


def test_the_majority_is_not_scaled_away(driver: Driver) -> None:
    """Asked only (dryRun): were it done, nobody could write until it is undone."""
    for path in (SET, f"{SET}/scale"):
        with pytest.raises(ForbiddenError):
            driver.api.patch(path, {"spec": {"replicas": 1}}, dryRun="All")
