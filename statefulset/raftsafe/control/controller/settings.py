"""Settings of `safe-control run`, read once from the environment.

The addresses default to the store's Services in SAFE_NAMESPACE. With the default of SAFE_SERVER_TEMPLATE, the check
before a store node is stopped connects to the pod's IP address, and expects that host name in the node's certificate. A
replica without access to the API server asks at SAFE_REPLICAS_ADDRESS whether another one works.

The init container `safe-control identity` reads SAFE_DATA_DIR, SAFE_IDENTITY_DIR, SAFE_CLUSTER and SAFE_KMS_SOCKET
instead, which mean the same as for a node.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from raftsafe.install.installation import (
    CONTROL,
    REPLACE_AFTER,
    REPLACE_AFTER_PATTERN,
    WEBHOOK_PORT,
    admin_url,
    delivery_address,
    pod_admin_url,
    service_host,
)
from raftsafe.kube.endpoint import ACCOUNT
from raftsafe.sidecar.settings import duration
from raftsafe.version import DOCS


class SettingsError(Exception):
    """A setting is missing or invalid. The message is one line that names the variable."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The configuration of one replica."""

    name: str
    """The replica's identity in the leader election."""
    namespace: str
    image: str
    """The sidecar's image, to which `pull_policy` and `pull_secrets` apply."""
    nodes: str
    """The store's delivery addresses, as sidecars dial them."""
    server: str
    """The store's admin URLs, separated by commas."""
    each_server: str
    """The admin URL of a single node, with {name} in place of its pod's name."""
    ca_file: Path
    token_file: Path
    service: str
    """The DNS name at which the API server calls the webhook."""
    port: int = WEBHOOK_PORT
    account: Path = ACCOUNT
    """The directory with the service account's credentials."""
    vault_json: bool = False
    """Whether the files of Vault annotations always contain JSON."""
    replace_after: float | None = None
    """How many seconds a Kubernetes node must be down before its member is replaced. None means never."""
    pull_policy: str = "IfNotPresent"
    pull_secrets: tuple[str, ...] = ()
    replicas: tuple[str, int] | None = None
    """The host and port of the Service that leads to the ready replicas."""


def load(env: Mapping[str, str]) -> Settings:
    """Read and validate the settings. Raises SettingsError."""
    needed = ("SAFE_NAME", "SAFE_NAMESPACE", "SAFE_SIDECAR_IMAGE", "SAFE_CA_FILE", "SAFE_TOKEN_FILE")
    if missing := [key for key in needed if not env.get(key)]:
        raise SettingsError(f"{', '.join(missing)} not set; see {DOCS}/reference/settings.md")
    namespace = env["SAFE_NAMESPACE"]
    port = env.get("SAFE_WEBHOOK_PORT") or str(WEBHOOK_PORT)
    if not port.isascii() or not port.isdigit() or not 0 <= int(port) <= 65535:
        raise SettingsError("SAFE_WEBHOOK_PORT is not a port number")
    if env.get("SAFE_VAULT_JSON", "") not in ("", "true", "false"):
        raise SettingsError("SAFE_VAULT_JSON must be true or false")
    wait = env.get("SAFE_REPLACE_AFTER") or REPLACE_AFTER
    if len(wait) > duration.MAX_LENGTH or not REPLACE_AFTER_PATTERN.fullmatch(wait):
        raise SettingsError("SAFE_REPLACE_AFTER must be a duration such as 90s, 15m or 2h, or off")
    if (policy := env.get("SAFE_SIDECAR_PULL_POLICY") or "IfNotPresent") not in ("Always", "IfNotPresent", "Never"):
        raise SettingsError("SAFE_SIDECAR_PULL_POLICY must be Always, IfNotPresent or Never")
    return Settings(
        name=env["SAFE_NAME"],
        namespace=namespace,
        image=env["SAFE_SIDECAR_IMAGE"],
        nodes=env.get("SAFE_NODES") or delivery_address(namespace),
        server=env.get("SAFE_SERVER") or admin_url(namespace),
        each_server=env.get("SAFE_SERVER_TEMPLATE") or pod_admin_url("{name}", namespace),
        ca_file=Path(env["SAFE_CA_FILE"]),
        token_file=Path(env["SAFE_TOKEN_FILE"]),
        service=env.get("SAFE_WEBHOOK_SERVICE") or service_host(CONTROL, namespace),
        port=int(port),
        account=Path(env.get("SAFE_ACCOUNT_DIR") or ACCOUNT),
        vault_json=env.get("SAFE_VAULT_JSON") == "true",
        replace_after=None if wait == "off" else duration.seconds(wait),
        pull_policy=policy,
        pull_secrets=tuple(env.get("SAFE_SIDECAR_PULL_SECRETS", "").replace(",", " ").split()),
        replicas=_replicas(env.get("SAFE_REPLICAS_ADDRESS", "")),
    )


def _replicas(address: str) -> tuple[str, int] | None:
    if not address:
        return None
    match = re.fullmatch(r"([\w-]{1,63}(?:\.[\w-]{1,63})*):([0-9]{1,5})", address, re.ASCII)
    if match is None or int(match[2]) > 65535:
        raise SettingsError("SAFE_REPLICAS_ADDRESS must have the form HOST:PORT")
    return match[1], int(match[2])
