"""Reads a node's settings from the environment, and validates them before anything starts.

The defaults suit a pod with CPU limits. No other part of a node reads the environment. docs/reference/settings.md
describes the settings that users change, and docs/internals/wiring.md those that the manifests set.

A listen address without a host means all IPv4 and IPv6 addresses. If SAFE_AUDIT_FILE is moved, the node opens the path
again.

safe-control reports through two files. While SAFE_ZONE_REPORT_FILE exists, one zone holds a majority, and the metric
`raftsafe_zone_majority` is 1. While SAFE_VOLUME_REPORT_FILE exists, most nodes would lose their volumes in a restart,
and `raftsafe_restart_trouble` is 1.
"""

import base64
import dataclasses
import ipaddress
import json
import math
import re
from collections.abc import Mapping
from pathlib import Path

from raftsafe.model.errors import DOCS, Fatal
from raftsafe.model.quota import Limit, Resource, parse_quota
from raftsafe.sidecar.settings import duration

SERVICE_ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""Where the kubelet mounts the pod's token and the API server's CA."""
DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
MAX_TOKEN = 16 << 10
"""The maximum size in bytes of a bearer token, the node's own or a caller's. A pod's token has 1 to 2 KiB."""
REVIEW_GRACE_RANGE_SECONDS = (60.0, 86400.0)
"""The range of SAFE_REVIEW_GRACE: from the interval at which tokens are rechecked, to a day, after which an outage is
no longer temporary.
"""


