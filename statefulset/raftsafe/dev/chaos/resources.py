"""Build the Kubernetes objects of a chaos run: a namespace, one pod that writes, and several that read. Pure.

They are called the writer and the readers. The objects of a run have the label LABEL, with a value that is unique to
the run: its mark.

They need only the node's image, and only the permission to write the secrets of their own namespace.
"""

import dataclasses
import json
from typing import Any, Final

from raftsafe.dev.chaos import assignments
from raftsafe.dev.chaos.target import StoreTarget
from raftsafe.install.installation import ADMIN_AUDIENCE, NODE_LABELS, pod_admin_url
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

LABEL: Final = "raftsafe.io/chaos"
WRITER: Final = "writer"
CONTAINER: Final = "app"
BUNDLE: Final = "store"
"""The ConfigMap with the store's CA certificate."""
MOUNT: Final = "/run/secrets/raftsafe"
"""The injector's default mount path."""
IDENTITY: Final = "/run/raftsafe/chaos"
"""Where the writer's pod has its token and the store's CA certificate."""

DEADLINE_MARGIN_SECONDS: Final = 3600
"""Pods end by themselves this long after the run, in case nobody removes them."""
WRITER_GRACE_PERIOD_SECONDS: Final = 120
"""Time for the writer to finish its last write, report it, and wait for its log to be read."""
RULES: Final = (
    {"apiGroups": ["raftsafe.io"], "resources": ["safesecrets"], "verbs": ["get", "create", "update", "delete"]},
    {"apiGroups": ["raftsafe.io"], "resources": ["safesecrets/grant"], "verbs": ["update"]},
)
"""Lets the writer put secrets with grants, read their versions and purge them (model/api/routes.py)."""

DNS_CONFIG: Final = {"options": [{"name": "timeout", "value": "1"}, {"name": "attempts", "value": "1"}]}
"""DNS options for the writer, which addresses nodes by name. Without them, looking up a deleted pod takes over 10 s in
a cluster without external DNS, which would use up a write's timeout. safe-control has the same options.
"""

NAMESPACES: Final = kube_paths.NAMESPACES.everywhere()


@dataclasses.dataclass(frozen=True)
class Workspace:
    """The namespace and the pods of one run."""

    namespace: str
    mark: str
    """The unique label value that identifies the run's objects."""
    readers: tuple[str, ...]
    seed: int
    seconds: float
    """The planned duration of the run."""

    @property
    def path(self) -> str:
        return kube_paths.NAMESPACES.named(self.namespace)

    @property
    def secrets(self) -> list[str]:
        """The names of all secrets that the run writes."""
        return [
            secret.name
            for assignment in assignments.assign(self.namespace, self.readers)
            for secret in assignment.secrets
        ]


def new_workspace(mark: str, workloads: int, seed: int, seconds: float) -> Workspace:
    """Name a run's namespace after its unique mark, so that secrets from an earlier run cannot count as its writes."""
    readers = tuple(f"reader-{number}" for number in range(workloads))
    return Workspace(f"raftsafe-chaos-{mark}", mark, readers, seed, seconds)


def namespace(workspace: Workspace) -> MutableDocument:
    """Build the Namespace. Its label raftsafe.io/admin lets it reach the admin port (base/network.yaml)."""
    labels = {
        LABEL: workspace.mark,
        "raftsafe.io/admin": "true",
        "pod-security.kubernetes.io/enforce": "restricted",
    }
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": workspace.namespace, "labels": labels}}


