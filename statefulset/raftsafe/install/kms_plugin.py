"""Validate the KMS plugin that `safe install --kms` describes, and add it to the manifests.

The plugin is a container that the user provides. It connects a store node to a key management service (KMS), and the
node reaches it through a Unix socket on a shared volume. A parameter named `pod` is a pod's `spec`.
"""

import copy
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.install.installation import ADMIN_PORT, KMS_CONTAINER

SOCKET_DIRECTORY: Final = "/run/kms"
SOCKET: Final = f"{SOCKET_DIRECTORY}/kms.sock"
VOLUME: Final = "kms-socket"
_Objects = list[dict[str, Any]]
FIELDS: Final[Mapping[str, Any]] = {
    "image": str,
    "imagePullPolicy": str,
    "command": list[str],
    "args": list[str],
    "env": _Objects,
    "envFrom": _Objects,
    "resources": dict[str, Any],
    "volumeMounts": _Objects,
    "volumes": _Objects,
    "egressPorts": list[int],
    "credentialEndpoints": list[str],
    "serviceAccountAnnotations": dict[str, str],
}
"""The accepted keys and their types. Probes are left out: one that fails with the KMS would make the pod unready."""
OUTSIDE_CONTAINER: Final = ("volumes", "egressPorts", "credentialEndpoints", "serviceAccountAnnotations")
"""The keys that are not fields of the plugin's container."""
RESERVED_VOLUMES: Final = (VOLUME, "run", "api", "data")
"""Names of the pod's own volumes."""
RESERVED_NAME: Final = f"volumes cannot be named {', '.join(RESERVED_VOLUMES)}"
RESERVED_MOUNT: Final = (
    f"it cannot mount the node's own volumes, which contain its keys, or anything at {SOCKET_DIRECTORY}"
)
_TOOL_ANNOTATIONS: Final = ("kubectl.kubernetes.io/", "meta.helm.sh/")
"""Prefixes of the annotations that a tool adds to the objects that it applies."""
PORTS: Final = range(1, 1 << 16)
_OCTET: Final = "(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])"
_PORT: Final = "(6553[0-5]|655[0-2][0-9]|65[0-4][0-9]{2}|6[0-4][0-9]{3}|[1-5][0-9]{4}|[1-9][0-9]{0,3})"
ENDPOINT: Final = re.compile(rf"({_OCTET}(\.{_OCTET}){{3}}|\[([0-9a-fA-F]{{0,4}}:){{2,7}}[0-9a-fA-F]{{0,4}}\]):{_PORT}")
"""One IP address and a port. It is a pattern so that the chart's schema can use it too."""


class Problem(NamedTuple):
    """Why a plugin is not valid."""

    message: str
    key: str | None = None
    """The top-level key whose value the message names as invalid, if any."""


def problem(plugin: object) -> Problem | None:
    """Return why this is not a valid plugin, or None. The API server validates the details."""
    if not isinstance(plugin, dict) or not plugin.get("image"):
        return Problem("it must be a YAML object with the plugin's `image`")
    for key, value in plugin.items():
        if key not in FIELDS:
            is_probe = str(key).endswith("Probe")
            why = "; a probe would take nodes out of service while the KMS is down" if is_probe else ""
            return Problem(f"it accepts only {', '.join(FIELDS)}{why}")
        try:
            msgspec.convert(value, FIELDS[key])
        except msgspec.ValidationError as error:
            return Problem(f"{key}: {error}", key)
    if not all(port in PORTS for port in plugin.get("egressPorts", ())):
        return Problem(f"egressPorts must be {PORTS[0]} to {PORTS[-1]}", "egressPorts")
    if not all(ENDPOINT.fullmatch(endpoint) for endpoint in plugin.get("credentialEndpoints", ())):
        return Problem(
            "credentialEndpoints must be IP addresses with a port, such as 192.0.2.1:80 or '[2001:db8::1]:80'",
            "credentialEndpoints",
        )
    return _volume_problem(plugin)


def _volume_problem(plugin: Mapping[str, Any]) -> Problem | None:
    """Check that the plugin leaves the pod's own volumes alone. "raftsafe.checkKms" in the chart does the same."""
    if any(volume.get("name") in RESERVED_VOLUMES for volume in plugin.get("volumes", ())):
        return Problem(RESERVED_NAME, "volumes")
    for mount in plugin.get("volumeMounts", ()):
        if mount.get("name") in RESERVED_VOLUMES or str(mount.get("mountPath")).rstrip("/") == SOCKET_DIRECTORY:
            return Problem(RESERVED_MOUNT)
    return None


