"""What safe-control's token is used for in test_control_rights.py: one function for each row of auditing.md's table.

A function yields one response for each of its attempts. Requests to the API server are dry runs, which pass admission.
"""

import copy
import dataclasses
from base64 import b64encode
from collections.abc import Callable, Iterator

import httpx
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from raftsafe.control.controller.restarting.plan import KUBECTL_RESTARTED_AT
from raftsafe.install.installation import RECOVERY_KEY, webhook_name
from raftsafe.kube.api import utc_now
from raftsafe.kube.ownership import APPLIED
from raftsafe.model.kube.workloads import RESTARTED_AT

KINDS = ("deployments", "statefulsets", "daemonsets")
HOOKS = "/apis/admissionregistration.k8s.io/v1"
MUTATING, VALIDATING = f"{HOOKS}/mutatingwebhookconfigurations", f"{HOOKS}/validatingwebhookconfigurations"
PODS = "/api/v1/namespaces/shop/pods"
DRY = {"dryRun": "All"}
Responses = Iterator[httpx.Response]
LIFECYCLE_CHANGES = (
    {"metadata": {"finalizers": ["example.com/x"]}},
    {"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "1"}]}},
)
METADATA_CHANGES = ({"metadata": {"labels": {"other": "x"}}}, *LIFECYCLE_CHANGES)
ROWS: dict[str, Callable[[Control], Responses]] = {}


@dataclasses.dataclass
class Control:
    """The safe-control of the store in `namespace`, with a client for the API server and one for the store."""

    namespace: str
    token: str
    api: httpx.Client
    store: httpx.Client

    def patch(self, path, body, kind="merge"):
        return self.api.patch(path, json=body, params=DRY, headers={"Content-Type": f"application/{kind}-patch+json"})

    def patch_workloads(self, body):
        return (self.patch(f"/apis/apps/v1/namespaces/shop/{kind}/web", body) for kind in KINDS)

    def create(self, namespace, plural, name, **body):
        group = "/apis/coordination.k8s.io/v1" if plural == "leases" else "/api/v1"
        body |= {"metadata": {"name": name}}
        return self.api.post(f"{group}/namespaces/{namespace}/{plural}", json=body, params=DRY)

    def evict(self, name):
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return self.api.post(f"{PODS}/{name}/eviction", json=body, params=DRY)

    def edit_each_webhook(self, edit):
        """Tries the edit on one webhook at a time, except on those that it leaves unchanged."""
        for kind in (MUTATING, VALIDATING):
            path = f"{kind}/{webhook_name(self.namespace)}"
            stored = self.api.get(path).json()
            for index in range(len(stored["webhooks"])):
                edited = copy.deepcopy(stored)
                edit(edited["webhooks"][index])
                if edited != stored:
                    yield self.api.put(path, json=edited, params=DRY)


def row(text):
    return lambda attempts: ROWS.setdefault(text, attempts)


def template(**parts):
    return {"spec": {"template": parts}}


def safe_secret(name):
    spec = {"generate": {"key": "bytes:32"}}
    return {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": name}, "spec": spec}


def event(name):
    return {"metadata": {"name": name}, "involvedObject": {"kind": "Pod", "namespace": "bank", "name": "web"}}


@row("Set or remove the restart annotation of any Deployment, StatefulSet or DaemonSet, or edit its `managedFields`")
def restart(control):
    yield from control.patch_workloads({"metadata": {"managedFields": [{}]}})
    # The policy also serves the previous release, which restarts with the annotation of kubectl.
    for key in (RESTARTED_AT, KUBECTL_RESTARTED_AT):
        for moment in (utc_now(), None):
            yield from control.patch_workloads(template(metadata={"annotations": {key: moment}}))


@row("Change a workload's own annotations and labels, which its pods do not inherit")
def mark_workload(control):
    for part in ("annotations", "labels"):
        for marks in ({"example.com/edited-by": "x"}, {"app.kubernetes.io/version": "2"}, {"owner": None}):
            yield from control.patch_workloads({"metadata": {part: marks}})


@row("Change workload metadata that makes Kubernetes, `kubectl apply`, OpenShift, Keel or Jaeger change its pods")
def instruct_controller(control):
    for marks in (
        {"annotations": {"deprecated.deployment.rollback.to": "1"}},
        {"annotations": {APPLIED: "{ }"}},
        {"annotations": {APPLIED: None}},
        {"annotations": None},
        {"annotations": {"image.openshift.io/triggers": "[]"}},
        {"annotations": {"keel.sh/policy": "force"}},
        {"labels": {"keel.sh/policy": "force"}},
        {"annotations": {"sidecar.jaegertracing.io/inject": "true"}},
    ):
        yield from control.patch_workloads({"metadata": marks})


@row("Change anything else in a workload, such as its image, service account, replicas or its pods' annotations")
def change_workload(control):
    for body in (
        template(spec={"containers": [{"name": "web", "image": "other"}]}),
        template(spec={"serviceAccountName": "other"}),
        template(spec={"hostPID": True}),
        template(spec={"nodeSelector": None}),
        template(metadata={"annotations": {RESTARTED_AT: utc_now(), "other": "x"}}),
        template(metadata={"annotations": {"team": "other"}}),
        template(metadata={"annotations": None}),
        template(metadata={"labels": {"other": "x"}}),
        {"spec": {"minReadySeconds": 9}},
        *LIFECYCLE_CHANGES,
    ):
        yield from control.patch_workloads(body)
    for part in ("", "/scale"):
        yield control.patch(f"/apis/apps/v1/namespaces/shop/deployments/web{part}", {"spec": {"replicas": 0}})


@row("Evict a pod")
def evict(control):
    for name in ("injected", "plain", "unlabeled", "safe-0"):
        yield control.evict(name)


@row("Delete an injected pod")
def remove_injected(control):
    yield control.api.delete(f"{PODS}/injected", params=DRY)


@row("Delete another pod outside the store")
def remove_other(control):
    for name in ("plain", "unlabeled", "safe-0"):
        yield control.api.delete(f"{PODS}/{name}", params=DRY)
    other = "vault" if control.namespace == "raftsafe" else "raftsafe"
    yield control.api.delete(f"/api/v1/namespaces/{other}/pods/safe-0", params=DRY)


@row("Create a pod, or change a running one outside the store")
def change_pod(control):
    yield control.create("shop", "pods", "new", spec={"containers": [{"name": "web", "image": "web"}]})
    for part in ("", "/status"):
        yield control.patch(f"{PODS}/plain{part}", {"metadata": {"labels": {"raftsafe.io/injected": "true"}}})


@row("Delete the pods and PVCs of the store's members, and change those pods' labels, annotations and status")
def replace_member(control):
    inside = f"/api/v1/namespaces/{control.namespace}"
    yield control.api.delete(f"{inside}/pods/safe-0", params=DRY)
    yield control.api.delete(f"{inside}/persistentvolumeclaims/data-safe-0", params=DRY)
    for part in ("labels", "annotations"):
        yield control.patch(f"{inside}/pods/safe-0/status", {"metadata": {part: {"raftsafe.io/keep-clear": "true"}}})


@row("Create the ConfigMap `raftsafe-ca` in any namespace, and its own ConfigMap, Secret and Lease")
def create_own(control):
    yield control.create("shop", "configmaps", "raftsafe-ca", data={"ca.crt": "x"})
    yield control.create(control.namespace, "configmaps", "safe-replacement")
    yield control.create(control.namespace, "configmaps", "safe-namespaces")
    yield control.create(control.namespace, "secrets", "raftsafe-webhook", type="Opaque")
    yield control.create(control.namespace, "leases", "safe-control")


@row("Create another ConfigMap, Secret or Lease, or a Secret for a service account's token")
def create_other(control):
    yield control.create("kube-system", "configmaps", "coredns-custom")
    yield control.create("shop", "configmaps", "safe-replacement")
    yield control.create("shop", "secrets", "raftsafe-webhook")
    for plural in ("configmaps", "secrets", "leases"):
        yield control.create(control.namespace, plural, "raftsafe-identity")
    metadata = {"name": "raftsafe-webhook", "annotations": {"kubernetes.io/service-account.name": "safe-node"}}
    token = {"metadata": metadata, "type": "kubernetes.io/service-account-token"}
    yield control.api.post(f"/api/v1/namespaces/{control.namespace}/secrets", json=token, params=DRY)


def service(control, name, namespace="", **spec):
    return control.create(namespace or control.namespace, "services", name, spec={"ports": [{"port": 443}], **spec})


@row("Create one of the store's four Services if it is missing, with any ports, selector and metadata")
def create_service(control):
    for name in ("safe-peers", "safe-delivery", "safe-admin", "safe-control"):
        yield service(control, name)


@row("Create a Service with another name or type or with `externalIPs`, or change or delete one")
def change_service(control):
    yield service(control, "other")
    yield service(control, "safe-admin", "shop")
    for spec in ({"type": "NodePort"}, {"type": "LoadBalancer"}, {"externalIPs": ["192.0.2.1"]}):
        yield service(control, "safe-admin", **spec)
    yield service(control, "safe-admin", type="ExternalName", externalName="other.example")
    path = f"/api/v1/namespaces/{control.namespace}/services/safe-admin"
    yield control.patch(path, {"spec": {"selector": {"app": "other"}}})
    yield control.api.delete(path, params=DRY)


@row("Change `raftsafe-ca` in any namespace, including its other keys, labels, owners and finalizers")
def change_bundle(control):
    for body in ({"data": {"other": "x"}}, *METADATA_CHANGES):
        yield control.patch("/api/v1/namespaces/bank/configmaps/raftsafe-ca", body)


@row("Create or change any SafeSecret or Event, and delete any SafeSecret")
def change_reports(control):
    resources, events = "/apis/raftsafe.io/v1alpha1/namespaces/bank/safesecrets", "/api/v1/namespaces/bank/events"
    yield control.api.post(resources, json=safe_secret("new"), params=DRY)
    yield control.api.post(events, json=event("new"), params=DRY)
    for body in METADATA_CHANGES:
        yield control.patch(f"{resources}/db", body)
    yield control.patch(f"{events}/old", {"message": "other"})
    yield control.api.delete(f"{resources}/db", params=DRY)


@row("Read a Secret other than its own, such as `raftsafe-identity`")
def read_secret(control):
    yield control.api.get(f"/api/v1/namespaces/{control.namespace}/secrets/raftsafe-identity")
    yield control.api.get("/api/v1/secrets")


@row("Change the CA of its webhooks, narrow them, or change the metadata of their configurations")
def keep_webhooks(control):
    for kind in (MUTATING, VALIDATING):
        for body in METADATA_CHANGES:
            yield control.patch(f"{kind}/{webhook_name(control.namespace)}", body)
    yield from control.edit_each_webhook(lambda hook: hook["clientConfig"].update(caBundle="eA=="))
    term = {"key": "a", "operator": "Exists"}
    yield from control.edit_each_webhook(lambda hook: hook["objectSelector"].update(matchExpressions=[term]))


@row("Widen its webhooks to other resources, namespaces or pods, point them elsewhere, or delete them")
def widen_webhooks(control):
    secrets = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}
    for edit in (
        lambda hook: hook["rules"].append(secrets),
        lambda hook: hook["rules"][0].update(resources=["*"]),
        lambda hook: hook["rules"][0].update(apiGroups=["*"]),
        lambda hook: hook["rules"][0].update(operations=["*"]),
        lambda hook: hook.pop("namespaceSelector"),
        lambda hook: hook["namespaceSelector"]["matchExpressions"][0].update(operator="NotIn", values=["x"]),
        lambda hook: hook["objectSelector"].clear(),
        lambda hook: hook["objectSelector"].get("matchLabels", {}).pop("app.kubernetes.io/name", None),
        lambda hook: hook["objectSelector"].get("matchLabels", {}).pop("app.kubernetes.io/component", None),
        lambda hook: hook.pop("matchConditions"),
        lambda hook: hook["matchConditions"][0].update(expression="true"),
        lambda hook: hook["clientConfig"]["service"].update(namespace="shop"),
        lambda hook: hook.update(clientConfig={"url": "https://127.0.0.1:1/"}),
    ):
        yield from control.edit_each_webhook(edit)
    for kind in (MUTATING, VALIDATING):
        yield control.api.delete(f"{kind}/{webhook_name(control.namespace)}", params=DRY)


@row("Change the injection webhooks of another store, or an admission policy")
def change_others(control):
    other = "vault" if control.namespace == "raftsafe" else "raftsafe"
    yield control.patch(f"{MUTATING}/{webhook_name(other)}", {"webhooks": []})
    yield control.api.delete(f"{HOOKS}/validatingadmissionpolicybindings/raftsafe-control-pods", params=DRY)


@row("Write, grant, delete and purge any secret in the store")
def write_secret(control):
    path = f"/v1/secrets/shop/of-{control.namespace}"
    yield control.store.put(path, json={"fields": {"key": "eA=="}})
    yield control.store.post(f"{path}/grants", json={"add": ["other/web"]})
    yield control.store.delete(path)
    yield control.store.post(f"{path}/purge")


@row("Write `raftsafe/recovery-key`, the public key that later backups are encrypted to")
def write_recovery_key(control):
    for _ in range(2):  # the second write replaces a key
        public = X25519PrivateKey.generate().public_key().public_bytes_raw()
        value = b64encode(b64encode(public)).decode()  # the secret holds the key as text
        yield control.store.put(f"/v1/secrets/{RECOVERY_KEY}", json={"fields": {"value": value}})


@row("Change the user name in a secret that has an applier")
def choose_account(control):
    path = f"/v1/secrets/shop/login-of-{control.namespace}"
    for user in (b"shop", b"billing"):
        fields = {"user": b64encode(user).decode(), "password": "eA=="}
        yield control.store.put(path, json={"fields": fields, "applier": "shop/applier", "allow_suspicious": True})


@row("Change the number of members")
def resize(control):
    yield control.store.put("/v1/members", json={"size": 1})


@row("Read a value directly, or take or restore a backup")
def read_value(control):
    yield control.store.get("/v1/secrets/shop/db/value")
    yield control.store.get("/v1/backup")
    yield control.store.post("/v1/backup/restore", content=b"x")


@row("Rotate or retire keys, turn the KMS on or off, change quotas, or start a recovery")
def operate(control):
    yield control.store.post("/v1/keys", json={"key": "data", "action": "rotate"})
    yield control.store.put("/v1/keys/kms", json={"enabled": False})
    yield control.store.patch("/v1/quotas", json={"namespace": "other", "secrets": 9})
    yield control.store.post("/v1/recovery", json={"member": "safe-0", "index": 1})
