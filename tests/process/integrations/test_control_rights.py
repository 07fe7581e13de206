"""safe-control's own token at a real API server and store: it can do its work, and what auditing.md says, and no more.

Two stores are installed. The one in `raftsafe` may restart everywhere, and the one in `vault` only in `shop`. No
controller and no pod runs.
"""

import contextlib
import copy
import itertools
import json
import re
import ssl

import httpx
import pytest

from raftsafe.control.controller.lease import Lease
from raftsafe.control.controller.restarting.api import Namespace
from raftsafe.control.controller.restarting.plan import KUBECTL_RESTARTED_AT, RESTARTED_AT
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.control.controller.webhook import TAKE_OVER_SECONDS, Webhooks
from raftsafe.control.injector.serving.certificate import Certificate
from raftsafe.install import installation, manifests
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login
from raftsafe.kube.ownership import APPLIED
from raftsafe.model.api.answers import Canary, FirstPod

from ...fakes.answers import made
from . import control_attempts as attempts
from .control_attempts import DRY, KINDS, MUTATING, PODS, ROWS, VALIDATING, Control
from .control_plane import Store, control_plane
from .programs import ROOT, until

STORES = ("raftsafe", "vault")
EACH_STORE = pytest.mark.parametrize("namespace", STORES)
POD = {"containers": [{"name": "web", "image": "web"}], "nodeSelector": {"a": "b"}}
INJECTED = {"raftsafe.io/injected": "true"}


def installed(namespace):
    options = manifests.Options(namespace=namespace, restart_workloads=namespace == "raftsafe")
    return manifests.install(manifests.load(), options)


def apply(plane, documents):
    (plane.folder / "apply.yaml").write_text(manifests.render(documents))
    plane.shell("kubectl apply -f apply.yaml")


def create_workload(plane, kind, name, **metadata):
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels, **metadata}, "spec": POD}}
    own = {"name": name, "labels": {"owner": "shop"}, "annotations": {"owner": "shop", APPLIED: "{}"}}
    plane.create(f"/apis/apps/v1/namespaces/shop/{kind}", metadata=own, spec=spec)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    # With this flag, a Service without endpoints fails at once, and its cluster IP is never dialed.
    with control_plane(tmp_path_factory.mktemp("plane"), "--enable-aggregator-routing") as plane:
        plane.token("shop", "default")
        for kind in KINDS:
            create_workload(plane, kind, "web", annotations={"team": "shop"})
        for name, labels in {"injected": INJECTED, "plain": {"app": "web"}, "unlabeled": {}, "safe-0": {}}.items():
            plane.create(PODS, metadata={"name": name, "labels": labels}, spec=POD)
        for namespace in STORES:
            plane.token(namespace, "default")
            inside = f"/api/v1/namespaces/{namespace}"
            plane.create(f"{inside}/pods", metadata={"name": "safe-0"}, spec=POD)
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            plane.create(f"{inside}/persistentvolumeclaims", metadata={"name": "data-safe-0"}, spec=claim)
            apply(plane, installed(namespace))
            plane.shell(f"kubectl -n {namespace} delete service --all")  # so that they can be created
        bind = "kubectl -n shop create rolebinding restart --clusterrole raftsafe-restart-vault"
        plane.shell(f"{bind} --serviceaccount vault:safe-control")
        plane.token("bank", "default")
        plane.wait_for_crds()
        plane.create("/api/v1/namespaces/bank/configmaps", metadata={"name": "raftsafe-ca"})
        plane.create("/api/v1/namespaces/bank/events", **attempts.event("old"))
        plane.create("/apis/raftsafe.io/v1alpha1/namespaces/bank/safesecrets", **attempts.safe_secret("db"))
        yield plane


@pytest.fixture(scope="module")
def store(plane):
    with Store(plane) as started:
        yield started


def client(url, ca_file, token):
    verify, headers = ssl.create_default_context(cafile=ca_file), {"Authorization": f"Bearer {token}"}
    return httpx.Client(base_url=url, verify=verify, headers=headers, timeout=60, trust_env=False)


@pytest.fixture(scope="module")
def controls(plane, store):
    with contextlib.ExitStack() as stack:

        def connect(namespace):
            token, for_store = (
                plane.token(namespace, "safe-control", *each) for each in ((), [installation.ADMIN_AUDIENCE])
            )
            api = stack.enter_context(client(plane.url, plane.ca_file, token))
            admin = stack.enter_context(client(store.servers()[0], store.folders.ca_file, for_store))
            return Control(namespace, token, api, admin)

        found = {namespace: connect(namespace) for namespace in STORES}
        # The API server takes a moment to load the policies.
        until(lambda: found["vault"].api.delete(f"{MUTATING}/raftsafe-vault", params=DRY).status_code == 403)
        until(lambda: found["vault"].api.delete(f"{PODS}/injected", params=DRY).is_success)
        yield found


