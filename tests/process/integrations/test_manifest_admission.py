"""`safe doctor -f` asks a real API server, with the real webhook, an admission policy, Pod Security and quotas."""

import base64
import json
import re
import ssl

import pytest
import yaml

from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving.policies import PolicyReader
from raftsafe.control.injector.serving.server import application
from raftsafe.install import installation, manifests
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login

from ...waiting import until
from ..cluster.webhook import serving
from . import kubelet
from .control_plane import Store, control_plane
from .programs import shell

pytestmark = pytest.mark.slow
GROUP = "admissionregistration.k8s.io/v1"
INJECT = {"raftsafe.io/inject": "true"}
ALLOWED_IMAGES = "(object.spec.containers + object.spec.?initContainers.orValue([])).all(c, c.image == 'web')"
PASSWORD = "hunter2hunter2"
APP = {
    "name": "app",
    "image": "web",
    "env": [{"name": "PASSWORD", "value": PASSWORD}],
    "resources": {"requests": {"memory": "32Mi"}, "limits": {"memory": "128Mi"}},
    "securityContext": {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    },
}
POD_SECURITY = {"correct": "enforce", "root": "enforce", "sloppy": "warn"}
QUOTAS = {"tight": "768Mi", "full": "1000Mi"}


def policy(namespace, action, expression=ALLOWED_IMAGES):
    match = {
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    }
    message = "'bad image ' + object.metadata.name + ' ' + object.spec.containers[0].env[0].value"
    message += " + object.metadata.?annotations.note.orValue('')"
    rules = {"matchConstraints": match, "validations": [{"expression": expression, "messageExpression": message}]}
    binding = {"policyName": f"of-{namespace}", "validationActions": [action]}
    return [
        {"apiVersion": GROUP, "kind": kind, "metadata": {"name": f"of-{namespace}"}, "spec": spec}
        for kind, spec in (("ValidatingAdmissionPolicy", rules), ("ValidatingAdmissionPolicyBinding", binding))
    ]


def workload(namespace, kind="Deployment", annotations=(), pod=(), **spec):
    template = {"metadata": {"annotations": INJECT | dict(annotations)}, "spec": {"containers": [APP], **dict(pod)}}
    spec = {"jobTemplate": {"spec": {"template": template}}} if kind == "CronJob" else {"template": template, **spec}
    group = "batch" if kind.endswith("Job") else "apps"
    return {
        "apiVersion": f"{group}/v1",
        "kind": kind,
        "metadata": {"name": "web", "namespace": namespace},
        "spec": spec,
    }


