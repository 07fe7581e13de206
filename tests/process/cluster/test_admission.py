"""A real kube-apiserver calls the real webhook, with the manifests' configuration and role, and judges the injected
pods in server-side dry runs. ADMISSION_NAMESPACES sets the number of random namespaces for a longer run."""

import base64
import collections
import contextlib
import copy
import functools
import json
import os
import random
import re
import ssl

import httpx
import pytest
from aiohttp import web

from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving.policies import PolicyReader
from raftsafe.control.injector.serving.server import application
from raftsafe.install import manifests
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login

from ... import waiting
from ..integrations.control_plane import control_plane
from .webhook import serving

pytestmark = pytest.mark.slow
NAMESPACES = int(os.environ.get("ADMISSION_NAMESPACES", "20"))
HOOKS = "/apis/admissionregistration.k8s.io/v1"
INJECT = {"raftsafe.io/inject": "true"}
SIGNAL = {**INJECT, "raftsafe.io/notify": "signal HUP nginx"}
AS_ROOT = {**INJECT, "raftsafe.io/user": "0"}


class Cluster:
    def __init__(self, plane):
        self._http, self.authority = plane.http, plane.ca_file.read_text()

    def request(self, method, path, body=None):
        return self._http.request(method, path, json=body)

    def create(self, path, body, method="POST"):
        response = self.request(method, path, body)
        assert response.is_success, response.text
        return response.json()

    def dry_run(self, namespace, spec, annotations):
        """(the pod or None, the warnings and the rejection)."""
        pod = {"metadata": {"name": "web", "annotations": annotations}, "spec": {**spec, "serviceAccountName": "a"}}
        response = self.request("POST", f"/api/v1/namespaces/{namespace}/pods?dryRun=All", pod)
        said = response.headers.get("Warning", "")
        return (
            (response.json(), said) if response.status_code == 201 else (None, f"{said} {response.json()['message']}")
        )

    def workload_warnings(self, kind, namespace, spec, annotations):
        """Creates a workload in a dry run, which has to succeed, and returns its warnings."""
        response = self.try_workload(kind, namespace, spec, annotations)
        assert response.status_code == 201, response.text
        return response.headers.get("Warning", "")

    def try_workload(self, kind, namespace, spec, annotations):
        labels = {"app": "web"}
        template = {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}
        group, body = "apps", {"selector": {"matchLabels": labels}, "template": template}
        if kind.endswith("Job"):
            group, body = "batch", {"template": {**template, "spec": {**spec, "restartPolicy": "Never"}}}
        if kind == "CronJob":
            body = {"schedule": "@daily", "jobTemplate": {"spec": body}}
        path = f"/apis/{group}/v1/namespaces/{namespace}/{kind.lower()}s?dryRun=All"
        return self.request("POST", path, {"metadata": {"name": "web"}, "spec": body})

    def policies(self, namespace):
        paths = (f"/api/v1/namespaces/{namespace}/{kind}" for kind in ("limitranges", "resourcequotas"))
        return [each["spec"] for path in paths for each in self.request("GET", path).json()["items"]]

    def wait_for(self, container, namespace, annotations):
        """Until a new webhook is in effect."""

        def injected():
            pod, said = self.dry_run(namespace, plain(), annotations)
            assert pod or "not found" in said, said
            return container in str(pod)

        until(injected)

    def register(self, configuration):
        configuration = copy.deepcopy(configuration)
        for hook in configuration["webhooks"]:
            url = self.webhook + hook["clientConfig"]["service"]["path"]
            hook["clientConfig"] = {"url": url, "caBundle": base64.b64encode(self.authority.encode()).decode()}
            hook["timeoutSeconds"] = 30
        self.create(f"{HOOKS}/{configuration['kind'].lower()}s", configuration)


until = functools.partial(waiting.until, seconds=120, pause=0.2, ignore=httpx.TransportError)


def webhook_warnings(header):
    """Returns the texts of a Warning header, without the API server's own, which start with a field's path."""
    return re.findall(r'299 - "(?!spec\.)((?:[^"\\]|\\.)*)"', header)