@dataclasses.dataclass(frozen=True)
class Address:
    """A host and port to listen on or connect to. An empty host means all IPv4 and IPv6 addresses."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str, *, listen: bool = False) -> Address:
        """Parse host:port or [IPv6]:port. With `listen`, the host can be omitted. Raises Fatal."""
        written, colon, port = text.rpartition(":")
        host = written.strip("[]")
        try:
            if ":" in host:
                ipaddress.IPv6Address(host)
            if colon and (host or (listen and not written)) and port.isdigit() and int(port) <= 65535:
                return cls(host, int(port))
        except ValueError:
            pass
        raise Fatal(f"{text!r} is not host:port", hint="for example, 10.0.0.1:8300 or [fd00::1]:8300")

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclasses.dataclass(frozen=True)
class Settings:
    """The settings of one node. Durations are in seconds."""

    name: str
    peers: Mapping[str, Address]
    data_dir: Path
    identity_dir: Path
    peer_template: str = ""
    """The address of pods that are not in `peers`, with {name} for the pod's name."""
    cluster: str = "raftsafe"
    """A name that all nodes share, and that is bound into all encrypted data."""
    namespace: str = ""
    """The namespace of the identity Secret. Empty if the node does not maintain one."""
    kms_socket: Path | None = None
    """The socket of the KMS plugin. It requires `namespace`."""
    peer_listen: Address = Address("", 8300)
    delivery_listen: Address = Address("", 8400)
    admin_listen: Address = Address("", 8500)
    server_names: tuple[str, ...] = ("localhost", "127.0.0.1", "::1")
    issuers: tuple[str, ...] = ()
    """The accepted token issuers. Empty for any that the API server accepts."""
    audience: str = "raftsafe"
    admin_audience: str = "raftsafe-admin"
    api_server: str = ""
    api_ca: Path | None = SERVICE_ACCOUNT_DIR / "ca.crt"
    api_token: Path = SERVICE_ACCOUNT_DIR / "token"
    review_grace: float = 3600.0
    """How long new sidecars are admitted while the API server is down."""
    require_pod_tokens: bool = True
    admin_socket: Path | None = None
    admin_rate: int = 5000
    """Each caller's rate limit, in cost units per second."""
    audit_file: Path | None = None
    zone_report_file: Path | None = None
    heartbeat: float = 0.05
    """The interval between the heartbeats that the Raft leader sends."""
    election_min: float = 0.25
    """A CPU limit throttles in periods of 0.1 s, and a timeout below two of them would replace healthy leaders."""
    election_max: float = 0.5
    disk_stall: float = 1.0
    """How long the disk can stall before the node gives up leadership and readiness."""
    snapshot_bytes: int = 64 << 20
    """The size of the Raft log at which the node writes a snapshot."""
    level_after: float = 6 * 3600.0
    """The wait before a new storage level is used."""
    retire_after: float = 3600.0
    """The minimum time that a rotated key is kept."""
    erase_every: float = 60.0
    """The interval between snapshots that erase purged values."""
    scrub_every: float = 60.0
    """The interval between checks for corruption."""
    quota: Mapping[Resource, Limit] = dataclasses.field(default_factory=dict)
    log_level: str = "INFO"
    volume_report_file: Path | None = None
    strict_reveal: bool = True
    """Whether reading or comparing a value also needs the verb `create`, which no read-only role has."""

    def __post_init__(self) -> None:
        """Raise Fatal, naming the variable, if a setting is invalid or contradicts another."""
        if not DNS_LABEL.fullmatch(self.name):
            raise Fatal(f"SAFE_NAME {self.name!r} is not a DNS label")
        if self.name not in self.peers:
            raise Fatal(f"SAFE_PEERS does not include this node, {self.name}")
        if not self.heartbeat * 3 < self.election_min < self.election_max:
            raise Fatal(
                "SAFE_ELECTION must be MIN:MAX with 3 x SAFE_HEARTBEAT < MIN < MAX",
                hint="with a shorter minimum, one late heartbeat replaces a healthy leader",
            )
        if self.peer_template:
            if "{name}" not in self.peer_template:
                raise Fatal("SAFE_PEER_TEMPLATE must contain {name}", hint="for example {name}.safe-peers:8300")
            Address.parse(self.peer_template)
        if self.kms_socket and not self.namespace:
            raise Fatal("SAFE_KMS_SOCKET needs SAFE_NAMESPACE", hint="the KMS encrypts the Secret in that namespace")
        if self.admin_rate < 1:
            hint = f"cost units per second; see {DOCS}/reference/api.md"
            raise Fatal("SAFE_ADMIN_RATE must be a positive integer", hint=hint)
        if self.snapshot_bytes < 1 << 16:
            raise Fatal("SAFE_SNAPSHOT_BYTES below 65536 would snapshot on every write")
        for key, seconds in {
            "SAFE_DISK_STALL": self.disk_stall,
            "SAFE_LEVEL_AFTER": self.level_after,
            "SAFE_RETIRE_AFTER": self.retire_after,
            "SAFE_ERASE_EVERY": self.erase_every,
            "SAFE_SCRUB_EVERY": self.scrub_every,
        }.items():
            if not 0 <= seconds < math.inf:
                raise Fatal(f"{key} must be a non-negative number of seconds")
        min_grace, max_grace = REVIEW_GRACE_RANGE_SECONDS
        if not min_grace <= self.review_grace <= max_grace:
            raise Fatal(
                f"SAFE_REVIEW_GRACE must be {min_grace:.0f} to {max_grace:.0f} seconds",
                hint="how long new streams are accepted while the API server confirms no tokens; the default is one "
                "hour",
            )

    def address_of(self, name: str) -> Address | None:
        """Return the peer address of the pod `name`, or None if neither the peers nor the template give one."""
        if name in self.peers or not self.peer_template:
            return self.peers.get(name)
        return Address.parse(self.peer_template.replace("{name}", name))


def _infer_peer_template(peers: Mapping[str, Address]) -> str:
    """Return the template that all peer addresses follow, as those of a StatefulSet do, or "" if there is none."""
    templates = {
        str(Address("{name}" + address.host.removeprefix(name), address.port)) for name, address in peers.items()
    }
    fits = all(address.host.startswith(f"{name}.") for name, address in peers.items())
    return templates.pop() if fits and len(templates) == 1 else ""


def pod_names(pod: str, count: int) -> list[str]:
    """Return the names of the first `count` pods of the StatefulSet that `pod` belongs to."""
    prefix = pod.rpartition("-")[0]
    return [f"{prefix}-{ordinal}" for ordinal in range(count)]