def other_objects(workspace: Workspace, authority: str) -> list[tuple[str, MutableDocument]]:
    """Return the API path and the manifest of each object except the namespace and pods. `authority` is the store's
    CA.
    """

    def document(kind: str, name: str, group: str = "v1", **more: Any) -> MutableDocument:
        return {
            "apiVersion": group,
            "kind": kind,
            "metadata": {"name": name, "labels": {LABEL: workspace.mark}},
            **more,
        }

    rbac = "rbac.authorization.k8s.io"
    folder = kube_paths.below(kube_paths.root(f"{rbac}/v1"), "namespaces", workspace.namespace)
    reference = {"apiGroup": rbac, "kind": "Role", "name": WRITER}
    subject = {"kind": "ServiceAccount", "name": WRITER, "namespace": workspace.namespace}
    binding = document("RoleBinding", WRITER, f"{rbac}/v1", roleRef=reference, subjects=[subject])
    return [
        *(
            (
                kube_paths.SERVICE_ACCOUNTS.within(workspace.namespace),
                document("ServiceAccount", name, automountServiceAccountToken=False),
            )
            for name in (WRITER, *workspace.readers)
        ),
        (kube_paths.CONFIG_MAPS.within(workspace.namespace), document("ConfigMap", BUNDLE, data={"ca.crt": authority})),
        (kube_paths.below(folder, "roles"), document("Role", WRITER, f"{rbac}/v1", rules=list(RULES))),
        (kube_paths.below(folder, "rolebindings"), binding),
    ]


def servers(store: StoreTarget) -> list[str]:
    """Return the admin URL of each node, so that the writer can try the next one when a node is down."""
    return [pod_admin_url(node, store.namespace) for node in store.nodes]


def writer(workspace: Workspace, store: StoreTarget) -> MutableDocument:
    """Build the pod that runs writer.py, with a token for the admin API and the store's CA."""
    argument = {
        "servers": servers(store),
        "ca": f"{IDENTITY}/ca.crt",
        "token": f"{IDENTITY}/token",
        "seed": workspace.seed,
        "shares": [
            dataclasses.asdict(assignment) for assignment in assignments.assign(workspace.namespace, workspace.readers)
        ],
    }
    pod = _pod(workspace, store, WRITER, "raftsafe.dev.chaos.writer", argument)
    token = {"audience": ADMIN_AUDIENCE, "expirationSeconds": 3600, "path": "token"}
    sources = [{"serviceAccountToken": token}, {"configMap": {"name": BUNDLE}}]
    pod["spec"]["volumes"] = [{"name": "identity", "projected": {"sources": sources}}]
    mount = {"name": "identity", "mountPath": IDENTITY, "readOnly": True}
    pod["spec"]["containers"][0]["volumeMounts"] = [mount]
    pod["spec"] |= {"terminationGracePeriodSeconds": WRITER_GRACE_PERIOD_SECONDS, "dnsConfig": DNS_CONFIG}
    return pod


def reader(workspace: Workspace, store: StoreTarget, name: str) -> MutableDocument:
    """Build a pod that gets a sidecar and runs reader.py."""
    secrets = assignments.secrets_of_pod(workspace.namespace, name)
    argument = {"pods": {name: {"mount": MOUNT, "secrets": {secret.name: secret.fields for secret in secrets}}}}
    pod = _pod(workspace, store, name, "raftsafe.dev.chaos.reader", argument)
    pod["metadata"]["annotations"] = {
        "raftsafe.io/inject": "true",
        "raftsafe.io/secrets": ",".join(secret.name for secret in secrets),
    }
    return pod


def _pod(
    workspace: Workspace, store: StoreTarget, name: str, module: str, argument: MutableDocument
) -> MutableDocument:
    """Build a restricted pod that runs `module`. It prefers the store's Kubernetes nodes, which have the image even if
    it was loaded by hand or needs a pull secret.
    """
    term = {
        "topologyKey": "kubernetes.io/hostname",
        "namespaces": [store.namespace],
        "labelSelector": {"matchLabels": NODE_LABELS},
    }
    container = {
        "name": CONTAINER,
        "image": store.image,
        "imagePullPolicy": store.pull_policy,
        "command": ["python3", "-P", "-m", module, json.dumps(argument, separators=(",", ":"))],
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
    }
    spec = {
        "serviceAccountName": name,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "restartPolicy": "Never",
        "activeDeadlineSeconds": int(workspace.seconds) + DEADLINE_MARGIN_SECONDS,
        "terminationGracePeriodSeconds": 5,
        # The user is the image's, or the one that the platform assigns.
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "affinity": {
            "podAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]
            }
        },
        "containers": [container],
        # The store's nodeSelector and tolerations.
        **store.where,
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {LABEL: workspace.mark}},
        "spec": spec,
    }
