"""Three nodes and many sidecars as real processes. Any node can be disconnected by dropping its packets.

Each link has its own address: sidecars dial node i at 127.20.0.1+i, and node j dials it at 127.10+j.0.1+i.
Administrators use its port. The firewall rules exist only in the test's own network namespace.
"""

import json
import subprocess
import time
from collections.abc import Iterable
from typing import Any, Final

from raftsafe.dev.chaos.history import Secret
from raftsafe.dev.harness import DevCluster, Options, Workload
from raftsafe.model.api import routes

SET: Final = Secret("demo/set", ("user", "password", "host", "ca"), ("demo/*",))
"""The marker set: four fields that belong together, in every pod."""
COMMON: Final = Secret("demo/common", ("value",), ("demo/*",))
DIALED: Final = 900
"""Node j dials this port + j, which leads on from its own addresses alone. Nodes tell each other where they have reached
a third one; a link by such an address would be cut with another pair's."""


def own(pod: str) -> Secret:
    """What only one pod has."""
    return Secret(f"demo/own-{pod}", ("value",), (f"demo/{pod}",))


def peer(dialer: int, dialed: int) -> str:
    return f"127.{10 + dialer}.0.{1 + dialed}"


def listener(node: int) -> str:
    return f"127.20.0.{1 + node}"


class Cluster(DevCluster):
    """`filter_` is the path of iptables-restore."""

    def __init__(self, filter_: str, said: Any) -> None:
        super().__init__(Options(workloads=0, port=0, private=True, restart=False), said)
        self._filter = filter_

    def _marked(self, env: dict[str, str]) -> dict[str, str]:
        if "SAFE_NAME" in env:
            env = env | self._node_addresses(self.names.index(env["SAFE_NAME"]))
        elif "SAFE_NODES" in env:
            env = env | {"SAFE_NODES": self._doors()}
        return super()._marked(env)

    def _doors(self) -> str:
        return ",".join(f"{listener(number)}:{node.delivery}" for number, node in enumerate(self.ports.nodes))

    def _node_addresses(self, own_: int) -> dict[str, str]:
        ports = self.ports.nodes
        peers = (f"{name}={peer(own_, other)}:{DIALED + own_}" for other, name in enumerate(self.names))
        return {
            "SAFE_PEERS": ",".join(peers),
            "SAFE_PEER_LISTEN": f"0.0.0.0:{ports[own_].peer}",
            "SAFE_DELIVERY_LISTEN": f"{listener(own_)}:{ports[own_].delivery}",
            "SAFE_SERVER_NAMES": f"localhost,127.0.0.1,{listener(own_)}",
        }

    def cut(self, name: str) -> float:
        """From now on every packet from and to this node is dropped. Returns the wall time."""
        node = self.names.index(name)
        links = [listener(node)]
        for other in range(len(self.names)):
            if other != node:
                links += [peer(node, other), peer(other, node)]
        admin = self.ports.nodes[node].admin
        rules = [f"-A INPUT -{way} {link} -j DROP" for link in links for way in "sd"]
        rules += [f"-A INPUT -p tcp --{way}port {admin} -j DROP" for way in "sd"]
        at = time.time()
        self._apply(rules)
        return at

    def part(self, links: Iterable[tuple[str, str]]) -> float:
        """From now on every packet between two nodes is dropped that goes from the first of a pair to the second; all
        else goes on. Returns the wall time."""
        rules = []
        for sender, receiver in links:
            one, other = self.names.index(sender), self.names.index(receiver)
            rules += [f"-A INPUT -d {peer(one, other)} -j DROP", f"-A INPUT -s {peer(other, one)} -j DROP"]
        at = time.time()
        self._apply(rules)
        return at

    def mend(self) -> None:
        self._apply(())

    def _start_node(self, name: str) -> None:
        self.mend()
        super()._start_node(name)

    def _apply(self, rules: Iterable[str]) -> None:
        links = [
            f"-A OUTPUT -p tcp -d {peer(one, other)} --dport {DIALED + one} -j DNAT --to-destination :{node.peer}"
            for one in range(len(self.names))
            for other, node in enumerate(self.ports.nodes)
        ]
        text = "\n".join(["*nat", *links, "COMMIT", "*filter", ":INPUT ACCEPT [0:0]", *rules, "COMMIT", ""])
        subprocess.run([self._filter], input=text, text=True, check=True)

    # -- sidecars ----------------------------------------------------------------------------------------------------

    def attached(self, nodes: Iterable[str] | None = None) -> dict[str, tuple[str, float, dict[str, int]]]:
        """Pod -> (node, when its stream began, versions in place), of those connected to one of `nodes` (any)."""
        out = {}
        for node, receipts in self.ask(routes.SIDECARS).items():
            if nodes is None or node in nodes:
                for each in receipts:
                    if each.connected:
                        out[each.pod] = (node, each.since_ms / 1000, each.placed)
        return out


def sidecar_status(workload: Workload) -> dict[str, Any]:
    """Its status file; empty if there is none yet."""
    try:
        found: dict[str, Any] = json.loads((workload.mount / "..status.json").read_bytes())
    except FileNotFoundError:
        return {}
    return found
