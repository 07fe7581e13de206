"""What the readiness probe of `hold=yes` costs a node whose pods are all Ready, beside the same pods without it.

The kubelet, containerd and runc do most of the work, outside the pods' cgroups. So this measures the whole host.
"""

import time
from collections.abc import Callable
from typing import Final

from ..children import BenchError
from ..table import Line, Sample
from . import figures, kinds
from .starter import Starter

PERIOD_SECONDS: Final = 10
"""That of the probe, so that each sample has one probe of each pod."""
SAMPLES: Final = 3


def measure(starter: Starter, count: int, said: Callable[[str], None]) -> list[Line]:
    if "readinessProbe" not in starter.dry_run(kinds.verified("yes"))["spec"]["initContainers"][0]:
        raise BenchError("the lab's webhook adds no readiness probe")
    machine = starter.scene.lab.machines[-1].name
    ready = {}
    busy = {}
    for hold in ("no", "yes"):
        starter.delete_all()
        starts = starter.start(kinds.verified(hold), [machine] * count)
        ready[hold] = Sample.of([each.ready - each.requested for each in starts])
        said(f"hold={hold}: {count} pods are Ready")
        time.sleep(PERIOD_SECONDS)  # the kubelet and the sidecars finish their starts
        busy[hold] = Sample.of([_host_millicores() for _ in range(SAMPLES)])
    return [
        Line("hold", f"the whole lab, with {count} idle pods", "millicores", busy["yes"], busy["no"], "hold=no"),
        Line("hold", f"until Ready, {count} pods at once", "s", ready["yes"], ready["no"], "hold=no"),
    ]


def _host_millicores() -> float:
    began = time.monotonic()
    before = figures.host_cpu_ms()
    time.sleep(PERIOD_SECONDS)
    return (figures.host_cpu_ms() - before) / (time.monotonic() - began)
