"""The check of the nodes' volumes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from statefulset.doctor import commands
from statefulset.doctor.facts import Facts, Installed, Unknown
from statefulset.doctor.finding import DAY, Finding, Level, answering, few, warned


def _disks(up: Sequence[Any], now_ms: float) -> Iterator[Finding]:
    """What nodes say of theirs. Earlier versions do not say what is wrong."""
    ill = [status for status in up if not status["disk_ok"]]
    level: Level = "FAIL" if 2 * len(ill) >= len(up) else "warn"
    told = {str(status["node"]): status["disk"] for status in ill if status.get("disk", {}).get("trouble")}
    if told:
        what = few([f"{name}: {disk['trouble']}" for name, disk in told.items()])
        yield Finding("storage", level, what, next(iter(told.values()))["remedy"])
    slow = [str(status["node"]) for status in ill if status["node"] not in told]
    if slow:
        remedy = "look at the volume and the machine: full, failing or too slow; see the node's log"
        yield Finding("storage", level, f"the disk of {few(slow)} does not take writes in time", remedy)
    since = {str(status["node"]): now_ms - status.get("disk", {}).get("lost_ms", 0) for status in up}
    mended = {name: ms for name, ms in since.items() if ms < DAY and name not in told}
    if mended:
        ago = f"{min(mended.values()) / 60_000:.0f} minutes ago"
        what = f"files were deleted from the volume of {few(list(mended))}, last {ago}; all is written anew"
        yield Finding("storage", "warn", what, "find out who deletes there: a restart at that moment would lose them")


def storage(facts: Facts) -> Iterator[Finding]:
    up = answering(facts)
    found = list(_disks([status for _, status in up], facts.now_ms))
    yield from found
    installed = facts.installed
    unbound: list[str] = []
    claims = 0
    if isinstance(installed, Installed) and not isinstance(installed.claims, Unknown):
        claims = len(installed.claims)
        unbound = [
            str(claim["metadata"]["name"])
            for claim in installed.claims
            if (claim.get("status") or {}).get("phase") != "Bound"
        ]
        if unbound:
            uids = {claim["metadata"].get("uid") for claim in installed.claims if claim["metadata"]["name"] in unbound}
            said = warned(installed, lambda about: about.get("uid") in uids)  # a claim before it had the same name
            remedy = (
                f"make a volume that fits, or the class that it asks for: {commands.kubectl(facts, 'describe pvc')}"
            )
            yield Finding("storage", "FAIL", f"claims not bound: {few(unbound)}{said and f' ({said})'}", remedy)
    if found or unbound:
        return
    if not up:
        yield Finding("storage", "skipped", "no node answers")
        return
    bound = f", {claims} claims are bound" if claims else ""
    yield Finding(
        "storage", "ok", f"disks of {len(up)} nodes take writes{bound}; age of snapshots is not told by nodes"
    )
