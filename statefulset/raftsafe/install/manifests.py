"""Load the packaged manifests, and apply the options of `safe install` to them.

The packaged manifests are the YAML files in statefulset/base. A component is an optional set of further objects:
monitoring or backup. A parameter named `pod` is a pod's `spec`. The functions `_edit_*` change their argument
in place, and the functions `_check_*` raise ManifestError for an invalid option.

Without options, the result equals `kubectl apply -k statefulset/base`, but it needs neither kustomize nor this
repository. Each edit names the place that it changes, and fails if that place is missing. Kustomizations may only list
resources.

The kubelet replaces these files in the pods of the manifests and in injected pods, so each must be read again:

| Pod | File in its volume | Is read again |
|---|---|---|
| `safe` | `api/token` | For each request to the API server |
| `safe` | `api/token-spare` | For each request that uses it. It lasts ten minutes, and replaces a rejected token. |
| `safe` | `api/ca.crt` | After a failed connection, and for each fetch of the signing keys |
| `safe` | `api/namespace` | It cannot change. |
| `safe` | `raftsafe-zone-report/report`, `raftsafe-zone-report/volumes` | For each scrape of the metrics |
| `safe-control` | `api/token`, `api/ca.crt`, `store/token` | For each request |
| `safe-control` | `api/namespace` | It cannot change. |
| `safe-control` | `store/ca.crt` | Every few seconds from its ConfigMap, or from this file if that fails |
| `safe-backup` | `store/token`, `store/ca.crt` | By each Job |
| injected | `raftsafe-identity/token` | Before it expires, and for each connection |
| injected | `raftsafe-identity/ca.crt` | For each connection |
| injected | `raftsafe-templates/NAME/KEY` | When a secret changes, or the sidecar starts |
"""

import dataclasses
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import yaml

from raftsafe.install import kms_plugin
from raftsafe.install.installation import (
    CONTROL,
    MUTATING,
    NAMESPACE,
    NODE_LABELS,
    PEER_PORT,
    PRIORITY_CLASS,
    REPLACE_AFTER_PATTERN,
    REQUIRE_POD_TOKENS,
    RESTART_ROLE,
    STORE_LABEL,
    STRICT_REVEAL,
    WEBHOOK,
    installed_name,
    pod_names,
)
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.quota import parse_quota

BASE: Final = Path(__file__).parent / "base"
MONITORING: Final = Path(__file__).parent / "components" / "monitoring"
BACKUP: Final = Path(__file__).parent / "components" / "backup"
REPLICAS: Final = (3, 5)
"""Five nodes tolerate two failures. An even number tolerates no more than the odd number below it."""
NODE_IMAGE: Final = "localhost/raftsafe/node"
CONTROL_IMAGE: Final = "localhost/raftsafe/control"
SIDECAR: Final = "SAFE_SIDECAR_IMAGE"
PORTS: Final = range(1024, 65536)
"""The ports on which a process without capabilities may listen."""