def api_of(plane, control):
    """The client that safe-control itself uses."""
    return Api(Endpoint(plane.url, lambda: Login(f"Bearer {control.token}"), authority=plane.ca_file.read_text()))


def outcome(responses):
    """Yes if every attempt succeeds, and No if a role or a rule denies every one. An error is neither."""

    def one(response):
        if response.is_success:
            return "Yes"
        if response.status_code == 403 and "resulted in error" not in response.text:
            return "No"
        return f"{response.request.method} {response.url}: {response.text}"

    outcomes = [one(response) for response in responses]
    return outcomes[0] if len(set(outcomes)) == 1 else outcomes


@EACH_STORE
def test_the_table_in_the_manual_is_what_the_token_can_do(controls, namespace):
    section = (ROOT / "docs/internals/auditing.md").read_text("utf-8").split("\n## What safe-control can do\n")[1]
    documented = dict(re.findall(r"(?m)^\| (.+) \| \**(Yes|No)\** \|$", section.split("\n## ")[0]))
    found = {text: outcome(attempt(controls[namespace])) for text, attempt in ROWS.items()}
    print(*(f"| {text} | {result} |" for text, result in found.items()), sep="\n")
    assert found == documented


def test_the_policies_limit_nobody_else(plane):
    admin = Control("raftsafe", "", plane.http, plane.http)
    to_workloads = (attempts.instruct_controller, attempts.change_workload)
    for attempt in (*to_workloads, attempts.remove_other, attempts.create_other, attempts.widen_webhooks):
        assert [response.text for response in attempt(admin) if response.status_code == 403] == []


def test_a_role_that_names_no_part_of_the_store_allows_every_part(plane, store):
    plane.shell("kubectl create clusterrolebinding ops --clusterrole raftsafe-operator --serviceaccount ops:operator")
    token = plane.token("ops", "operator", installation.ADMIN_AUDIENCE)
    with client(store.servers()[0], store.folders.ca_file, token) as admin:
        operator = Control("raftsafe", token, admin, admin)
        statuses = [each.status_code for each in (*attempts.resize(operator), *attempts.operate(operator))]
    *changes, recovery = statuses
    assert set(changes) == {200} and recovery in (409, 503), statuses  # authorized, but this store needs no recovery


def test_nodes_before_0_7_0_still_let_safe_control_resize(controls):
    """They ask without a name. An upgrade may need a resize, or the replacement of a member, to finish."""
    review = {"spec": {"resourceAttributes": {"group": "raftsafe.io", "resource": "safeclusters", "verb": "update"}}}
    answer = controls["raftsafe"].api.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", json=review)
    assert answer.json()["status"]["allowed"]


@EACH_STORE
def test_safe_control_restarts_undoes_and_deletes(plane, controls, namespace):
    name = f"of-{namespace}"
    pod = plane.create(PODS, metadata={"name": name, "labels": INJECTED}, spec=POD)["metadata"]
    shop = Namespace(api_of(plane, controls[namespace]), "shop")
    for kind in ("Deployment", "StatefulSet", "DaemonSet"):
        create_workload(plane, f"{kind.lower()}s", name)
        for moment in ("2030-01-01T00:00:00Z", "2030-01-02T00:00:00Z", None):
            assert shop.set_restarted_at((kind, name), shop.read((kind, name)), moment)
            metadata = shop.read((kind, name))["spec"]["template"]["metadata"]
            assert metadata.get("annotations", {}).get(RESTARTED_AT) == moment
    assert shop.delete_if_unready(pod, "default") and plane.http.get(f"{PODS}/{name}").status_code == 404
    assert not shop.delete_if_unready(pod, "default")


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_each_order_of_a_canary_restarts_its_workload_once(plane, controls, kind):
    create_workload(plane, f"{kind.lower()}s", "ordered", annotations={"raftsafe.io/notify": "restart"})
    api = api_of(plane, controls["raftsafe"])
    generations = []
    for ordered in (1, 1, 2, 1):
        first = FirstPod(workload=f"shop/{kind}/ordered", restart_generation=ordered)
        canary = made(Canary, state="running", first_pods=(first,))
        Restarts(api, None, {"shop"}).follow_plans({"shop/db": canary, "shop/key": canary})
        generations.append(Namespace(api, "shop").read((kind, "ordered"))["metadata"]["generation"])
    assert generations == [2, 2, 3, 3]