def add_to_pod(pod: dict[str, Any], plugin: Mapping[str, Any]) -> None:
    """Add the plugin to the store's pod as a native sidecar, and give every container access to its socket. The plugin
    is the first init container, so that it already runs when the `identity` container starts.
    """
    mount = {"name": VOLUME, "mountPath": SOCKET_DIRECTORY}
    given = copy.deepcopy({key: value for key, value in plugin.items() if value})
    for container in (*pod["initContainers"], *pod["containers"]):
        container["env"].insert(0, {"name": "SAFE_KMS_SOCKET", "value": SOCKET})
        container["volumeMounts"].insert(0, dict(mount))
    socket_volume = {"name": VOLUME, "emptyDir": {"medium": "Memory", "sizeLimit": "16Mi"}}
    pod["volumes"] = [socket_volume, *pod["volumes"], *given.get("volumes", ())]
    sidecar = {
        "name": KMS_CONTAINER,
        "restartPolicy": "Always",
        "securityContext": copy.deepcopy(pod["containers"][0]["securityContext"]),
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "256Mi"}},
        "terminationMessagePolicy": "FallbackToLogsOnError",
        **{key: value for key, value in given.items() if key not in OUTSIDE_CONTAINER},
        "volumeMounts": [mount, *given.get("volumeMounts", ())],
    }
    pod["initContainers"].insert(0, sidecar)


def found_in(
    pod: Mapping[str, Any], account: Mapping[str, Any], egress: Sequence[Mapping[str, Any]]
) -> dict[str, Any] | None:
    """Return the plugin that was added to the store's pod and service account, or None. `egress` has the rules that
    were added to the nodes' NetworkPolicy.
    """
    sidecar = next((each for each in pod.get("initContainers", ()) if each["name"] == KMS_CONTAINER), None)
    if sidecar is None:
        return None
    annotations = account.get("metadata", {}).get("annotations", {})
    plugin = {
        **{key: value for key, value in sidecar.items() if key in FIELDS},
        "volumeMounts": [mount for mount in sidecar["volumeMounts"] if mount["name"] != VOLUME],
        "volumes": _volumes_of(sidecar, pod),
        **_destinations(egress),
        "serviceAccountAnnotations": {
            key: value for key, value in annotations.items() if not key.startswith(_TOOL_ANNOTATIONS)
        },
    }
    return {key: value for key, value in plugin.items() if value}


def _volumes_of(sidecar: Mapping[str, Any], pod: Mapping[str, Any]) -> _Objects:
    mounted = {mount["name"] for mount in sidecar["volumeMounts"]} - {VOLUME}
    return [volume for volume in pod["volumes"] if volume["name"] in mounted]


def _destinations(egress: Sequence[Mapping[str, Any]]) -> dict[str, list[Any]]:
    """Return the fields from which `add_to_policy` has made these rules."""
    ports = []
    endpoints = []
    for rule in egress:
        numbers = [each["port"] for each in rule.get("ports", ())]
        if "to" not in rule:
            ports += numbers
        elif block := rule["to"][0].get("ipBlock"):
            address = block["cidr"].partition("/")[0]
            host = f"[{address}]" if ":" in address else address
            endpoints += [f"{host}:{number}" for number in numbers]
    return {"egressPorts": ports, "credentialEndpoints": endpoints}


def add_to_client(pod: dict[str, Any]) -> None:
    """Give safe-control or the backup job a second address for the admin API.

    While the plugin keeps exiting, its pod is not ready and leaves the Service safe-admin, although the node works. The
    Service safe-delivery still reaches it.
    """
    container = pod["containers"][0]
    servers = ",".join(f"https://{service}:{ADMIN_PORT}" for service in ("safe-admin", "safe-delivery"))
    others = (variable for variable in container["env"] if variable["name"] != "SAFE_SERVER")
    container["env"] = [{"name": "SAFE_SERVER", "value": servers}, *others]


def add_to_policy(spec: dict[str, Any], plugin: Mapping[str, Any]) -> None:
    """Allow the plugin's egress in the spec of the nodes' NetworkPolicy."""
    if ports := plugin.get("egressPorts"):
        spec["egress"].append({"ports": [{"port": port, "protocol": "TCP"} for port in ports]})
    for endpoint in plugin.get("credentialEndpoints", ()):
        address, _, port = endpoint.rpartition(":")
        cidr = f"{address.strip('[]')}/128" if address.startswith("[") else f"{address}/32"
        spec["egress"].append({"to": [{"ipBlock": {"cidr": cidr}}], "ports": [{"port": int(port), "protocol": "TCP"}]})


def add_to_service_account(metadata: dict[str, Any], plugin: Mapping[str, Any]) -> None:
    """Annotate the nodes' service account, which gives the plugin its workload identity."""
    if annotations := plugin.get("serviceAccountAnnotations"):
        metadata.setdefault("annotations", {}).update(annotations)
