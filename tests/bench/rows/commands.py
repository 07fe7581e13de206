"""Rows `version` and `list`: what `safe` costs a person or a script that calls it, beside bare Python and kubectl."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from statefulset.dev import programs

from ..load import commands
from ..load.commands import Spent
from ..plan import FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample
from ..tools import need

CHOSEN = ("SAFE_CONTEXT", "SAFE_NAMESPACE", "SAFE_AS_SERVICEACCOUNT")


def version(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    said("version: safe --version and python -c pass in turn")
    pair = (*programs.command("safe"), "--version"), (sys.executable, "-c", "pass")
    ours, theirs = commands.in_turn(pair, plan.commands)
    return lines("version", "safe --version", ours, "python", theirs)


def listing(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    """In the cluster of KUBECONFIG, whose store is only read; CHOSEN says as whom, as for `safe` itself."""
    if not os.environ.get("KUBECONFIG"):
        raise LeftOut("KUBECONFIG is not set; it names a cluster with an installed store")
    kubectl = need("kubectl", "kubernetes-client", said)
    env = programs.clean(os.environ) | {key: os.environ[key] for key in CHOSEN if key in os.environ}
    context = env.get("SAFE_CONTEXT") or commands.output([kubectl, "config", "current-context"])
    said(f"list: safe list and kubectl get secrets in turn, context {context}")
    own = (*programs.command("safe"), "--context", context, "list")
    ours, theirs = commands.in_turn(
        (own, (kubectl, "--context", context, "get", "secrets", "--all-namespaces")), plan.commands, env
    )
    return lines("list", "safe list by a kubeconfig", ours, "kubectl get", theirs)


def lines(row: str, what: str, ours: list[Spent], peer: str, theirs: list[Spent]) -> list[Line]:
    """Processor time comes first: other work on the machine affects it least."""
    own, other = (Sample.of(each.processor for each in spent) for spent in (ours, theirs))
    took, took_there = (Sample.of(each.elapsed for each in spent) for spent in (ours, theirs))
    return [
        Line(row, f"{what}, processor", "ms", own, other, peer),
        Line(row, f"{what}, elapsed", "ms", took, took_there, peer),
    ]