async def mesh(request):
    """The webhook of a mesh, which puts its init container first and does not ask to be called again."""
    review = (await request.json())["request"]
    setup = {"name": "istio-init", "image": "proxy", "args": ["istio-iptables", "-o", "25"]}
    patch = [
        {"op": "add", "path": "/spec/initContainers", "value": [setup, *review["object"]["spec"].get("initContainers", ())]},
        {"op": "add", "path": "/spec/containers/-", "value": {"name": "istio-proxy", "image": "proxy"}},
    ]  # fmt: skip
    return patching(review, patch)


async def deadline(request):
    """The webhook of a policy engine, which limits how long a pod runs."""
    review = (await request.json())["request"]
    return patching(review, [{"op": "add", "path": "/spec/activeDeadlineSeconds", "value": 600}])


async def log_shipper(request):
    """The webhook of a logging agent, which adds a container."""
    review = (await request.json())["request"]
    shipper = {"name": "shipper", "image": "shipper", "resources": {"limits": {"memory": "128Mi"}}}
    return patching(review, [{"op": "add", "path": "/spec/containers/-", "value": shipper}])


def patching(review, patch):
    answer = {"uid": review["uid"], "allowed": True, "patchType": "JSONPatch"}
    answer["patch"] = base64.b64encode(json.dumps(patch).encode()).decode()
    return web.json_response({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": answer})


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    folder = tmp_path_factory.mktemp("apiserver")
    with contextlib.ExitStack() as stack:
        plane = stack.enter_context(control_plane(folder, "--disable-admission-plugins=ServiceAccount"))
        cluster, login = Cluster(plane), Login(f"Bearer {plane.token('raftsafe', 'safe-control')}")
        control = Api(Endpoint(plane.url, lambda: login, authority=cluster.authority))
        app = application(InjectorSettings("sidecar", "node:8400"), "raftsafe", lambda: True, PolicyReader(control))
        app.router.add_post("/mesh", mesh)
        app.router.add_post("/deadline", deadline)
        app.router.add_post("/shipper", log_shipper)
        (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(folder / "server.pem")
        cluster.webhook = stack.enter_context(serving(app, context))
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(
            "raftsafe.control.injector.serving.policies.TIMEOUT_SECONDS", 20
        )
        for each in manifests.load():
            if each["kind"].startswith("ClusterRole") and each["metadata"]["name"] == "raftsafe-control":
                cluster.create(f"/apis/rbac.authorization.k8s.io/v1/{each['kind'].lower()}s", each)
            elif each["kind"].endswith("WebhookConfiguration"):
                cluster.register(each)
        cluster.wait_for("raftsafe-sidecar", "default", INJECT)
        until(lambda: cluster.workload_warnings("Deployment", "default", plain(), AS_ROOT))
        yield cluster


def plain():
    return {"containers": [{"name": "web", "image": "web", "command": ["/web"]}]}


# -- resources -------------------------------------------------------------------------------------------------------
AMOUNTS = {"cpu": ["10m", "50m", "200m", "300m", "1", "2"], "memory": ["16Mi", "64Mi", "200Mi", "256Mi", "1.2Gi", "2G"]}
WISHES = ["limits.memory=30Mi", "limits.cpu=0", "limits.memory=0,requests.cpu=100m", "requests.memory=1Gi,limits.cpu=4"]


def random_resources(dice, kind):
    out = {"requests": {}, "limits": {}}
    for name, amounts in AMOUNTS.items() if kind != "none" else ():
        low, high = (amounts[each] for each in sorted(dice.choices(range(1, 5), k=2)))
        if kind == "equal" or dice.random() < 0.8:
            out["requests"][name] = high if kind == "equal" else low
        if kind == "equal" or dice.random() < 0.7:
            out["limits"][name] = high
        if kind == "mixed" and dice.random() < 0.05:
            out["requests"][name] = out["limits"][name] = "0"
    return out


def random_spec(dice):
    kind = dice.choice(["none", "equal", "equal", "mixed", "mixed", "mixed"])

    def some(name, count, **more):
        return [
            {"name": f"{name}{n}", "image": "i", "resources": random_resources(dice, kind), **more}
            for n in range(count)
        ]

    inits = some("init", dice.random() < 0.3) + some("side", dice.random() < 0.2, restartPolicy="Always")
    spec = {"containers": some("app", dice.choice([1, 1, 2])), "initContainers": dice.sample(inits, len(inits))}
    if dice.random() < 0.35:
        spec["resources"] = random_resources(dice, dice.choice(["equal", "mixed"]))
    return spec


def create_quota(api, namespace, **spec):
    path = f"/api/v1/namespaces/{namespace}/resourcequotas"
    quota = api.create(path, {"metadata": {"name": "quota"}, "spec": spec})
    quota["status"] = {"hard": spec["hard"], "used": dict.fromkeys(spec["hard"], "0")}  # as the controller would
    api.create(f"{path}/quota/status", quota, "PUT")


def random_namespace(api, dice, name):
    """Creates it. Returns whether it sets a floor for each container, and whether it caps the pod. Both together may
    leave no room for another container."""
    inside = f"/api/v1/namespaces/{name}"
    api.create("/api/v1/namespaces", {"metadata": {"name": name}})

    if name.endswith(("0", "5")):
        return False, False

    def pick(chance, low, high):
        return {what: dice.choice(amounts[low:high]) for what, amounts in AMOUNTS.items() if dice.random() < chance}

    def ratios(chance):
        return {what: dice.choice(["1", "1.5", "4"]) for what in AMOUNTS if dice.random() < chance}

    container = {"min": pick(0.3, 0, 3), "max": pick(0.3, 1, 6), "default": pick(0.2, 2, 5), "maxLimitRequestRatio": ratios(0.2)}  # fmt: skip
    whole = {"min": pick(0.15, 1, 3), "max": pick(0.25, 3, 5), "maxLimitRequestRatio": ratios(0.15)}
    for kind, item in (("Container", container), ("Pod", whole)):
        body = {"metadata": {"name": kind.lower()}, "spec": {"limits": [{"type": kind, **item}]}}
        if api.request("POST", f"{inside}/limitranges", body).status_code != 201:  # it contradicts itself
            item.clear()
    hard = {f"{kind}.{what}": text for kind in ("requests", "limits") for what, text in pick(0.2, 3, 6).items()}
    if hard:
        create_quota(api, name, hard=hard, scopes=dice.choice([[], [], ["NotBestEffort"]]))
    return bool(container.get("min") or container.get("maxLimitRequestRatio")), bool(
        whole.get("max") or whole.get("maxLimitRequestRatio") or hard
    )


def test_a_valid_pod_stays_valid_and_a_change_of_its_qos_class_is_reported(api):
    dice, outcomes = random.Random(1), collections.Counter()
    namespaces = {f"n{number}": random_namespace(api, dice, f"n{number}") for number in range(NAMESPACES)}
    for namespace, (floor, cap) in namespaces.items():
        for _ in range(20):
            spec, wish = random_spec(dice), dice.choice(WISHES) if dice.random() < 0.2 else ""
            given = {**INJECT, "raftsafe.io/mode": dice.choice(["native", "native", "init", "classic"])}
            given |= {"raftsafe.io/resources": wish} if wish else {}
            if not (before := api.dry_run(namespace, spec, {})[0]):
                continue
            after, said = api.dry_run(namespace, spec, given)
            if not after and floor and cap and "leaves no" in said:
                outcomes["no room"] += 1
                continue
            assert after, f"{said}\n{spec} {given}\n{api.policies(namespace)}"
            assert "raftsafe.io/injected" in after["metadata"]["labels"] and "leaves no" not in said
            predicted = api.workload_warnings("Deployment", namespace, spec, given)
            assert webhook_warnings(predicted) == webhook_warnings(said), f"{spec} {given}\n{api.policies(namespace)}"
            old, new = (each["status"]["qosClass"] for each in (before, after))
            assert old == new or wish or ((cap or old == "Guaranteed") and f"is not {old}" in said), (
                f"{said}\n{spec} {given}\n{api.policies(namespace)}"
            )
            outcomes[old if old == new else "another class"] += 1
            outcomes["pod-level"] += "resources" in spec
    print(dict(outcomes))
    assert all(outcomes[each] for each in ("BestEffort", "Burstable", "another class", "pod-level")), outcomes


def test_replicas_that_fit_a_quota_with_the_sidecar_of_0_2_0_still_do(api):
    """That one requests 5m and 32Mi. If the first pods took more, the last ones would not fit."""
    api.create("/api/v1/namespaces", {"metadata": {"name": "tight"}})
    create_quota(api, "tight", hard={"requests.cpu": "420m", "requests.memory": "640Mi"})
    spec = {**plain(), "serviceAccountName": "a"}
    spec["containers"][0]["resources"] = {"limits": {"cpu": "100m", "memory": "128Mi"}}
    for number in range(4):
        pod = {"metadata": {"name": f"web-{number}", "annotations": INJECT}, "spec": spec}
        assert "raftsafe-sidecar" in str(api.create("/api/v1/namespaces/tight/pods", pod))


@pytest.mark.parametrize(
    "scope",
    [
        {"scopes": ["BestEffort"]},
        {"scopeSelector": {"matchExpressions": [{"scopeName": "BestEffort", "operator": "Exists"}]}},
    ],
)
def test_a_pod_that_only_the_sidecar_makes_burstable_is_admitted_as_in_0_2_0(api, scope):
    namespace = next(iter(scope)).lower()
    api.create("/api/v1/namespaces", {"metadata": {"name": namespace}})
    create_quota(api, namespace, hard={"pods": "0"}, **scope)
    until(lambda: "exceeded quota" in api.dry_run(namespace, plain(), {})[1])
    pod, said = api.dry_run(namespace, plain(), INJECT)
    assert pod and pod["status"]["qosClass"] == "Burstable", said


# -- workloads -------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"])
def test_a_workload_gets_the_warnings_and_the_denial_of_its_pods(api, kind):
    def warnings(annotations):
        return api.workload_warnings(kind, "default", plain(), annotations)

    assert "runs as root" in warnings(AS_ROOT)
    denied = api.try_workload(kind, "default", plain(), SIGNAL)
    assert denied.status_code == 400 and "shareProcessNamespace: true" in denied.text
    assert "is not restarted" not in warnings({**INJECT, "raftsafe.io/notify": "restart"})
    assert warnings(INJECT) == warnings({}) == ""


# -- other webhooks, and the new volume ------------------------------------------------------------------------------
def namespace_with_webhook(api, name, path):
    """The webhook's configuration gets the same name. The API server calls them in the order of their names."""
    hook = {
        "name": "other.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"path": path}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
    }
    api.create("/api/v1/namespaces", {"metadata": {"name": name}})
    api.register({"kind": "MutatingWebhookConfiguration", "metadata": {"name": name}, "webhooks": [hook]})


def test_a_pod_is_admitted_by_a_quota_into_whose_scope_a_later_webhook_moves_it(api):
    namespace_with_webhook(api, "timed", "/deadline")
    api.wait_for("activeDeadlineSeconds", "timed", {})
    create_quota(api, "timed", hard={"limits.memory": "192Mi"}, scopes=["Terminating"])
    until(lambda: "must specify limits.memory" in api.dry_run("timed", plain(), {})[1])
    spec = plain()
    spec["containers"][0]["resources"] = {"limits": {"memory": "128Mi"}}
    pod, said = api.dry_run("timed", spec, INJECT)
    assert pod and "limit 64Mi" in said, said


def test_a_pod_is_admitted_by_a_quota_that_the_container_of_a_later_webhook_nearly_fills(api):
    namespace_with_webhook(api, "shipped", "/shipper")
    api.wait_for("shipper", "shipped", {})
    create_quota(api, "shipped", hard={"limits.memory": "320Mi"})
    until(lambda: "must specify limits.memory" in api.dry_run("shipped", plain(), {})[1])
    spec = plain()
    spec["containers"][0]["resources"] = {"limits": {"memory": "128Mi"}}
    pod, said = api.dry_run("shipped", spec, INJECT)
    assert pod and "limit 64Mi" in said, said


@pytest.mark.parametrize("name", ["before", "then"], ids=["the mesh first", "ours first"])
def test_the_mesh_is_bypassed_whichever_webhook_runs_first(api, name):
    namespace_with_webhook(api, name, "/mesh")
    api.wait_for("istio-proxy", name, {})
    key = "traffic.sidecar.istio.io/excludeOutboundPorts"
    given = {**INJECT, key: "25", "raftsafe.io/env": "db:*", "raftsafe.io/render": "a=template:configmap/a.b:c.j2"}
    pod, said = api.dry_run(name, plain(), given)
    assert pod and not said and pod["metadata"]["annotations"][key] == "25,8400"
    inits = {each["name"]: each.get("args") for each in pod["spec"]["initContainers"]}
    assert inits["istio-init"] == ["istio-iptables", "-o", "25,8400"]
    assert (next(iter(inits)) == "istio-init") == (name == "then")
