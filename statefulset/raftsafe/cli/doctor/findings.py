"""Runs every check on the facts, and sorts the findings, worst first. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.checks import (
    appliers,
    canaries,
    capacity,
    crashes,
    dns,
    expiry,
    installation,
    kms,
    machines,
    network,
    nodes,
    pods,
    quotas,
    restart,
    rotations,
    safesecrets,
    storage,
    swap,
    updates,
    upgrade,
    workloads,
)
from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import Check, Finding, Level, few, node_statuses
from raftsafe.kube.budget import why_left_out
from raftsafe.model.errors import describe_unexpected
from raftsafe.terminal import output

WORST_FIRST: Final[tuple[Level, ...]] = ("FAIL", "warn", "skipped", "ok")
CHECKS: Final[tuple[Check, ...]] = (
    machines.machines,
    capacity.pressure,
    dns.dns,
    kms.kms,
    installation.install,
    restart.restart,
    installation.services,
    pods.images,
    storage.storage,
    capacity.load,
    pods.pods,
    installation.rights,
    nodes.clocks,
    nodes.certificates,
    network.network,
    nodes.quorum,
    nodes.members,
    updates.updates,
    nodes.versions,
    installation.webhook,
    safesecrets.safesecrets,
    crashes.crashes,
    workloads.sidecars,
    canaries.canaries,
    rotations.rotations,
    appliers.appliers,
    appliers.logins_at_risk,
    expiry.expiry,
    quotas.quotas,
    capacity.priority,
    machines.spread,
    swap.swap,
    storage.backups,
    upgrade.upgrade,
)
"""All checks, ordered so that a cause is reported before its effects."""


def examine(facts: Facts) -> list[Finding]:
    """Run every check and return the findings, worst first."""
    findings = [finding for check in CHECKS for finding in _run(check, facts)]
    gaps = _gaps(facts)
    findings = [*(each for each in findings if each.level != "ok" or each.check not in gaps), *gaps.values()]
    return sorted(findings, key=lambda finding: WORST_FIRST.index(finding.level))


def _gaps(facts: Facts) -> dict[str, Finding]:
    """Return a finding for each check that lacks objects because of their size, and so has not passed."""
    reasons: dict[str, list[str]] = {}
    for check, namespace in () if isinstance(facts.installed, Unknown) else sorted(facts.installed.left_out):
        reasons.setdefault(check, []).append(why_left_out(namespace))
    return {check: Finding(check, "skipped", f"incomplete: {few(why)}") for check, why in reasons.items()}


def _run(check: Check, facts: Facts) -> Iterator[Finding]:
    """Yield the findings of a check. Teams write the objects that it reads, so its failure must not end the others."""
    try:
        yield from check(facts)
    except Exception as error:
        what = f"a check could not be completed: {describe_unexpected(error)}"
        yield Finding("doctor", "FAIL", what, "report this as a bug; the other findings are valid")


def relevant(facts: Facts, findings: Sequence[Finding]) -> list[Finding]:
    """Return the findings worth showing. If nothing is installed, the others are only consequences of that."""
    not_installed = installation.is_absent(facts) and not node_statuses(facts)
    return [finding for finding in findings if not not_installed or finding.check == "install"]


def report(findings: Sequence[Finding], where: str) -> str:
    """Format the findings as text, with the failures last, where a terminal still shows them.

    Checks that have passed are only named, unless they have a note or a remedy. Those that were skipped for the same
    reason share an entry.
    There must be at least one finding. `where` describes the store that was examined.
    """
    entries: dict[tuple[Level, str, str, str], list[str]] = {}
    for finding in sorted(findings, key=lambda each: WORST_FIRST.index(each.level), reverse=True):
        if finding.level == "ok" and not finding.remedy:
            continue
        # The key of a skipped check omits its name, so that those with the same reason are merged.
        key = finding.level, "" if finding.level == "skipped" else finding.check, finding.what, finding.remedy
        entries.setdefault(key, []).append(finding.check)
    indent = " " * (max(len(finding.level) for finding in findings) + 2)
    lines = [output.wrapped(summary(findings)), output.wrapped(where, "checked: "), ""]
    passed = _passed_checks(findings)
    if passed:
        lines.append(output.wrapped(", ".join(passed), "ok".ljust(len(indent)), indent))
    noted = (finding for finding in findings if finding.level == "ok" and finding.note)
    lines += (output.wrapped(f"{each.check}: {each.note}", "ok".ljust(len(indent)), indent) for each in noted)
    for (level, _, what, remedy), checks in entries.items():
        lines.append(output.wrapped(f"{', '.join(dict.fromkeys(checks))}: {what}", level.ljust(len(indent)), indent))
        lines += [output.wrapped(remedy, f"{indent}-> ", f"{indent}   ")] if remedy else []
    levels = {finding.level for finding in findings}
    if levels.isdisjoint({"FAIL", "warn"}):  # otherwise the last line is the remedy of the worst finding
        lines.append("nothing to fix in what could be checked" if "skipped" in levels else "nothing to fix")
    return "\n".join(lines)


def _passed_checks(findings: Sequence[Finding]) -> list[str]:
    """Name the checks that have no entry of their own in the report."""
    with_entry = {finding.check for finding in findings if finding.level != "ok" or finding.remedy or finding.note}
    return list(dict.fromkeys(finding.check for finding in findings if finding.check not in with_entry))


def summary(findings: Sequence[Finding]) -> str:
    """Summarize the findings in one line, worst first.

    Example: `FAIL quorum, storage; warn machines (Kubernetes node m2 is NotReady); ok 7`.
    """
    parts = []
    for level in WORST_FIRST:
        subjects: dict[str, list[str]] = {}
        for finding in findings:
            if finding.level == level:
                subjects.setdefault(finding.check, []).extend(filter(None, [finding.subject]))
        checks = [f"{check} ({', '.join(words)})" if words else check for check, words in subjects.items()]
        if checks:
            parts.append(f"{level} {', '.join(checks)}" if level in ("FAIL", "warn") else f"{level} {len(checks)}")
    return "; ".join(parts)