@pytest.mark.parametrize("manager", ["helm", "argocd-controller"])
def test_a_manifest_with_the_annotation_of_kubectl_neither_conflicts_nor_undoes_a_restart(plane, controls, manager):
    labels = {"app": manager}

    def apply_on_server(moment):
        template = {"metadata": {"labels": labels, "annotations": {KUBECTL_RESTARTED_AT: moment}}, "spec": POD}
        document = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": manager}}
        document["spec"] = {"selector": {"matchLabels": labels}, "template": template}
        (plane.folder / "chart.json").write_text(json.dumps(document))
        plane.shell(f"kubectl -n shop apply --server-side --field-manager {manager} -f chart.json")

    workload = "Deployment", manager
    shop = Namespace(api_of(plane, controls["raftsafe"]), "shop")
    apply_on_server("first release")
    for moment in ("2030-01-01T00:00:00Z", "2030-01-02T00:00:00Z"):
        assert shop.set_restarted_at(workload, shop.read(workload), moment)
    apply_on_server("second release")
    annotations = shop.read(workload)["spec"]["template"]["metadata"]["annotations"]
    assert annotations == {KUBECTL_RESTARTED_AT: "second release", RESTARTED_AT: "2030-01-02T00:00:00Z"}


def test_safe_control_creates_its_lease_and_certificate(plane, controls):
    api = api_of(plane, controls["vault"])
    assert Lease(api, "vault", "one").campaign()
    certificate = Certificate(api, "vault", ["safe-control.vault.svc"])
    certificate.refresh(0.0)
    assert certificate.authority
    for path in ("/api/v1/namespaces/vault/secrets", "/apis/coordination.k8s.io/v1/namespaces/vault/leases"):
        assert plane.http.delete(path).is_success


def keeper(plane, control):
    """Returns a function that runs safe-control's upkeep of the webhooks, long enough to recreate missing ones."""
    clock = itertools.count(step=TAKE_OVER_SECONDS)
    webhooks = Webhooks(api_of(plane, control), control.namespace, lambda: next(clock))
    return lambda: webhooks.refresh("CA")


def webhooks_of(plane, path):
    return plane.http.get(path).json()["webhooks"]


@EACH_STORE
def test_safe_control_restores_its_webhooks(plane, controls, namespace):
    refresh = keeper(plane, controls[namespace])
    refresh()
    for kind in (MUTATING, VALIDATING):
        path = f"{kind}/{installation.webhook_name(namespace)}"
        good = webhooks_of(plane, path)
        assert all(hook["clientConfig"]["caBundle"] for hook in good)
        edit = json.dumps([{"op": "remove", "path": "/webhooks/0/matchConditions"}])
        plane.shell(f"kubectl patch {path.removeprefix(attempts.HOOKS + '/')} --type json -p '{edit}'")
        refresh()
        assert webhooks_of(plane, path) == good
        for recreate in (refresh, keeper(plane, controls[namespace])):  # from memory, and after a restart
            assert plane.http.delete(path).is_success
            recreate()
            assert webhooks_of(plane, path) == good


def test_another_store_takes_over_the_default_webhooks(plane, controls):
    for kind in (MUTATING, VALIDATING):
        assert plane.http.delete(f"{kind}/raftsafe").is_success
    keeper(plane, controls["vault"])()
    for kind in (MUTATING, VALIDATING):
        hooks = webhooks_of(plane, f"{kind}/raftsafe")
        assert {hook["clientConfig"]["service"]["namespace"] for hook in hooks} == {"vault"}
        assert plane.http.delete(f"{kind}/raftsafe").is_success
    keeper(plane, controls["raftsafe"])()


def test_a_wider_overlay_gets_the_ca_and_is_recreated_as_packaged(plane, controls):
    (packaged,) = (each for each in installed("vault") if each["kind"] == installation.MUTATING)
    wider, path = copy.deepcopy(packaged), f"{MUTATING}/raftsafe-vault"
    wider["webhooks"][0]["namespaceSelector"]["matchExpressions"][0]["values"].remove("kube-public")
    plane.http.delete(path)
    apply(plane, [wider])
    refresh = keeper(plane, controls["vault"])
    for expected in (wider, packaged):
        refresh()
        hook = webhooks_of(plane, path)[0]
        assert hook["clientConfig"]["caBundle"]
        assert hook["namespaceSelector"] == expected["webhooks"][0]["namespaceSelector"]
        assert plane.http.delete(path).is_success
    keeper(plane, controls["vault"])()


@pytest.mark.parametrize("role", ["viewer", "editor", "revealer", "operator"])
def test_a_role_that_lists_safesecrets_may_watch_them(plane, role):
    plane.shell(f"kubectl -n shop create rolebinding {role} --clusterrole raftsafe-{role} --user {role}")
    path, query = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets", {"watch": "true"}

    def watches():
        with plane.http.stream("GET", path, params=query, headers={"Impersonate-User": role}) as response:
            return response.is_success

    until(watches, seconds=20)