def _peers_up_to(name: str, template: str) -> dict[str, Address]:
    """Return the addresses of this pod and of those with lower ordinals in its StatefulSet.

    This pod must connect to them even if SAFE_PEERS was written for fewer pods. The result is empty without a template,
    or if the name does not end in an ordinal below 1000.
    """
    prefix, _, ordinal = name.rpartition("-")
    if not template or not prefix or not re.fullmatch(r"0|[1-9]\d{0,2}", ordinal):
        return {}
    names = pod_names(name, int(ordinal) + 1)
    return {pod: Address.parse(template.replace("{name}", pod)) for pod in names}


def _parse_peers(text: str) -> dict[str, Address]:
    """Parse SAFE_PEERS, a comma-separated list of name=host:port. Raises Fatal."""
    peers: dict[str, Address] = {}
    for item in filter(None, (part.strip() for part in text.split(","))):
        name, equals, address = item.partition("=")
        if not equals:
            raise Fatal(f"SAFE_PEERS: {item!r} is not name=host:port")
        if not DNS_LABEL.fullmatch(name) or name in peers:
            raise Fatal(f"SAFE_PEERS: {name!r} is not a DNS label, or is listed twice")
        peers[name] = Address.parse(address)
    return peers


def _split_list(text: str) -> tuple[str, ...]:
    return tuple(word.strip() for word in text.split(",") if word.strip())


def _quota(text: str) -> dict[Resource, Limit]:
    try:
        return parse_quota(text)
    except ValueError as error:
        raise Fatal("SAFE_QUOTA is not valid", hint=str(error)) from None


def _seconds(env: Mapping[str, str], key: str, default: float) -> float:
    try:
        return duration.seconds(env[key]) if key in env else default
    except ValueError:
        raise Fatal(f"{key} must be a number of seconds, or a duration such as 1h30m") from None


def _is_on(env: Mapping[str, str], key: str) -> bool:
    """Return whether a protection is on, which it is unless its variable is false."""
    if (text := env.get(key, "").lower()) not in ("", "true", "false"):
        raise Fatal(f"{key} must be true or false")
    return text != "false"


def _path(env: Mapping[str, str], key: str, default: Path | None) -> Path | None:
    return Path(env[key]) if env.get(key) else default


def _listen(env: Mapping[str, str], key: str, default: Address) -> Address:
    return Address.parse(env[key], listen=True) if env.get(key) else default


def own_issuer(path: Path) -> str:
    """Return the issuer of this pod's own token, so that nobody has to configure it. Raises Fatal.

    The token is not verified: anyone who can replace it is the kubelet, or could set SAFE_ISSUER as well.
    """
    try:
        # A JWT is header.claims.signature, each in URL-safe base64 without padding.
        claims = path.read_bytes()[:MAX_TOKEN].split(b".")[1]
        issuer = json.loads(base64.urlsafe_b64decode(claims + b"=" * (-len(claims) % 4)))["iss"]
    except OSError, ValueError, LookupError, TypeError:
        issuer = None
    if not isinstance(issuer, str) or not issuer.startswith("https://"):
        raise Fatal(
            f"{path} does not contain a token with an https issuer",
            hint="it must be a service account token, and the API server's --service-account-issuer must be an https "
            "URL",
        )
    return issuer


def _api_server(env: Mapping[str, str]) -> str:
    """Return the API server's URL from SAFE_API_SERVER, or from the variables that every pod has. Raises Fatal."""
    url = env.get("SAFE_API_SERVER", "")
    if not url and (host := env.get("KUBERNETES_SERVICE_HOST")):
        port = env.get("KUBERNETES_SERVICE_PORT_HTTPS", "443")
        if not (port.isascii() and port.isdigit()):
            raise Fatal("KUBERNETES_SERVICE_PORT_HTTPS is not a port", hint="set SAFE_API_SERVER to https://host:port")
        url = f"https://{Address(host, int(port))}"
    if not url.startswith("https://"):
        raise Fatal(
            "SAFE_API_SERVER is not an https address" + ("" if url else ", and this is not a pod"),
            hint="it is used to check permissions and revoked tokens: set it to https://host:port",
        )
    return url.rstrip("/")


