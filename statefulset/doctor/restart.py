"""Checks whether the running store could start again. There is a finding only if something would prevent that.

A running store node has its keys in memory and its volume mounted, so it works on although a new pod would get neither.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from statefulset import DOCS
from statefulset.doctor import commands
from statefulset.doctor.facts import Facts, Installed, Unknown
from statefulset.doctor.finding import Finding, few, node_statuses

DO_NOT_RESTART: Final = "do not restart the store's pods"


def restart(facts: Facts) -> Iterator[Finding]:
    """Report the keys and the volumes that running store nodes use, and that their next pods would lack."""
    yield from _check_keys(facts)
    yield from _check_volumes(facts)


def _check_keys(facts: Facts) -> Iterator[Finding]:
    """Fail if a node has found that Kubernetes lacks its keys, and cannot repair that."""
    troubles = {status.node: status.restart_trouble for status in node_statuses(facts) if status.restart_trouble}
    if troubles:
        names = sorted(troubles)
        what = f"a new pod would not get the root key of {few(names)}: {troubles[names[0]]}"
        remedy = f"{DO_NOT_RESTART}, which may have the only copy of the key; see {DOCS}/etcd-restore.md"
        yield Finding("restart", "FAIL", what, remedy)


def _check_volumes(facts: Facts) -> Iterator[Finding]:
    """Report running voters whose PVC is deleted as soon as their pod ends. Fail if the others are no majority."""
    if not isinstance(facts.installed, Installed) or isinstance(facts.installed.claims, Unknown):
        return
    statuses = node_statuses(facts)
    voters = max((status.voters for status in statuses), key=len, default=())
    deleted = {each["metadata"]["name"] for each in facts.installed.claims if each["metadata"].get("deletionTimestamp")}
    names = sorted(status.node for status in statuses if status.node in voters and f"data-{status.node}" in deleted)
    if not names:
        return
    what = f"the PVC of {few(names)} is being deleted, and goes when its pod ends"
    replace = commands.safe(facts, f"replace {names[0]}")
    if 2 * (len(voters) - len(names)) > len(voters):
        yield Finding("restart", "warn", what, f"{replace} moves the member to a new volume")
        return
    steps = (
        f"move one member at a time to a new volume, starting with {replace}"
        if len(voters) > 2
        else f"restore it into a new store: {DOCS}/recovery.md#all"
    )
    remedy = f"{DO_NOT_RESTART}. Run {commands.safe(facts, 'backup save FILE --verify')}, and then {steps}"
    yield Finding("restart", "FAIL", f"{what}: a restart would lose the quorum or all data", remedy)
