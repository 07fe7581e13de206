"""Rows `version`, `list` and `get`: what `safe` costs a person or a script, beside bare Python and kubectl."""

import os
import sys
from collections.abc import Callable

from raftsafe.dev import programs

from ..load import commands
from ..load.commands import Spent
from ..plan import FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample
from ..tools import need
from .injected import Kubectl, namespace

CHOSEN = ("SAFE_CONTEXT", "SAFE_NAMESPACE", "SAFE_AS_SERVICEACCOUNT")


def version(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    said("version: safe --version and python -c pass in turn")
    pair = (*_safe(plan), "--version"), (sys.executable, "-c", "pass")
    ours, theirs = commands.in_turn(pair, plan.commands, _environment(plan))
    return lines("version", "safe --version", ours, "python", theirs)


def listing(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    """In the cluster of KUBECONFIG, whose store is only read; CHOSEN says as whom, as for `safe` itself."""
    safe, kubectl = _clients(plan, said)
    said("list: safe list and kubectl get secrets in turn")
    pair = (*safe, "list"), (*kubectl, "get", "secrets", "--all-namespaces")
    ours, theirs = commands.in_turn(pair, plan.commands, _environment(plan))
    return lines("list", "safe list by a kubeconfig", ours, "kubectl get", theirs)


def getting(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    """In the cluster of KUBECONFIG, with a secret and a Kubernetes Secret in a namespace that is made for this."""
    safe, kubectl = _clients(plan, said)
    env = _environment(plan)
    with namespace(Kubectl(*kubectl)) as own:
        commands.run((*kubectl, "create", "secret", "generic", "db", "-n", own, "--from-literal=value=twin"), env)
        commands.run((*safe, "put", f"{own}/db", "--generate"), env)
        try:
            said("get: safe get and kubectl get secret in turn")
            pair = (*safe, "get", f"{own}/db"), (*kubectl, "get", "secret", "db", "-n", own)
            ours, theirs = commands.in_turn(pair, plan.commands, env)
        finally:
            commands.run((*safe, "purge", f"{own}/db", "--yes"), env)
    return lines("get", "safe get by a kubeconfig", ours, "kubectl get", theirs)


def _safe(plan: FootprintPlan) -> tuple[str, ...]:
    return (plan.safe,) if plan.safe else programs.command("safe")


def _environment(plan: FootprintPlan) -> dict[str, str]:
    """Return the commands' variables. A `safe` that is installed elsewhere must not import this checkout."""
    env = programs.clean(os.environ) | {key: os.environ[key] for key in CHOSEN if key in os.environ}
    if plan.safe:
        env.pop("PYTHONPATH", None)
    return env


def _clients(plan: FootprintPlan, said: Callable[[str], None]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the commands `safe` and `kubectl`, each with the option that selects the cluster."""
    if not os.environ.get("KUBECONFIG"):
        raise LeftOut("KUBECONFIG is not set; it names a cluster with an installed store")
    kubectl = need("kubectl", "kubernetes-client", said)
    context = os.environ.get("SAFE_CONTEXT") or commands.output([kubectl, "config", "current-context"])
    return (*_safe(plan), "--context", context), (kubectl, "--context", context)


def lines(row: str, what: str, ours: list[Spent], peer: str, theirs: list[Spent]) -> list[Line]:
    """Processor time comes first: other work on the machine affects it least."""
    own, other = (Sample.of(each.processor for each in spent) for spent in (ours, theirs))
    took, took_there = (Sample.of(each.elapsed for each in spent) for spent in (ours, theirs))
    return [
        Line(row, f"{what}, processor", "ms", own, other, peer),
        Line(row, f"{what}, elapsed", "ms", took, took_there, peer),
    ]
