"""Derive from a store's objects the options with which it was installed. It is the inverse of manifests.py. Pure.

The objects are the only record of the options, so this also works for a store of an earlier release.
"""

import dataclasses
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from raftsafe.install import kms_plugin, manifests, released
from raftsafe.install.installation import REPLACE_AFTER, REQUIRE_POD_TOKENS, STRICT_REVEAL, without_digest
from raftsafe.model.kube.documents import Document
from raftsafe.version import VERSION

DEFAULTS: Final[Mapping[str, Any]] = dataclasses.asdict(manifests.Options()) | {
    "storage_size": "4Gi",
    "replace_after": REPLACE_AFTER,
    "webhook_port": 10250,
    "backup_keep": 14,
    "backup_storage_size": "8Gi",
}
"""What the objects say of each option that nobody has chosen."""
_OWN_LABELS: Final = (*manifests.RESERVED_LABELS, "app.kubernetes.io/managed-by")
_RELEASE_IMAGE: Final = re.compile(r"(?P<repository>[^@]+):(?P<version>[0-9]+\.[0-9]+\.[0-9]+)(?P<digest>@.+)?")


@dataclasses.dataclass(frozen=True)
class Objects:
    """The objects that show a store's options, as they were last applied. One that does not exist is empty."""

    nodes: Document
    """The StatefulSet."""
    control: Document
    """The Deployment."""
    node_account: Document
    node_policy: Document
    """The NetworkPolicy of the store nodes."""
    backup_job: Document
    backup_claim: Document
    service_monitor: Document
    prometheus_binding: Document
    """The RoleBinding that names the service account of Prometheus."""
    replicas: int
    """The StatefulSet's current number, which `kubectl scale` changes without an apply."""
    restarts_everywhere: bool


def options(objects: Objects) -> dict[str, Any]:
    """Return the fields of `manifests.Options` that differ from their defaults, with images for this release."""
    found = {
        **dict(_of_nodes(objects)),
        **dict(_of_control(objects)),
        **dict(_images(objects)),
        **dict(_of_backups(objects.backup_job, objects.backup_claim)),
        **dict(_of_monitoring(objects.service_monitor, objects.prometheus_binding)),
    }
    return {name: value for name, value in found.items() if value != DEFAULTS[name]}


def _of_nodes(objects: Objects) -> Iterator[tuple[str, Any]]:
    pod = _pod(objects.nodes)
    variables = _variables(pod)
    # A store that was stopped, or shrunk for a recovery, returns to the size with which it was installed.
    is_shrunk = objects.replicas < manifests.REPLICAS[0]
    yield "replicas", len(variables["SAFE_PEERS"].split(",")) if is_shrunk else objects.replicas
    yield "quota", variables.get("SAFE_QUOTA") or None
    # An earlier release sets these variables only to turn them on, so their absence is no choice.
    yield "strict_reveal", variables.get(STRICT_REVEAL, "").lower() != "false"
    yield "require_pod_tokens", variables.get(REQUIRE_POD_TOKENS, "").lower() != "false"
    yield "assigned_user", "runAsUser" not in pod.get("securityContext", {})
    yield "kms", kms_plugin.found_in(pod, objects.node_account, _added_egress(objects.node_policy))
    if claims := objects.nodes["spec"].get("volumeClaimTemplates"):
        yield from _of_claim("storage", claims[0])
    else:
        yield "ephemeral", True


def _added_egress(policy: Document) -> list[Document]:
    """Return the egress rules that follow the packaged ones."""
    (packaged,) = (
        each for each in manifests.load() if (each["kind"], each["metadata"]["name"]) == ("NetworkPolicy", "safe-node")
    )
    return list(policy.get("spec", {}).get("egress", ())[len(packaged["spec"]["egress"]) :])


def _of_claim(prefix: str, claim: Document) -> Iterator[tuple[str, Any]]:
    yield f"{prefix}_class", claim["spec"].get("storageClassName")
    yield f"{prefix}_size", claim["spec"]["resources"]["requests"]["storage"]


def _of_control(objects: Objects) -> Iterator[tuple[str, Any]]:
    variables = _variables(_pod(objects.control))
    yield "restart_workloads", objects.restarts_everywhere
    yield "vault_json", variables.get("SAFE_VAULT_JSON") == "true"
    if wait := variables.get("SAFE_REPLACE_AFTER"):
        yield "replace_after", wait
    if port := variables.get("SAFE_WEBHOOK_PORT"):
        yield "webhook_port", int(port)


def _images(objects: Objects) -> Iterator[tuple[str, Any]]:
    """Yield the chosen images. One that has the store's release as its tag follows this release, in its repository."""
    control = _pod(objects.control)
    images = {
        ("image", "node"): _pod(objects.nodes)["containers"][0]["image"],
        ("control_image", "control"): control["containers"][0]["image"],
        ("sidecar_image", "sidecar"): _variables(control)[manifests.SIDECAR],
    }
    matches = {key: _RELEASE_IMAGE.fullmatch(image) for key, image in images.items()}
    versions = [match["version"] for match in matches.values() if match]
    store_version = max(versions, key=lambda version: [*map(int, version.split("."))], default="")
    for (field, name), match in matches.items():
        if match and match["version"] == store_version:
            yield field, _in_this_release(name, match)
        else:
            yield field, images[field, name]


def _in_this_release(name: str, image: re.Match[str]) -> str | None:
    """Return this release's image in the repository of `image`, or None if that is the default repository."""
    default = released.image(name) or f"localhost/raftsafe/{name}:{VERSION}"
    default_repository = without_digest(default).rpartition(":")[0]
    if image["repository"] == default_repository:
        return None
    if image["version"] == VERSION:
        return image[0]
    # A mirror keeps the release's digests.
    suffix = default.removeprefix(default_repository) if image["digest"] else f":{VERSION}"
    return image["repository"] + suffix


def _of_backups(job: Document, claim: Document) -> Iterator[tuple[str, Any]]:
    if not job:
        return
    yield "backup", job["spec"]["schedule"]
    yield "backup_time_zone", job["spec"].get("timeZone")
    command = _pod(job["spec"]["jobTemplate"])["containers"][0]["command"]
    if "--keep" in command:
        yield "backup_keep", int(command[command.index("--keep") + 1])
    if claim:
        yield from _of_claim("backup_storage", claim)


def _of_monitoring(monitor: Document, binding: Document) -> Iterator[tuple[str, Any]]:
    if not monitor or not binding.get("subjects"):
        return
    account = binding["subjects"][0]
    yield "monitor", f"{account['namespace']}/{account['name']}"
    labels = monitor["metadata"].get("labels", {})
    yield "monitor_labels", tuple(f"{key}={value}" for key, value in labels.items() if key not in _OWN_LABELS)


def _pod(workload: Document) -> Any:
    return workload["spec"]["template"]["spec"]


def _variables(pod: Document) -> Mapping[str, str]:
    return {each["name"]: each.get("value", "") for each in pod["containers"][0].get("env", ())}
