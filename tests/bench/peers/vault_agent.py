"""Vault Agents that render KV secrets into files in memory, as they do in a pod."""

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from ..load import pods
from .vault import Cluster, Process

TEMPLATE = '{{ with secret "secret/data/bench/%s" }}{{ .Data.data.value | base64Decode }}{{ end }}'


@contextlib.contextmanager
def running(cluster: Cluster, count: int, keys: Sequence[str], interval: str = "") -> Iterator[dict[Path, Process]]:
    """Agents by the folder of their files, once they have rendered `keys`, which must exist. `interval` replaces the
    default static_secret_render_interval."""
    with pods.memory() as memory, contextlib.ExitStack() as stack:
        agents = {}
        for folder in (memory / f"agent-{number}" for number in range(count)):
            folder.mkdir()
            (folder / "token").write_text(cluster.token, "ascii")
            agents[folder] = Process("agent", folder, _config(cluster, folder, keys, interval))
            stack.callback(agents[folder].stop)
        for folder, agent in agents.items():
            for key in keys:
                agent.until((folder / key).exists, f"it has rendered {key}")
        yield agents


def _config(cluster: Cluster, folder: Path, keys: Sequence[str], interval: str) -> dict[str, Any]:
    return {
        "vault": {"address": cluster.url(cluster.leader()), "ca_cert": str(cluster.ca_file)},
        "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": str(folder / "token")}}]},
        "template_config": {"static_secret_render_interval": interval} if interval else {},
        "template": [{"contents": TEMPLATE % key, "destination": str(folder / key)} for key in keys],
    }
