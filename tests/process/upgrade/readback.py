"""Reads every acknowledged write back at the end, from each node's own copy, and compares the states on disk."""

import base64
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from raftsafe.dev.chaos import payload

from ...checkout import ROOT
from .api import Client, Refused
from .cluster import NAME, PATIENCE, Cluster
from .load import Load, number_in

LOCAL: Final = "consistency=local"


def versions(cluster: Cluster, load: Load) -> dict[str, int]:
    """Secret -> its version now."""
    client = Client(cluster.access())
    return {name: client.call("GET", f"/v1/secrets/{name}")["version"] for name in load.newest()}


def lost(cluster: Cluster, load: Load) -> list[str]:
    """Writes that a node does not have. The nodes have caught up with each other."""
    with ThreadPoolExecutor() as pool:
        found = pool.map(lambda name: list(_of_node(Client(cluster.access(name)), load)), cluster.names)
        return [f"{name}: {line}" for name, lines in zip(cluster.names, found, strict=True) for line in lines]


def _of_node(client: Client, load: Load) -> Iterator[str]:
    for writer in load.writers:
        for secret in writer.secrets:
            written = {ack.version: ack.number for ack in writer.acks if ack.secret == secret.name}
            path = f"/v1/secrets/{secret.name}"
            kept = [one["version"] for one in client.call("GET", f"{path}/history?{LOCAL}")["versions"]]
            for version in {*kept, max(written)} & written.keys():
                value = client.call("GET", f"{path}/value?version={version}&{LOCAL}")
                if number_in(secret, value) != written[version]:
                    yield f"{secret.name} version {version} is not write {written[version]}"
    for name, wanted in load.lives.expected.items():
        found = _life(client, name)
        if found != wanted:
            yield f"{name} is {found} and not {wanted}"


def _life(client: Client, name: str) -> tuple[int, int] | None:
    """As load.Lives expects it."""
    try:
        found: Any = client.call("GET", f"/v1/secrets/{name}/value?{LOCAL}")
    except Refused as refusal:
        if refusal.problem.get("code") in ("not_found", "deleted"):
            return None
        raise
    return found["version"], payload.number_of(f"{name}/value", base64.b64decode(found["fields"]["value"]))


def differences(cluster: Cluster) -> list[str]:
    """Stops all nodes, and says if their states are not the same to the byte."""
    folders = {name: cluster.node(name).program.cwd for name in cluster.names}
    for name in cluster.names:
        cluster.node(name).should_run = False
        cluster.node(name).signal(signal.SIGTERM)
    for name in cluster.names:
        cluster.supervisor.end(name, signal.SIGTERM, PATIENCE)
    found = {name: _state(cluster.folders.identity, folder) for name, folder in folders.items()}
    return [] if len(set(found.values())) == 1 else [f"the states differ: {found}"]


def _state(identity: Path, folder: Path) -> str:
    """Raises RuntimeError if the folder cannot be read: states that nobody has seen are not equal."""
    command = [sys.executable, "-m", "tests.process.upgrade.state", str(identity), NAME, str(folder)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"state.py cannot read {folder.name}: {done.stderr[-1000:]}")
    return done.stdout.strip()