MAX_FILE_BYTES: Final = 256 << 10
"""Size limit of a packaged file, so that a wrong path is not read to its end."""
_OTHER_TYPE: Final = re.compile(
    r"[-+]?\.?[0-9][0-9a-fobtxz_.,:+ -]*|[-+]?\.?(inf|infinity|nan)|~|=|<<|y|n|yes|no|on|off|true|false|null", re.I
)
"""Matches strings that some YAML parser reads as a number, a time, a boolean or a merge key."""
_PLAIN_KEYS: Final = {"apiVersion", "kind", "sortOptions", "resources"}
_DEFINITION: Final = "CustomResourceDefinition"
"""It keeps its name in every installation, because all stores of a cluster share it."""
DNS_LABEL: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
MAX_IMAGE_LENGTH: Final = 512
# The common forms of an image reference (distribution/reference).
IMAGE: Final = re.compile(
    r"[a-z0-9][a-zA-Z0-9.-]*(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*"
    r"(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]{64})?"
)
SIZE: Final = re.compile(r"([1-9][0-9]*(\.[0-9]+)?|0\.0*[1-9][0-9]*)[MGTP]i?")
"""A Kubernetes quantity with a unit. A bare number would mean bytes, and is nearly always a mistake."""
TIME_ZONE: Final = re.compile(r"[A-Za-z][A-Za-z0-9_+-]*(/[A-Za-z0-9_+-]+)*")
"""A name from the tz database. The API server checks that it exists."""
ACCOUNT: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?/[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")
SCHEDULE: Final = re.compile(
    r"@(hourly|daily|midnight|weekly|monthly|yearly|annually|every ([0-9]+[hms])+)"
    r"|[0-9A-Za-z*/,?-]+( [0-9A-Za-z*/,?-]+){4}"
)
"""The outline of a CronJob's schedule. The API server validates the details."""
CLASS: Final = re.compile(r"|[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")
_NAME: Final = "[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?"
_KEY_VALUE: Final = re.compile(rf"(?P<key>([a-z0-9]([a-z0-9.-]{{0,251}}[a-z0-9])?/)?{_NAME})=(?P<value>({_NAME})?)")
RESERVED_LABELS: Final = (*NODE_LABELS, "app.kubernetes.io/part-of")
"""Services, NetworkPolicies and `safe` select by these."""


class ManifestError(Exception):
    """An invalid option, which the message names, or a packaged file with unexpected contents."""


@dataclasses.dataclass(frozen=True)
class Options:
    """The options of an installation. None keeps the value in the packaged files."""

    replicas: int = 3
    namespace: str = NAMESPACE
    image: str | None = None
    control_image: str | None = None
    sidecar_image: str | None = None
    storage_class: str | None = None
    """"" requests a volume without a class, like most manually created volumes."""
    storage_size: str | None = None
    ephemeral: bool = False
    """Keep the data in an emptyDir instead of PVCs, as the overlay `dev` does."""
    monitor: str | None = None
    """The namespace/name of the service account of the Prometheus that scrapes the nodes."""
    backup: str | None = None
    """The cron schedule of the backup job."""
    backup_keep: int | None = None
    """The number of backups that stay on the job's volume."""
    backup_storage_class: str | None = None
    backup_storage_size: str | None = None
    restart_workloads: bool = True
    """Let safe-control restart workloads that request it."""
    vault_json: bool = False
    """Files from Vault's annotations always contain JSON."""
    webhook_port: int | None = None
    replace_after: str | None = None
    """How long a Kubernetes node must be down before its member is replaced, or "off"."""
    quota: str | None = None
    """The default limits of a namespace."""
    require_pod_tokens: bool = True
    """Deliver only to tokens that are bound to a pod."""
    assigned_user: bool = False
    """Leave the pods' user and group to the platform."""
    monitor_labels: tuple[str, ...] = ()
    """KEY=VALUE labels by which Prometheus and Grafana select the monitoring objects."""
    kms: MutableDocument | None = None
    """The KMS plugin; see kms_plugin.FIELDS."""
    backup_time_zone: str | None = None
    """The time zone of the backup schedule. None: that of kube-controller-manager."""
    strict_reveal: bool = True
    """Reading a value also needs the verb `create`."""

    def __post_init__(self) -> None:
        if self.replicas not in REPLICAS:
            raise ManifestError("--replicas must be 3 or 5")
        _check_namespace(self.namespace)
        _check_image("--image", self.image)
        _check_image("--control-image", self.control_image)
        _check_image("--sidecar-image", self.sidecar_image)
        _check_control(self.webhook_port, self.replace_after)
        _check_quota(self.quota)
        _check_kms(self.kms)
        _check_storage("--storage", self.storage_class, self.storage_size)
        _check_storage("--backup-storage", self.backup_storage_class, self.backup_storage_size)
        _check_monitoring(self.monitor, self.monitor_labels)
        if self.ephemeral and (self.storage_class is not None or self.storage_size is not None):
            raise ManifestError("--ephemeral has no volumes: omit --storage-class and --storage-size")
        _check_backup(self)


def _check_namespace(namespace: str) -> None:
    if not DNS_LABEL.fullmatch(namespace):
        raise ManifestError("--namespace must be a DNS label: at most 63 lowercase letters, digits and '-'")
    if namespace == "default" or namespace.startswith("kube-"):
        raise ManifestError(
            "--namespace must be dedicated to the store: it enforces the restricted Pod Security Standard and is "
            "isolated by network policies"
        )


def _check_image(option: str, image: str | None) -> None:
    if image is not None and (len(image) > MAX_IMAGE_LENGTH or not IMAGE.fullmatch(image)):
        raise ManifestError(f"{option} must be an image name, for example registry.example/raftsafe/node:0.12.0")


def _check_monitoring(account: str | None, monitor_labels: tuple[str, ...]) -> None:
    if account is not None and not ACCOUNT.fullmatch(account):
        raise ManifestError(
            "--service-monitor must be Prometheus' service account, for example monitoring/prometheus-k8s"
        )
    if account is None and monitor_labels:
        raise ManifestError("--monitor-label needs --service-monitor")
    labels(monitor_labels)


def _check_backup(options: Options) -> None:
    details = (options.backup_keep, options.backup_storage_class, options.backup_storage_size, options.backup_time_zone)
    if options.backup is None and any(detail is not None for detail in details):
        raise ManifestError("--backup is missing: it sets when the job runs, for example '17 3 * * *'")
    if options.backup is not None and not SCHEDULE.fullmatch(options.backup):
        raise ManifestError("--backup must be a cron schedule, for example '17 3 * * *' for every night")
    if options.backup_time_zone is not None and not TIME_ZONE.fullmatch(options.backup_time_zone):
        raise ManifestError("--backup-time-zone must be the name of a time zone, for example Europe/Oslo")


def _check_control(port: int | None, wait: str | None) -> None:
    if port is not None and port not in PORTS:
        raise ManifestError(f"--webhook-port must be {PORTS[0]} to {PORTS[-1]}")
    if wait is not None and not REPLACE_AFTER_PATTERN.fullmatch(wait):
        raise ManifestError("--replace-after must be a duration such as 90s, 15m or 2h, or off")


def _check_quota(text: str | None) -> None:
    try:
        parse_quota(text or "")
    except ValueError as error:
        raise ManifestError(f"--quota: {error}") from None


def _check_kms(plugin: MutableDocument | None) -> None:
    if plugin is not None and (problem := kms_plugin.problem(plugin)):
        raise ManifestError(f"the --kms file is not valid: {problem.message}")


def _check_storage(option: str, storage_class: str | None, size: str | None) -> None:
    if storage_class is not None and not CLASS.fullmatch(storage_class):
        raise ManifestError(f"{option}-class must be the name of a StorageClass, or empty for none")
    if size is not None and not SIZE.fullmatch(size):
        raise ManifestError(f"{option}-size must be a number with a unit, for example 4Gi or 10G")


def labels(given: Iterable[str]) -> dict[str, str]:
    """Parses the values of --monitor-label. Raises ManifestError."""
    parsed = {}
    for text in given:
        if not (match := _KEY_VALUE.fullmatch(text)):
            raise ManifestError("--monitor-label must be a label, for example release=kube-prometheus-stack")
        if match["key"] in RESERVED_LABELS:
            raise ManifestError(f"--monitor-label cannot change {match['key']}, which raftsafe's selectors use")
        parsed[match["key"]] = match["value"]
    return parsed


def load(folder: Path = BASE) -> list[MutableDocument]:
    """Return the objects of a kustomization, in its order. Raise ManifestError if it does more than list resources."""
    listing = _parse(folder / "kustomization.yaml")
    if len(listing) != 1 or not set(listing[0]) <= _PLAIN_KEYS:
        raise ManifestError(f"{folder.name}/kustomization.yaml may contain only {', '.join(sorted(_PLAIN_KEYS))}")
    documents: list[MutableDocument] = []
    for name in listing[0]["resources"]:
        path = folder / name
        documents += load(path) if path.is_dir() else _parse(path)
    return documents


def _parse(path: Path) -> list[MutableDocument]:
    with path.open("rb") as file:
        data = file.read(MAX_FILE_BYTES + 1)
    if len(data) > MAX_FILE_BYTES:
        raise ManifestError(f"{path.name} is larger than {MAX_FILE_BYTES} bytes")
    documents = list(yaml.load_all(data, getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    if not all(isinstance(document, dict) and "kind" in document for document in documents):
        raise ManifestError(f"{path.name} contains something that is not a Kubernetes object")
    return documents


def install(documents: list[MutableDocument], options: Options) -> list[MutableDocument]:
    """Apply `options` to `documents` in place, and return them together with the optional components."""
    if options.monitor is not None:
        monitoring = _allow_prometheus(load(MONITORING), *options.monitor.split("/"))
        for document in monitoring:
            document["metadata"]["labels"].update(labels(options.monitor_labels))
        documents = [*documents, *monitoring]
    if options.backup is not None:
        documents = [*documents, *load(BACKUP)]
    for document in documents:
        if document["kind"] == "ClusterRoleBinding":
            _edit_binding(document, options)
        _move(document, options.namespace)
        if document["kind"] == "CronJob":
            _edit_backup(document["spec"], options)
        # Only the backup job has a separate claim. Those of the nodes are templates in the StatefulSet.
        elif document["kind"] == "PersistentVolumeClaim":
            _edit_pvc(document["spec"], options.backup_storage_class, options.backup_storage_size)
        elif document["kind"] == "StatefulSet":
            _edit_nodes(document["spec"], options)
        elif document["kind"] == "Deployment":
            _edit_control(document["spec"]["template"]["spec"], options)
        elif document["kind"] == "NetworkPolicy":
            _edit_network_policy(document["metadata"]["name"], document["spec"], options)
        elif options.kms and (document["kind"], document["metadata"]["name"]) == ("ServiceAccount", "safe-node"):
            kms_plugin.add_to_service_account(document["metadata"], options.kms)
    return documents


def _edit_binding(binding: MutableDocument, options: Options) -> None:
    """Withdraw the permission to restart workloads. The binding stays, because `kubectl apply` deletes no object."""
    if binding["metadata"]["name"] == RESTART_ROLE and not options.restart_workloads:
        binding["subjects"] = []


def _edit_network_policy(name: str, spec: MutableDocument, options: Options) -> None:
    """Open the webhook's port in the policy of safe-control, and the KMS plugin's egress in that of the nodes."""
    if name == CONTROL and options.webhook_port:
        # The other ports stay open for the pods that still serve on them during the rollout.
        spec["ingress"][0]["ports"].append({"port": options.webhook_port, "protocol": "TCP"})
    elif name == "safe-node" and options.kms:
        kms_plugin.add_to_policy(spec, options.kms)


def render(documents: list[MutableDocument]) -> str:
    """Serialize objects as one YAML stream. The output is deterministic, and strings stay strings in every YAML
    version.
    """
    return str(
        yaml.dump_all(documents, Dumper=_Dumper, explicit_start=len(documents) > 1, sort_keys=False, width=1 << 16)
    )


class _Dumper(yaml.SafeDumper):
    """Also quotes strings that only kubectl would read as another type, such as y, n, 1e3 and 0o7."""

    def represent_text(self, text: str) -> Any:
        return self.represent_scalar("tag:yaml.org,2002:str", text, "'" if _OTHER_TYPE.fullmatch(text) else None)


_Dumper.add_representer(str, _Dumper.represent_text)


def peers(replicas: int) -> str:
    """Return SAFE_PEERS. It uses short DNS names, so that it contains neither the namespace nor the cluster domain."""
    return ",".join(f"{pod}={pod}.safe-peers:{PEER_PORT}" for pod in pod_names(replicas))


def webhook(name: str, kind: str = MUTATING) -> MutableDocument:
    """Return the webhook configuration with this name and kind, without the CA that a running store adds. The name
    tells the store's namespace: it is `raftsafe` for the default one, and `raftsafe-NAMESPACE` for any other.
    """
    namespace = NAMESPACE if name == WEBHOOK else name.removeprefix(f"{WEBHOOK}-")
    documents = install(load(), Options(namespace=namespace))
    (configuration,) = (document for document in documents if document["kind"] == kind)
    return configuration


def _move(document: MutableDocument, namespace: str) -> None:
    """Move an object to `namespace`. A cluster-scoped one gets the namespace in its name, so that two stores do not
    collide.
    """
    if namespace == NAMESPACE:
        return
    metadata = document["metadata"]
    if document["kind"] == "Namespace":
        metadata["name"] = namespace
    elif "namespace" in metadata:
        metadata["namespace"] = namespace
    elif document["kind"] != _DEFINITION:
        metadata["name"] = installed_name(metadata["name"], namespace)
    _update_references(document, namespace)
    pod = document.get("spec", {}).get("template", {}).get("spec", {})
    if pod.get("priorityClassName") == PRIORITY_CLASS:
        pod["priorityClassName"] = installed_name(PRIORITY_CLASS, namespace)


def _update_references(document: MutableDocument, namespace: str) -> None:
    """Update an object's references to the installation's other objects, after they have moved to `namespace`."""
    reference = document.get("roleRef", {})
    if reference.get("kind") == "ClusterRole" and reference["name"].startswith("raftsafe"):
        reference["name"] = installed_name(reference["name"], namespace)
    for subject in document.get("subjects", ()):
        if subject.get("namespace") == NAMESPACE:
            subject["namespace"] = namespace
    for rule in document.get("rules") or ():
        if "mutatingwebhookconfigurations" in rule.get("resources", ()):
            rule["resourceNames"].append(installed_name(WEBHOOK, namespace))
    for hook in document.get("webhooks", ()):
        hook["clientConfig"]["service"]["namespace"] = namespace
        _update_selector(hook["namespaceSelector"], namespace)
        # The packaged webhook serves the namespaces that have no store label. Those belong to the cluster's first store
        # (controller/webhook.py), so this one serves only the namespaces whose label names it.
        for expression in hook["namespaceSelector"]["matchExpressions"]:
            if expression["key"] == STORE_LABEL:
                expression.update(operator="In", values=[namespace])
    spec = document.get("spec", {})
    # The queries of a PrometheusRule select metrics by namespace.
    for rule in (rule for group in spec.get("groups", ()) for rule in group["rules"]):
        rule["expr"] = rule["expr"].replace(f'namespace="{NAMESPACE}"', f'namespace="{namespace}"')
    if document["kind"] == "ValidatingAdmissionPolicy":
        _update_policy(spec, namespace)
    elif document["kind"] == "ValidatingAdmissionPolicyBinding":
        spec["policyName"] = installed_name(spec["policyName"], namespace)


def _update_policy(spec: MutableDocument, namespace: str) -> None:
    """Replace the default namespace in an admission policy's selector, and in a variable that has it as a string."""
    _update_selector(spec["matchConstraints"].get("namespaceSelector", {}), namespace)
    for variable in spec.get("variables", ()):
        if variable["expression"] == f"'{NAMESPACE}'":
            variable["expression"] = f"'{namespace}'"


def _update_selector(selector: MutableDocument, namespace: str) -> None:
    """Replace the default namespace with `namespace` in a namespace selector."""
    for expression in selector.get("matchExpressions", ()):
        if "values" in expression:
            expression["values"] = [namespace if value == NAMESPACE else value for value in expression["values"]]


def _allow_prometheus(documents: list[MutableDocument], namespace: str, account: str) -> list[MutableDocument]:
    """Give the Prometheus with this namespace and service account access in the monitoring objects."""
    for document in documents:
        for subject in document.get("subjects", ()):
            subject.update(namespace=namespace, name=account)
        if document["kind"] == "NetworkPolicy":
            # The policy has exactly one ingress rule, with exactly one source.
            ((source,),) = (rule["from"] for rule in document["spec"]["ingress"])
            source["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"] = namespace
    return documents


def _edit_user(pod: MutableDocument, options: Options) -> None:
    """Remove the pod's fixed user and group if the platform assigns them, as OpenShift does."""
    if options.assigned_user:
        for key in ("runAsUser", "runAsGroup", "fsGroup"):
            del pod["securityContext"][key]


def _edit_control(pod: MutableDocument, options: Options) -> None:
    """Apply the options to the pod spec of safe-control, which runs the webhook and the controller."""
    _edit_user(pod, options)
    if options.kms:
        kms_plugin.add_to_client(pod)
    if options.control_image is not None:
        for container in _containers_of_image(pod, CONTROL_IMAGE):
            container["image"] = options.control_image
    if options.sidecar_image is not None:
        _variable(pod, SIDECAR)["value"] = options.sidecar_image
    if options.replace_after is not None:
        _variable(pod, "SAFE_REPLACE_AFTER")["value"] = options.replace_after
    if options.vault_json:
        pod["containers"][0]["env"].append({"name": "SAFE_VAULT_JSON", "value": "true"})
    if options.webhook_port is not None:
        _variable(pod, "SAFE_WEBHOOK_PORT")["value"] = str(options.webhook_port)
        (port,) = pod["containers"][0]["ports"]
        port["containerPort"] = options.webhook_port


def _edit_nodes(spec: MutableDocument, options: Options) -> None:
    pod = spec["template"]["spec"]
    _edit_user(pod, options)
    spec["replicas"] = options.replicas
    _variable(pod, "SAFE_PEERS")["value"] = peers(options.replicas)
    if options.quota:
        pod["containers"][0]["env"].append({"name": "SAFE_QUOTA", "value": options.quota})
    _variable(pod, REQUIRE_POD_TOKENS)["value"] = str(options.require_pod_tokens).lower()
    _variable(pod, STRICT_REVEAL)["value"] = str(options.strict_reveal).lower()
    if options.image is not None:
        for container in _containers_of_image(pod, NODE_IMAGE):
            container["image"] = options.image
    (claim,) = spec["volumeClaimTemplates"]
    _edit_pvc(claim["spec"], options.storage_class, options.storage_size)
    if options.ephemeral:
        del spec["volumeClaimTemplates"], spec["persistentVolumeClaimRetentionPolicy"]
        pod["volumes"].append({"name": claim["metadata"]["name"], "emptyDir": {"sizeLimit": "1Gi"}})
    if options.kms:
        kms_plugin.add_to_pod(pod, options.kms)


def _edit_pvc(spec: MutableDocument, storage_class: str | None, size: str | None) -> None:
    if storage_class is not None:
        spec["storageClassName"] = storage_class
    if size is not None:
        spec["resources"]["requests"].update(storage=size)


def _edit_backup(spec: MutableDocument, options: Options) -> None:
    spec["schedule"] = options.backup
    if options.backup_time_zone is not None:
        spec["timeZone"] = options.backup_time_zone
    pod = spec["jobTemplate"]["spec"]["template"]["spec"]
    _edit_user(pod, options)
    if options.kms:
        kms_plugin.add_to_client(pod)
    (container,) = _containers_of_image(pod, NODE_IMAGE)
    if options.image is not None:
        container["image"] = options.image
    if options.backup_keep is not None:
        command = container["command"]
        command[command.index("--keep") + 1] = str(options.backup_keep)


def _containers_of_image(pod: MutableDocument, repository: str) -> Iterator[MutableDocument]:
    """Yield the pod's containers that use this image repository. Raise ManifestError if there is none."""
    containers = [container for key in ("initContainers", "containers") for container in pod.get(key, ())]
    containers = [container for container in containers if container["image"].rpartition(":")[0] == repository]
    if not containers:
        raise ManifestError(f"no container runs {repository}")
    yield from containers


def _variable(pod: MutableDocument, name: str) -> MutableDocument:
    """Return the first container's environment variable with this name, which must occur exactly once."""
    entries = [variable for variable in pod["containers"][0]["env"] if variable["name"] == name]
    if len(entries) != 1:
        raise ManifestError(f"the container sets {name} {len(entries)} times, not once")
    entry: MutableDocument = entries[0]
    return entry
