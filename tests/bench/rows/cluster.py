"""Three real nodes, as `safe dev` starts them, for the rows that use the API."""

import contextlib
import dataclasses
import functools
from collections.abc import Iterator

import uvloop

from raftsafe.dev.harness import DevCluster, Options

from ...waiting import eventually
from ..children import BenchError
from ..load.api import OK, Safe, client_context
from ..load.wire import Wire

OPTIONS = Options(workloads=0, port=0, private=True, restart=False)
PATIENCE = 20.0


@contextlib.contextmanager
def three(**settings: str) -> Iterator[DevCluster]:
    """Nodes, a token issuer and nothing else, on free ports, in folders that go away."""
    with DevCluster(dataclasses.replace(OPTIONS, settings={**OPTIONS.settings, **settings})) as made:
        uvloop.run(first_puts(api(made)))
        yield made


async def first_puts(api: Safe) -> None:
    """Until every node takes a PUT: a node is ready a moment before the cluster's first data key has come to it.
    Raises BenchError."""

    async def takes_put(wire: Wire) -> bool:
        return (await wire.ask(api.put("first", 64)))[0] == OK

    for name, port in api.ports.items():
        wire = await Wire.dial(port, api.context)
        await eventually(
            functools.partial(takes_put, wire), f"{name} takes a PUT", seconds=PATIENCE, pause=0.05, error=BenchError
        )
        wire.close()


def api(cluster: DevCluster) -> Safe:
    ports = {name: node.admin for name, node in zip(cluster.names, cluster.ports.nodes, strict=True)}
    pids = tuple(cluster.node(name).pid for name in cluster.names)
    return Safe(ports, client_context(cluster.folders.ca_file), cluster.folders.admin_token, pids=pids)


def heal(cluster: DevCluster) -> None:
    """Until every node runs, is ready and has caught up."""
    cluster.restart(*(name for name in cluster.names if name not in cluster.running()))
    cluster.wait_ready(cluster.names)
    cluster.wait_applied()
