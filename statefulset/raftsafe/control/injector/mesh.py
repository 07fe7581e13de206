"""Lets the sidecar's connections to the store bypass a service mesh's proxy. Pure.

A mesh may redirect a pod's traffic before its proxy runs, and the proxy may start only after the sidecar is ready. The
connections use TLS and the pod's token either way.

Only a pod that already has a proxy is changed. If the mesh's webhook runs after ours, the API server calls ours again.
By then the mesh has copied the namespace's and its own defaults into the pod, so they are extended and not replaced.

https://istio.io/latest/docs/setup/additional-setup/cni/#compatibility-with-application-init-containers
https://linkerd.io/2/reference/proxy-configuration/
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple


class Mesh(NamedTuple):
    """The names of the containers and settings that a service mesh adds to a pod."""

    proxy: str
    setup: str
    """The init container that redirects traffic if the mesh's CNI plugin is not used."""
    validator: str
    """The init container that tests the CNI plugin's rules."""
    annotation: str
    """The annotation from which the CNI plugin reads the excluded ports."""
    flag: str
    """The option that passes the excluded ports to the `setup` container."""


ISTIO: Final = Mesh(
    "istio-proxy", "istio-init", "istio-validation", "traffic.sidecar.istio.io/excludeOutboundPorts", "-o"
)
LINKERD: Final = Mesh(
    "linkerd-proxy",
    "linkerd-init",
    "linkerd-network-validator",
    "config.linkerd.io/skip-outbound-ports",
    "--outbound-ports-to-ignore",
)
MESHES: Final = (ISTIO, LINKERD)
CONTAINERS: Final = frozenset(name for mesh in MESHES for name in (mesh.proxy, mesh.setup, mesh.validator))


def exclusion_annotations(
    containers: Collection[str], annotations: Mapping[str, str], ports: list[str]
) -> dict[str, str]:
    """Return the annotations that exclude `ports` from each mesh whose proxy is among `containers`."""
    keys = (mesh.annotation for mesh in MESHES if mesh.proxy in containers)
    return {key: _add_ports(annotations.get(key, ""), ports) for key in keys}


def setup_arguments(container: Mapping[str, Any], ports: list[str]) -> list[str]:
    """Return the arguments of a mesh's setup container with `ports` excluded, or [] if no change is needed."""
    flag = next((mesh.flag for mesh in MESHES if mesh.setup == container["name"]), "")
    original = list(container.get("args") or ())
    if not flag or not original:
        return []
    updated = list(original)
    # Extend the last occurrence of the flag, as `FLAG VALUE` or `FLAG=VALUE`. If there is none, append it.
    for position, word in reversed(list(enumerate(original))):
        if word == flag and position + 1 < len(original):
            updated[position + 1] = _add_ports(original[position + 1], ports)
            break
        if word.startswith(f"{flag}="):
            updated[position] = f"{flag}={_add_ports(word.partition('=')[2], ports)}"
            break
    else:
        updated += [flag, ",".join(ports)]
    return updated if updated != original else []


def dns_user(containers: Sequence[Mapping[str, Any]], sidecar_names: Collection[str]) -> int | None:
    """Return the user that the sidecar needs to resolve the store's name, or None if any user can.

    With Istio's CNI plugin and DNS proxying, only the proxy's user can resolve names until the proxy runs. `containers`
    must be in startup order.
    """
    names = [container["name"] for container in containers]
    if ISTIO.validator not in names or ISTIO.proxy not in names:
        return None
    proxy_position = names.index(ISTIO.proxy)
    proxy = containers[proxy_position]
    sidecar_positions = [index for index, name in enumerate(names) if name in sidecar_names]
    captures_dns = {"name": "ISTIO_META_DNS_CAPTURE", "value": "true"} in (proxy.get("env") or ())
    # Any user will do if DNS is not redirected, or if the proxy starts before the sidecar.
    if not captures_dns or proxy_position < min(sidecar_positions, default=0):
        return None
    return (proxy.get("securityContext") or {}).get("runAsUser") or None


def _add_ports(listed: str, ports: list[str]) -> str:
    """Add the missing `ports` to a comma-separated list."""
    present = [word for part in listed.split(",") if (word := part.strip())]
    missing = [port for port in ports if port not in present]
    return ",".join((*present, *missing)) if missing else listed
