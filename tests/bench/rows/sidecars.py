"""Row `sidecars`: the memory of an idle sidecar, measured with ten of them.

Each is a real process that holds one secret. Pss (proc(5)) divides a shared page among the processes that use it, so
this matches ten pods on one Kubernetes node.
"""

import base64
import compileall
import statistics
import time
from dataclasses import dataclass
from pathlib import Path

from raftsafe import sidecar
from raftsafe.dev.harness import DevCluster, Options

SIDECARS = 10
SECRETS = 5
SETTLE = 16.0
"""Seconds from the last write until memory has been given back: at most 12 between two times, and some to spare."""


@dataclass(frozen=True)
class Memory:
    """KiB of one process. `own`: in no other process; `anonymous`: heap, stacks and data that has been written to."""

    pss: int
    own: int
    anonymous: int


def of_process(pid: int) -> Memory:
    """Raises OSError if it has ended, or belongs to another user."""
    sizes: dict[str, int] = {}
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text("ascii", "replace").splitlines()[1:]:
        key, _, rest = line.partition(":")
        sizes[key] = int(rest.split()[0])
    return Memory(sizes["Pss"], sizes["Private_Clean"] + sizes["Private_Dirty"], sizes["Anonymous"])


def idle(cluster: DevCluster, secrets: int = SECRETS) -> list[Memory]:
    """Of each sidecar of `cluster`, once each has had `secrets` secrets put one after the other and then rested."""
    grants = [f"{workload.namespace}/{workload.serviceaccount}" for workload in cluster.workloads.values()]
    with cluster.client() as client:
        for number in range(secrets):
            value = base64.b64encode(b"%064d" % number).decode("ascii")
            client.change("PUT", f"/v1/secrets/demo/s{number}", body={"fields": {"value": value}, "grants": grants})
    time.sleep(SETTLE)
    processes = [cluster.supervisor[workload.process] for workload in cluster.workloads.values()]
    return [of_process(process.pid) for process in processes]


def measure(sidecars: int = SIDECARS) -> list[Memory]:
    """The same beside a store of their own, with byte code as in an image: compiling costs memory that stays."""
    compileall.compile_dir(Path(sidecar.__file__).parent, quiet=1)
    with DevCluster(Options(port=0, private=True, restart=False, workloads=sidecars)) as cluster:
        return idle(cluster)


def median(found: list[Memory]) -> Memory:
    """Each size by itself."""
    return Memory(*(int(statistics.median(sizes)) for sizes in zip(*map(_sizes, found), strict=True)))


def _sizes(found: Memory) -> tuple[int, int, int]:
    return found.pss, found.own, found.anonymous


if __name__ == "__main__":
    print(median(measure()))