def load(env: Mapping[str, str]) -> Settings:
    """Return the settings from the SAFE_* variables. Raises Fatal with a message that names the invalid variable."""
    for key in ("SAFE_NAME", "SAFE_PEERS", "SAFE_DATA_DIR", "SAFE_IDENTITY_DIR"):
        if not env.get(key):
            raise Fatal(f"{key} is not set", hint=f"see {DOCS}/reference/settings.md")
    low, _, high = env.get("SAFE_ELECTION", "0.25:0.5").partition(":")
    try:
        election = duration.seconds(low), duration.seconds(high)
        snapshot_bytes = int(env.get("SAFE_SNAPSHOT_BYTES", str(64 << 20)))
        admin_rate = int(env.get("SAFE_ADMIN_RATE", "5000"))
    except ValueError:
        message = "SAFE_ELECTION must be MIN:MAX in seconds, SAFE_SNAPSHOT_BYTES and SAFE_ADMIN_RATE integers"
        raise Fatal(message) from None
    peers = _parse_peers(env["SAFE_PEERS"])
    template = env.get("SAFE_PEER_TEMPLATE") or _infer_peer_template(peers)
    # The required fields get placeholders, because only the defaults of the others are read.
    defaults = Settings("x", {"x": Address("x", 1)}, Path(), Path())
    api_token = _path(env, "SAFE_API_TOKEN_FILE", None) or defaults.api_token
    issuers = _split_list(env.get("SAFE_ISSUER", ""))
    # Without SAFE_ISSUER, the node trusts the issuer of its own token, so fail now if that cannot be read.
    if not issuers:
        own_issuer(api_token)
    return Settings(
        name=env["SAFE_NAME"],
        peers={**_peers_up_to(env["SAFE_NAME"], template), **peers},
        peer_template=template,
        data_dir=Path(env["SAFE_DATA_DIR"]),
        identity_dir=Path(env["SAFE_IDENTITY_DIR"]),
        cluster=env.get("SAFE_CLUSTER", defaults.cluster),
        namespace=env.get("SAFE_NAMESPACE", ""),
        kms_socket=_path(env, "SAFE_KMS_SOCKET", None),
        server_names=_split_list(env.get("SAFE_SERVER_NAMES", "")) or defaults.server_names,
        issuers=issuers,
        api_server=_api_server(env),
        api_ca=_path(env, "SAFE_API_CA", defaults.api_ca),
        api_token=api_token,
        review_grace=_seconds(env, "SAFE_REVIEW_GRACE", defaults.review_grace),
        require_pod_tokens=_is_on(env, "SAFE_REQUIRE_POD_TOKENS"),
        strict_reveal=_is_on(env, "SAFE_STRICT_REVEAL"),
        admin_socket=_path(env, "SAFE_ADMIN_SOCKET", None),
        admin_rate=admin_rate,
        audit_file=_path(env, "SAFE_AUDIT_FILE", None),
        zone_report_file=_path(env, "SAFE_ZONE_REPORT_FILE", None),
        volume_report_file=_path(env, "SAFE_VOLUME_REPORT_FILE", None),
        heartbeat=_seconds(env, "SAFE_HEARTBEAT", defaults.heartbeat),
        election_min=election[0],
        election_max=election[1],
        disk_stall=_seconds(env, "SAFE_DISK_STALL", defaults.disk_stall),
        snapshot_bytes=snapshot_bytes,
        level_after=_seconds(env, "SAFE_LEVEL_AFTER", defaults.level_after),
        retire_after=_seconds(env, "SAFE_RETIRE_AFTER", defaults.retire_after),
        erase_every=_seconds(env, "SAFE_ERASE_EVERY", defaults.erase_every),
        scrub_every=_seconds(env, "SAFE_SCRUB_EVERY", defaults.scrub_every),
        quota=_quota(env.get("SAFE_QUOTA", "")),
        log_level=env.get("SAFE_LOG_LEVEL", defaults.log_level),
        peer_listen=_listen(env, "SAFE_PEER_LISTEN", defaults.peer_listen),
        delivery_listen=_listen(env, "SAFE_DELIVERY_LISTEN", defaults.delivery_listen),
        admin_listen=_listen(env, "SAFE_ADMIN_LISTEN", defaults.admin_listen),
    )
