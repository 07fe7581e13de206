"""Checks the canaries. Pure."""

from collections.abc import Iterator, Mapping
from typing import Final

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import DAY_MS, MAX_NAMED, Finding, few
from raftsafe.client.canaries import describe_canary, describe_decision, describe_later_start, describe_way_out
from raftsafe.model.api.answers import Canary
from raftsafe.terminal.output import ago

SLOW_MS: Final = 360_000
"""How long a canary may stay at one step without a warning."""


def _canary_gaps(facts: Facts) -> Iterator[Finding]:
    """Warn about held pods, and workloads in which a wrong value could pass a canary that is in progress."""
    for name, gaps in () if isinstance(facts.canary_gaps, Unknown) else facts.canary_gaps.items():
        for problem, remedy in gaps:
            yield Finding("canaries", "warn", f"{name}: {problem}", remedy)


def canaries(facts: Facts) -> Iterator[Finding]:
    """Warn about canaries that were undone recently, or that are paused, blocked or slow."""
    if isinstance(facts.canaries, Unknown):
        yield Finding("canaries", "skipped", facts.canaries.why)
        return
    yield from _canary_gaps(facts)
    # Warn for one day only, because the user may have decided to keep the old value.
    undone = [
        (name, canary)
        for name, canary in facts.canaries.items()
        if canary.state == "undone" and facts.now_ms - canary.since_ms < DAY_MS
    ]
    for name, canary in undone[:MAX_NAMED]:
        remedy = "pods have the old value; correct the new one, and repeat the command or update the SafeSecret"
        yield Finding("canaries", "warn", f"{name}: {describe_canary(canary)}", remedy)
    if more := [name for name, _ in undone[MAX_NAMED:]]:
        yield Finding("canaries", "warn", f"also undone: {few(more)}", "`safe get NAME` shows why")
    slow = [(name, canary) for name, canary in facts.canaries.items() if _stands_still(canary, facts.now_ms)]
    for name, canary in slow[:MAX_NAMED]:
        text = f"{name}: {describe_canary(canary)}; its last step was {ago((facts.now_ms - canary.since_ms) / 1000)}"
        remedy = describe_way_out(name) if canary.is_blocked else f"`safe rollout status {name}` shows its steps"
        yield Finding("canaries", "warn", text, remedy)
    if more := [name for name, _ in slow[MAX_NAMED:]]:
        yield Finding("canaries", "warn", f"also blocked or slow: {few(more)}", "`safe rollout status NAME` shows why")
    paused = list(_paused(facts.canaries, facts.now_ms))
    yield from paused
    if not (undone or slow or paused):
        what = _describe_running(facts.canaries)
        is_any_running = any(canary.state == "running" for canary in facts.canaries.values())
        yield Finding("canaries", "ok", what, note=what if is_any_running else "")


def _stands_still(canary: Canary, now_ms: int) -> bool:
    if canary.state != "running" or canary.is_paused:
        return False
    is_watching = any((first.watched_until_ms or 0) > now_ms for first in canary.first_pods)
    is_slow = now_ms - max(canary.since_ms, canary.not_before_ms or 0) >= SLOW_MS
    return canary.is_blocked or (canary.is_planned and is_slow and not is_watching)


def _paused(listed: Mapping[str, Canary], now_ms: int) -> Iterator[Finding]:
    """Warn about paused canaries, because nothing but a user ends them."""
    paused = [(name, canary) for name, canary in listed.items() if canary.is_paused]
    for name, canary in paused[:MAX_NAMED]:
        text = f"{name}: {describe_canary(canary)}; its last step was {ago((now_ms - canary.since_ms) / 1000)}"
        yield Finding("canaries", "warn", text, describe_decision(name))
    if more := [name for name, _ in paused[MAX_NAMED:]]:
        yield Finding("canaries", "warn", f"also paused: {few(more)}", describe_decision("NAME"))


def _describe_running(listed: Mapping[str, Canary]) -> str:
    starts = {name: describe_later_start(canary) for name, canary in listed.items() if canary.state == "running"}
    running = [f"{name} ({later})" if later else name for name, later in starts.items()]
    return f"in progress: {few(running)}" if running else "none in progress"
