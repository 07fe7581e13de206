"""Choose the loopback ports of a development cluster.

The ports are outside the kernel's range for outgoing connections where possible, because a node that is killed and
restarted must find its ports free. For the same reason, a cluster reserves its ports against other clusters: it binds
the UDP ports with the same numbers. That leaves the TCP ports to its nodes, and ends with its process.
"""

import contextlib
import dataclasses
import random
import socket
from pathlib import Path
from typing import Final

from raftsafe.dev.errors import DevError

HOST: Final = "127.0.0.1"
PORTS_PER_NODE: Final = 10
APPLICATIONS_OFFSET: Final = 800
ISSUER_OFFSET: Final = 900
MIN_RANDOM_PORT: Final = 10_000
MAX_ATTEMPTS: Final = 64
_EPHEMERAL_RANGE_FILE: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")


@dataclasses.dataclass(frozen=True)
class NodePorts:
    peer: int
    delivery: int
    admin: int


@dataclasses.dataclass(frozen=True)
class Ports:
    """The ports of all nodes, of the token issuer, and of any sample applications."""

    nodes: tuple[NodePorts, ...]
    issuer: int
    applications: tuple[int, ...] = ()

    def all(self) -> tuple[int, ...]:
        return (*(port for node in self.nodes for port in dataclasses.astuple(node)), self.issuer, *self.applications)


def plan(base: int, nodes: int, applications: int = 0) -> Ports:
    """Lay out the ports from `base`: node i has base + 10 i for peers, the next port for delivery, and the one after
    for the admin API. Application i has base + 800 + i, and the issuer base + 900. Raise DevError.
    """
    if not 1 <= base <= 65535 - ISSUER_OFFSET:
        raise DevError(f"--port {base} is out of range: it must be 0 or 1 to {65535 - ISSUER_OFFSET}", code="port")
    peer_ports = (base + PORTS_PER_NODE * i for i in range(nodes))
    return Ports(
        tuple(NodePorts(port, port + 1, port + 2) for port in peer_ports),
        base + ISSUER_OFFSET,
        tuple(base + APPLICATIONS_OFFSET + i for i in range(applications)),
    )


def taken(ports: Ports) -> list[int]:
    """Return the ports that are in use. All are bound together, so that the others were free at the same time."""
    busy = []
    with contextlib.ExitStack() as stack:
        for port in ports.all():
            listener = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM))
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                listener.bind((HOST, port))
                listener.listen(1)
            except OSError:
                busy.append(port)
    return busy


def _reserve(ports: Ports, reservations: contextlib.ExitStack) -> bool:
    """Reserve the ports until `reservations` is closed, and return whether that succeeded for all of them."""
    for port in ports.all():
        marker = reservations.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        try:
            marker.bind((HOST, port))
        except OSError:
            return False
    return True


def _lowest_ephemeral_port(source: Path) -> int:
    """Return the lowest port for outgoing connections, or Linux's default if it cannot be read."""
    try:
        return int(source.read_text("ascii").split()[0])
    except OSError, ValueError, IndexError:
        return 32768


def choose(
    nodes: int,
    rng: random.Random,
    source: Path = _EPHEMERAL_RANGE_FILE,
    reservations: contextlib.ExitStack | None = None,
    applications: int = 0,
) -> Ports:
    """Choose free ports at random, below the range for outgoing connections if there is room. Raise DevError.

    They stay reserved until `reservations` is closed.
    """
    max_base = _lowest_ephemeral_port(source) - ISSUER_OFFSET - 1
    # If fewer than 1000 choices remain below that range, use ports inside it too.
    if max_base < MIN_RANDOM_PORT + 1000:
        max_base = 65535 - ISSUER_OFFSET
    for _ in range(MAX_ATTEMPTS):
        candidate = plan(rng.randrange(MIN_RANDOM_PORT, max_base), nodes, applications)
        with contextlib.ExitStack() as attempt:
            # Reserve first, because `taken` briefly binds the ports, which a restarting node may need.
            if _reserve(candidate, attempt) and not taken(candidate):
                if reservations is not None:
                    reservations.push(attempt.pop_all())
                return candidate
    raise DevError(
        f"could not find {len(candidate.all())} free ports on {HOST} in {MAX_ATTEMPTS} attempts", code="port"
    )


def select(
    base: int, nodes: int, rng: random.Random, reservations: contextlib.ExitStack | None = None, applications: int = 0
) -> Ports:
    """Return the ports for `--port BASE`, where 0 means any free ports. Raise DevError if one is in use."""
    if base == 0:
        return choose(nodes, rng, reservations=reservations, applications=applications)
    planned = plan(base, nodes, applications)
    if busy := taken(planned):
        which = f"port {busy[0]}" if len(busy) == 1 else f"ports {', '.join(map(str, busy))}"
        verb = "is" if len(busy) == 1 else "are"
        raise DevError(
            f"{which} on {HOST} {verb} in use: choose another range with --port BASE, or any free ports with --port 0",
            code="port_in_use",
        )
    if reservations is not None:
        _reserve(planned, reservations)  # the user's choice stands even if another program has a UDP port
    return planned
