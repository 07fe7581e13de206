"""The names, labels, ports and addresses of an installation's objects. Pure.

They must match the manifests in statefulset/base, which tests/unit/install/test_installation.py verifies.
"""

import re
from typing import Final

from raftsafe.sidecar.settings import duration
from raftsafe.version import VERSION

NAMESPACE: Final = "raftsafe"
"""The default namespace of a store."""
STATEFULSET: Final = "safe"
"""The StatefulSet of the store nodes."""
CONTROL: Final = "safe-control"
"""The Deployment and the Service of the webhook and the controller."""
PRIORITY_CLASS: Final = "raftsafe-store"
"""The default PriorityClass of the store nodes and safe-control; see `installed_name`."""
WEBHOOK: Final = "raftsafe"
"""The name of both webhook configurations for namespaces that name no store."""
MUTATING: Final = "MutatingWebhookConfiguration"
"""The kind of the configuration that injects the sidecar into pods."""
VALIDATING: Final = "ValidatingWebhookConfiguration"
"""The kind of the configuration that warns about workloads."""
STORE_LABEL: Final = "raftsafe.io/store"
"""Its value is a store's namespace. As a label on a Namespace, it selects a store other than the first. As an
annotation on an object that stores share, it names the store that owns the object.
"""
APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
"""The annotation with the manifest of the last `kubectl apply`. A manual edit does not change it."""
IDENTITY: Final = "raftsafe-identity"
"""The Secret with the store's keys, and the ConfigMap with its public certificate."""
RECOVERY_KEY: Final = "raftsafe/recovery-key"
"""The secret in the store that holds the public recovery key."""
BOOKKEEPING_SECRETS: Final = (RECOVERY_KEY, "raftsafe/proven-backup")
"""Records that are stored as secrets, although nothing in them is secret. Every store has these same names."""
ENCRYPTED_COPY: Final = "raftsafe.io/encrypted"
"""The label of an encrypted copy of the identity Secret that a node has saved."""
KMS_CONTAINER: Final = "kms"
"""The KMS plugin in a node's pod."""
REPLACEMENT: Final = "safe-replacement"
"""The ConfigMap in which safe-control reports the progress of a replacement, or why there is none."""
KEEP_CLEAR: Final = "raftsafe.io/keep-clear"
"""Set on a member's pod during a replacement. Anti-affinity then keeps new pods off its Kubernetes node."""
KEEP_ZONE_CLEAR: Final = "raftsafe.io/keep-zone-clear"
"""Label of a member's pod while another is replaced: the StatefulSet keeps new pods out of its zone."""
STEERING_LABELS: Final = (KEEP_CLEAR, KEEP_ZONE_CLEAR)
REPLACE_AFTER: Final = "15m"
"""By default, a member is replaced after its Kubernetes node has been down this long."""
REPLACE_AFTER_PATTERN: Final = re.compile(f"off|{duration.POSITIVE}")
"""The valid values for that setting."""
STRICT_REVEAL: Final = "SAFE_STRICT_REVEAL"
REQUIRE_POD_TOKENS: Final = "SAFE_REQUIRE_POD_TOKENS"
"""The variables of the store nodes that `--strict-reveal` and `--require-pod-tokens` set."""
RESTART_ROLE: Final = "raftsafe-restart"
"""The ClusterRole that allows restarts of workloads, and its ClusterRoleBinding; see `installed_name`."""

ADMIN_AUDIENCE: Final = "raftsafe-admin"
DELIVERY_AUDIENCE: Final = "raftsafe"
"""The token audiences of the admin API and of the delivery listener."""

PEER_PORT: Final = 8300
DELIVERY_PORT: Final = 8400
ADMIN_PORT: Final = 8500
WEBHOOK_PORT: Final = 9443
"""The default of safe-control. The manifests set a different port."""

NODE_LABELS: Final = {"app.kubernetes.io/name": "raftsafe", "app.kubernetes.io/component": "node"}
NODE_SELECTOR: Final = ",".join(f"{key}={value}" for key, value in NODE_LABELS.items())
CONTROL_SELECTOR: Final = "app.kubernetes.io/name=raftsafe,app.kubernetes.io/component=control"


def pod_names(replicas: int) -> tuple[str, ...]:
    """Return the names of the StatefulSet's pods, which are also the names of the store nodes."""
    return tuple(f"{STATEFULSET}-{ordinal}" for ordinal in range(replicas))


def webhook_name(namespace: str) -> str:
    """Returns the name of both webhook configurations in a store's manifests."""
    return installed_name(WEBHOOK, namespace)


def installed_name(name: str, namespace: str) -> str:
    """Return the name of a cluster-scoped object for the store in `namespace`, so that two stores do not collide."""
    return name if namespace == NAMESPACE else f"{name}-{namespace}"


def service_host(name: str, namespace: str) -> str:
    return f"{name}.{namespace}.svc"


def delivery_address(namespace: str) -> str:
    """Return the address at which sidecars reach any ready node."""
    return f"{service_host('safe-delivery', namespace)}:{DELIVERY_PORT}"


def admin_url(namespace: str) -> str:
    """Return the URL of the admin API on any ready node."""
    return f"https://{service_host('safe-admin', namespace)}:{ADMIN_PORT}"


def pod_admin_url(pod: str, namespace: str) -> str:
    """Return the URL of the admin API on one node, whether it is ready or not."""
    return f"https://{pod}.{service_host('safe-peers', namespace)}:{ADMIN_PORT}"


def is_release_sidecar(image: str) -> bool:
    """Return whether an image has the name of this release's sidecar, in any registry."""
    return without_digest(image).endswith(f"/sidecar:{VERSION}")


def without_digest(image: str) -> str:
    """Return an image's repository and tag. A release names its images as REPOSITORY:TAG@DIGEST."""
    return image.partition("@")[0]
