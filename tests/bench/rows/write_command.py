"""Rows `write` and `write-direct`: `safe put` of the last commit beside that of the last release, with one store.

The builds take turns in a rotating order. The release runs twice, and the ratio of those two runs shows the noise.
"""

import contextlib
import math
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster, Options

from ...process.upgrade import builds
from ..children import BenchError
from ..load import commands
from ..load.commands import Spent
from ..plan import FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample
from ..tools import need
from .commands import CHOSEN
from .injected import Kubectl, namespace

DEPLOYMENTS, REPLICAS = 20, 2
RELEASE: Final = builds.LAST_RELEASE


def by_kubeconfig(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    """In the cluster of KUBECONFIG, in a namespace of moved Deployments whose pods are never scheduled."""
    if not os.environ.get("KUBECONFIG"):
        raise LeftOut("KUBECONFIG is not set; it names a cluster with an installed store")
    env = programs.clean(os.environ) | {key: os.environ[key] for key in CHOSEN if key in os.environ}
    context = ("--context", env["SAFE_CONTEXT"]) if "SAFE_CONTEXT" in env else ()
    kubectl = Kubectl(need("kubectl", "kubernetes-client", said), *context)
    with _builds() as safes, namespace(kubectl) as own:
        for number in range(DEPLOYMENTS):
            kubectl("create", "-n", own, "-f", "-", document=_moved_deployment(f"web-{number}"))
        kubectl("wait", "deployments", "--all", "-n", own, f"--for=jsonpath={{.status.replicas}}={REPLICAS}")
        said("write: safe put by a kubeconfig")
        try:
            return _compare("write", safes, own, env, plan.commands)
        finally:
            names = ["db", *(f"new-{number}" for number in range(len(safes) * (plan.commands + 1)))]
            with contextlib.suppress(BenchError):  # a failed run has not created all
                commands.run((*safes[0], "purge", *(f"{own}/{name}" for name in names), "--yes"), env)


def direct(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    with _builds() as safes, DevCluster(Options(nodes=3, workloads=0, port=0, private=True)) as store:
        said("write-direct: safe put with SAFE_SERVER")
        return _compare("write-direct", safes, "demo", programs.clean(os.environ) | store.client_env(), plan.commands)


@contextlib.contextmanager
def _builds() -> Iterator[list[tuple[str, ...]]]:
    """Yield `safe` of the last commit, and twice that of the release. All are unpacked and started alike."""
    with tempfile.TemporaryDirectory() as folder:
        try:
            ours, released = (builds.of_revision(each, Path(folder) / each) for each in ("HEAD", RELEASE))
        except builds.Missing as error:
            raise LeftOut(str(error)) from None
        yield [build.commands["safe"] for build in (ours, released, released)]


def _moved_deployment(name: str) -> dict[str, object]:
    container = {"name": "web", "image": "web:1", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}]}
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "db"}
    template = {
        "metadata": {"labels": {"app": name}, "annotations": annotations},
        "spec": {"schedulingGates": [{"name": "raftsafe.io/bench"}], "containers": [container]},
    }
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def _compare(row: str, safes: Sequence[tuple[str, ...]], own: str, env: Mapping[str, str], times: int) -> list[Line]:
    cases: dict[str, Callable[[int], tuple[str, ...]]] = {
        "a new value": lambda _: (f"{own}/db",),
        "a new secret with a grant": lambda number: (f"{own}/new-{number}", "--for", f"{own}/default"),
    }
    lines = []
    for what, arguments in cases.items():
        spent: list[list[Spent]] = [[] for _ in safes]
        for number in range(len(safes) * (times + 1)):
            which = (number + number // len(safes)) % len(safes)
            spent[which].append(commands.run((*safes[which], "put", *arguments(number), "--generate"), env))
        for measure in ("processor", "elapsed"):
            ours, released, again = ([getattr(each, measure) for each in runs[1:]] for runs in spent)
            note = f"{what}, {measure}: {_ratio(ours, released)}; the release beside itself: {_ratio(again, released)}"
            lines.append(Line(row, f"{what}, {measure}", "ms", Sample.of(ours), Sample.of(released), RELEASE, (note,)))
    return lines


def _ratio(values: Sequence[float], others: Sequence[float]) -> str:
    """Describe the median ratio within a turn, with its 95 % confidence interval from the order statistics."""
    ratios = sorted(value / other for value, other in zip(values, others, strict=True))
    rank = max(0, math.floor(len(ratios) / 2 - 0.98 * math.sqrt(len(ratios))) - 1)
    return f"{Sample.of(ratios).median:.3f} ({ratios[rank]:.3f}..{ratios[-1 - rank]:.3f})"