CLAIMED = {"containers": [APP | {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}
CLAIMS = {"serviceName": "web", "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
RECREATED = {"replicas": 4, "strategy": {"type": "Recreate"}}
POLICIES = [
    *policy("denied", "Deny"),
    *policy("warned", "Warn"),
    *policy("relaxed", "Deny"),
    *policy("shared", "Warn", "false"),
    *policy("hidden", "Deny", "false"),
]
INPUT = [
    *(workload("correct", kind) for kind in ("Deployment", "DaemonSet", "Job", "CronJob")),
    workload("correct", "StatefulSet", pod=CLAIMED, **CLAIMS),
    workload("denied", annotations={"note": "\x1b[2J"}),
    *policy("denied", "Deny"),  # unchanged
    *map(workload, ("warned", "shared", "hidden", "absent")),
    workload("root", annotations={"raftsafe.io/user": "0"}),
    workload("sloppy", pod={"containers": [APP | {"securityContext": {}}]}),
    workload("resolver", pod={"dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.1"]}}),
    workload("nameless", pod={"serviceAccountName": "new"}),
    *(workload(namespace, **RECREATED) for namespace in QUOTAS),
]
DOWN = {
    "apiVersion": GROUP,
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "down"},
    "webhooks": [
        {
            "name": "down.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "correct", "name": "absent"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        }
    ],
}


def create_namespace(plane, name):
    labels = {f"pod-security.kubernetes.io/{POD_SECURITY[name]}": "restricted"} if name in POD_SECURITY else {}
    plane.create("/api/v1/namespaces", metadata={"name": name, "labels": labels})
    plane.create(f"/api/v1/namespaces/{name}/serviceaccounts", metadata={"name": "default"})
    if name in QUOTAS:
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-a", "uid": "1", "controller": True}
        metadata = {"generateName": "web-a-", "labels": {"pod-template-hash": "a"}, "ownerReferences": [owner]}
        count = 7 if name == "full" else 4  # which leaves no room even for the twin
        for _ in range(count):
            plane.create(f"/api/v1/namespaces/{name}/pods", metadata=metadata, spec={"containers": [APP]})
        path, hard = f"/api/v1/namespaces/{name}/resourcequotas", {"limits.memory": QUOTAS[name]}
        quota = plane.create(path, metadata={"name": "team"}, spec={"hard": hard})
        quota["status"] = {"hard": hard, "used": {"limits.memory": f"{count * 128}Mi"}}  # as the controller would
        plane.http.put(f"{path}/team/status", json=quota).raise_for_status()


@pytest.fixture(scope="module")
def checked(tmp_path_factory):
    """The findings of the check `admission`, for several inputs, and what the dry runs have left behind."""
    folder, bundles = tmp_path_factory.mktemp("admission"), []

    async def create_bundle(namespace):
        bundles.append(namespace)

    def doctor(documents):
        (folder / "in.yaml").write_text(yaml.safe_dump_all(json.loads(json.dumps(documents))))
        command = "safe --context test doctor --json -f in.yaml || true"
        done = shell(command, folder, KUBECONFIG=folder / "admin")
        assert PASSWORD not in done.stdout and not done.stderr
        found = (each for each in json.loads(done.stdout)["checks"] if each["check"] == "admission")
        return [f"{each['level']} {each['what']} -> {each['remedy']}" for each in found]

    def is_in_force(namespace, word):
        pod = {"metadata": {"name": "web", "annotations": INJECT}, "spec": {"containers": [APP]}}
        return word in plane.http.post(f"/api/v1/namespaces/{namespace}/pods?dryRun=All", json=pod).text

    with control_plane(folder, "--disable-admission-plugins=Priority") as plane:
        plane.install()
        config = json.loads(plane.kubeconfig.read_text())
        token = plane.token("ops", "admin", installation.ADMIN_AUDIENCE, "https://kubernetes.default.svc")
        config["users"][0]["user"] = {"token": token}
        (folder / "admin").write_text(json.dumps(config))
        for name in {each["metadata"].get("namespace") for each in INPUT} - {None, "absent"} | {"relaxed"}:
            create_namespace(plane, name)
        api = Api(Endpoint(plane.url, lambda: Login(f"Bearer {token}"), authority=plane.ca_file.read_text()))
        settings = InjectorSettings("sidecar", "node:8400")
        app = application(settings, "raftsafe", lambda: True, PolicyReader(api), create_bundle=create_bundle)
        (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(folder / "server.pem")
        with serving(app, context) as url, Store(plane) as store, kubelet.as_pod(store):
            correct = [each for each in INPUT if each["metadata"].get("namespace") == "correct"]
            found = {"without the webhook": doctor(correct[:1])}
            hooks = manifests.webhook("raftsafe")
            hooks["webhooks"] = hooks["webhooks"][:2]
            for hook in hooks["webhooks"]:
                assert hook["sideEffects"] == "NoneOnDryRun"
                address, bundle = url + hook["clientConfig"]["service"]["path"], plane.ca_file.read_bytes()
                hook["clientConfig"] = {"url": address, "caBundle": base64.b64encode(bundle).decode()}
            for each in (hooks, *POLICIES):
                plane.create(f"/apis/{GROUP}/{re.sub('y$', 'ie', each['kind'].lower())}s", **each)
            until(
                lambda: is_in_force("correct", "raftsafe-sidecar") and is_in_force("hidden", "bad image"), seconds=120
            )
            before = plane.shell("kubectl get pods,configmaps,events,resourcequotas -A -o name")
            found["correct"] = doctor(correct)
            found["policies"] = doctor(INPUT)
            found["relaxed"] = doctor([workload("relaxed"), *policy("relaxed", "Warn"), workload("correct")])
            plane.create(f"/apis/{GROUP}/validatingwebhookconfigurations", **DOWN)
            until(lambda: is_in_force("correct", "failed calling webhook"), seconds=120)
            found["webhook down"] = doctor(correct[:1])
            found["left behind"] = bundles + [
                each
                for each in plane.shell("kubectl get pods,configmaps,events,resourcequotas -A -o name").split()
                if each not in before.split()
            ]
    return found


def about(checked, namespace):
    return [each for each in checked["policies"] if f" {namespace}/" in each]


def test_correct_move_passes_and_leaves_nothing(checked):
    assert checked["correct"] == [
        "ok the webhook injects the pods of 5 workloads, and the API server's dry run admits them -> "
    ]
    assert checked["left behind"] == []


@pytest.mark.parametrize("namespace", ["correct", "shared", "sloppy", "full"])
def test_what_hits_the_twin_too_is_quiet(checked, namespace):
    assert about(checked, namespace) == []


@pytest.mark.parametrize(
    ("namespace", "level", "words"),
    [
        ("denied", "FAIL", "bad image web-5d8f7c6b94-xxxxx (hidden) [2J` -> have the policy allow"),
        ("warned", "warn", "bad image"),
        ("resolver", "warn", "dnsPolicy None"),
        ("tight", "FAIL", "it allows 768Mi, and the namespace needs 928Mi with sidecars and 512Mi without"),
        ("hidden", "skipped", "denies your dry run even without raftsafe"),
        ("nameless", "skipped", 'serviceaccount "new" not found'),
        ("absent", "skipped", "the namespace absent does not exist yet"),
    ],
)
def test_each_cause_is_named_once(checked, namespace, level, words):
    [finding] = about(checked, namespace)
    assert finding.startswith(level) and words in finding


def test_pod_security_judges_the_sidecar(checked):
    assert any(each.startswith("FAIL") and "violates PodSecurity" in each for each in about(checked, "root"))


def test_policy_that_the_input_changes_proves_nothing(checked):
    denial, unproven = checked["relaxed"]
    assert denial.startswith("warn") and "the input changes ValidatingAdmissionPolicyBinding of-relaxed" in denial
    assert unproven.startswith("skipped only predicted for Deployment relaxed/web, Deployment correct/web")


def test_policy_engine_that_is_down_has_not_admitted_the_pod(checked):
    [finding] = checked["webhook down"]
    assert finding.startswith("skipped") and re.search("admission fails: .*down.example.com", finding)


def test_pod_that_the_webhook_does_not_get_fails(checked):
    [finding] = checked["without the webhook"]
    assert finding.startswith("FAIL") and "gets no sidecar" in finding
