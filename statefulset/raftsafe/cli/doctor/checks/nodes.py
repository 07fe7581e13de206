"""Checks the store nodes: quorum, membership, versions, certificates and clocks. Pure.

A node's *skew* is its clock minus the local clock.
"""

import statistics
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Node, Unknown
from raftsafe.cli.doctor.finding import DAY_MS, HOUR_MS, Finding, Level, few, node_statuses, why_no_status
from raftsafe.model.api.answers_cluster import Status
from raftsafe.terminal import output
from raftsafe.version import DOCS

MIN_CERTIFICATE_LEFT_MS: Final = 14 * HOUR_MS
"""A node renews its 24 h certificate every 8 h, so with less than this left, a renewal has failed."""
WARN_SKEW_MS: Final = 2000
"""Clocks that differ by more than this get a warning."""
FAIL_SKEW_MS: Final = 10_000
"""The leeway that nodes allow for the times in tokens. With a larger skew, valid tokens are rejected."""
CA_WARN_DAYS: Final = 90
CA_FAIL_DAYS: Final = 14


def quorum(facts: Facts) -> Iterator[Finding]:
    """Report whether a leader has a majority of the voters."""
    if isinstance(facts.nodes, Unknown):
        remedy = facts.nodes.remedy or f"`kubectl get pods -n {facts.namespace}` shows the store's pods"
        yield Finding("quorum", "skipped" if facts.nodes.refused else "FAIL", facts.nodes.why, remedy)
        return
    statuses = node_statuses(facts)
    if not statuses:
        why = "; ".join(f"{node.server}: {node.failure}" for node in facts.nodes)
        kubelets_unreachable = all(node.no_kubelet for node in facts.nodes)
        remedy = "see the machines check" if kubelets_unreachable else "check the pods and their logs"
        yield Finding("quorum", "FAIL", f"no node responds ({why})", remedy)
        return
    with_quorum = [status for status in statuses if status.quorum]
    if not with_quorum:
        yield _no_quorum(statuses)
        return
    newest = max(with_quorum, key=lambda status: status.term)
    what = f"{newest.leader} leads {output.counted(len(newest.voters), 'voter')} in term {newest.term}"
    yield Finding("quorum", "ok", what)


def _no_quorum(statuses: Sequence[Status]) -> Finding:
    """Build the finding for a lost quorum. Advise waiting unless too many disks are empty to form a majority."""
    # A node with an empty disk may know no voters, so use the status that lists the most.
    informed = max(statuses, key=lambda status: len(status.voters))
    emptied = informed.emptied
    voters = informed.voters
    if emptied and 2 * (len(voters) - len(emptied)) <= len(voters):
        what = f"the majority is permanently lost: the disks of {few(emptied)} are new and empty; writes are refused"
        remedy = f"`safe recover` recovers the store from {informed.node}, and shows first what may be missing"
        return Finding("quorum", "FAIL", what, remedy)
    slow = [status.node for status in statuses if status.disk.slow_write_ms]
    if slow and 2 * len(statuses) > informed.size and 2 * (len(statuses) - len(slow)) <= informed.size:
        what = f"no leader: disk writes on {few(slow)} take longer than SAFE_DISK_STALL; writes are blocked"
        return Finding("quorum", "FAIL", what, "see the storage check; no data is lost, and pods keep their files")
    what = f"no quorum: {len(statuses)} of {informed.size} nodes respond, and none sees a majority; writes are blocked"
    remedy = (
        "start the other nodes and wait, or check their logs if they keep failing; pods keep their files; only "
        "if the volumes of a majority are permanently lost or damaged: `safe recover`"
    )
    return Finding("quorum", "FAIL", what, remedy)


def members(facts: Facts) -> Iterator[Finding]:
    """Warn unless the store has the expected number of voters, all of them reachable and ready."""
    statuses = node_statuses(facts)
    if not statuses:
        yield Finding("members", "skipped", why_no_status(facts))
        return
    # Trust a node with a quorum, and among those the one with the highest term.
    newest = max(statuses, key=lambda status: (status.quorum, status.term))
    expected = newest.size
    remedy = "run `safe status`, and check the pod's log"
    problems = []
    if isinstance(facts.installed, Installed):
        replicas = facts.installed.documents.get("StatefulSet safe", {}).get("spec", {}).get("replicas")
        if replicas is not None and replicas != expected:
            problems.append(
                f"the StatefulSet has {output.counted(replicas, 'replica')}, but the store expects "
                + output.counted(expected, "member")
            )
    if len(newest.voters) != expected:
        problems.append(_describe_voters(len(newest.voters), expected))
    if newest.learners:
        problems.append(f"{few(newest.learners)} still catching up")
    silent = [] if isinstance(facts.nodes, Unknown) else [node for node in facts.nodes if node.status is None]
    problems += [f"{node.server} does not respond: {node.failure}" for node in silent]
    reached = {name for status in statuses for name in (status.node, *status.connected)}
    if lost := sorted(set(newest.voters) - reached - {node.server for node in silent}):
        problems.append(f"no responding node is connected to {few(lost)}")
    not_ready = [status.node for status in statuses if not status.ready]
    if not_ready:
        problems.append(f"{few(not_ready)} not ready")
    if problems:
        yield Finding("members", "warn", "; ".join(problems), remedy)
    else:
        yield Finding(
            "members", "ok", f"{_describe_voters(len(newest.voters), expected)}; all that were queried are ready"
        )


def versions(facts: Facts) -> Iterator[Finding]:
    """Warn if the store nodes run different versions, or a different version than this command."""
    statuses = node_statuses(facts)
    if not statuses:
        yield Finding("versions", "skipped", why_no_status(facts))
        return
    counts = Counter(status.version for status in statuses)
    if len(counts) > 1:
        what = "nodes run " + " and ".join(f"{version} ({count})" for version, count in counts.most_common())
        command = commands.kubectl(facts, "rollout status statefulset/safe")
        yield Finding("versions", "warn", what, f"finish the rollout: {command}")
    elif facts.version not in counts:
        remedy = "use the version of `safe` that matches the store"
        yield Finding("versions", "warn", f"nodes run {next(iter(counts))}, this command is {facts.version}", remedy)
    else:
        yield Finding("versions", "ok", f"nodes and this command are {facts.version}")


def certificates(facts: Facts) -> Iterator[Finding]:
    """Report a CA that expires soon, and node certificates that were not renewed or are not valid yet."""
    nodes = [] if isinstance(facts.nodes, Unknown) else facts.nodes
    left_ms = {node.server: node.expires_ms - facts.now_ms for node in nodes if node.expires_ms is not None}
    server_ends = () if isinstance(facts.authority, Unknown) else facts.authority
    peer_ends = [status.peer_ca_ends_ms for status in node_statuses(facts) if status.peer_ca_ends_ms]
    ca_days = {
        name: (min(ends) - facts.now_ms) / DAY_MS
        for name, ends in (("server", server_ends), ("peer", peer_ends))
        if ends
    }
    ca_findings = [_ca_finding(name, days) for name, days in ca_days.items() if days < CA_WARN_DAYS]
    yield from ca_findings
    if findings := list(_check_node_certificates(facts, nodes, left_ms)):
        yield from findings
    elif not left_ms:
        yield Finding("certificates", "skipped", f"no certificate was seen: {why_no_status(facts)}")
    elif not ca_findings:
        hours = min(left_ms.values()) / HOUR_MS
        left = {name: f"{output.counted(round(days), 'day')} left" for name, days in ca_days.items()}
        cas = "; ".join(f"{name} CA: {text}" for name, text in ({"server": "the system's"} | left).items())
        yield Finding("certificates", "ok", f"node certificates have {hours:.1f} h left and are renewed; {cas}")


def _ca_finding(name: str, days_left: float) -> Finding:
    """Build the finding for the server CA or the peer CA, which expires soon or has expired."""
    level: Level = "FAIL" if days_left < CA_FAIL_DAYS else "warn"
    days = output.counted(abs(round(days_left)), "day")
    what = f"the store's {name} CA " + (f"expires in {days}" if days_left > 0 else f"expired {days} ago")
    step = (
        "replace your own copy of ca.crt, or remove a rotated CA with `safe keys retire server-ca`"
        if name == "server"
        else "`safe keys rotate peer-ca` replaces this one"
    )
    page = f"{DOCS}/reference/failures.md#the-stores-certificates"
    remedy = f"nodes extend both CAs a year ahead, or log why they cannot; {step}; see {page}"
    return Finding("certificates", level, what, remedy)


def _check_node_certificates(facts: Facts, nodes: Sequence[Node], left_ms: Mapping[str, int]) -> Iterator[Finding]:
    """Report certificates that were not renewed or are not valid yet. `left_ms` has each node's remaining validity."""
    if overdue := sorted(server for server, ms in left_ms.items() if ms < MIN_CERTIFICATE_LEFT_MS):
        hours = min(left_ms.values()) / HOUR_MS
        level: Level = "FAIL" if hours < 1 else "warn"
        remaining = f"{hours:.1f} h left" if hours > 0 else f"expired {-hours:.1f} h ago"
        what = f"{few(overdue)}: not renewed, {remaining}"
        yield Finding("certificates", level, what, _renewal_hint(facts, overdue[0]))
    if early := sorted(node.server for node in nodes if (node.begins_ms or 0) > facts.now_ms):
        what = f"{few(early)}: not valid yet, issued while that node's clock was ahead"
        yield Finding("certificates", "FAIL", what, _renewal_hint(facts, early[0]))


def _renewal_hint(facts: Facts, node: str) -> str:
    restart = commands.kubectl(facts, f"delete pod {node}") if isinstance(facts.installed, Installed) else "restart it"
    return f"a node renews its certificate within a minute of its due time; if not, check its log, then {restart}"


def clocks(facts: Facts) -> Iterator[Finding]:
    """Report store nodes whose clocks differ from each other or from the local clock.

    The measurement error is subtracted first, so that a slow connection is not mistaken for a wrong clock.
    """
    nodes = [] if isinstance(facts.nodes, Unknown) else [node for node in facts.nodes if node.skew_ms is not None]
    if not nodes:
        yield Finding("clocks", "skipped", f"no node reports its time ({why_no_status(facts)}, or they are too old)")
        return
    # Each skew is a range. `spread_ms` is the least that two nodes can be apart, and `local_offset_ms` the least that
    # the local clock can be from the closest node.
    earliest = min(nodes, key=_highest_skew_ms)
    latest = max(nodes, key=_lowest_skew_ms)
    spread_ms = _lowest_skew_ms(latest) - _highest_skew_ms(earliest)
    local_offset_ms = min(max(0.0, abs(node.skew_ms or 0) - node.uncertainty_ms) for node in nodes)
    if spread_ms > WARN_SKEW_MS:
        level: Level = "FAIL" if spread_ms > FAIL_SKEW_MS else "warn"
        yield Finding("clocks", level, *_describe_wrong_clock(facts, nodes, earliest, latest, spread_ms))
    if local_offset_ms > WARN_SKEW_MS:
        what = f"this machine's clock and the nodes' are {local_offset_ms / 1000:.1f} s apart"
        yield Finding("clocks", "warn", what, "check this machine's time service; tokens issued here may be refused")
    if spread_ms > WARN_SKEW_MS:
        return
    if problems := _reported_clock_problems(nodes):
        yield Finding("clocks", "warn", few(problems), "check the time service of that host and of the API server")
    elif local_offset_ms <= WARN_SKEW_MS:
        error_ms = max(node.uncertainty_ms for node in nodes)
        what = f"within {WARN_SKEW_MS / 1000:.0f} s of each other and of this machine (±{error_ms:.0f} ms)"
        yield Finding("clocks", "ok", what)


def _lowest_skew_ms(node: Node) -> float:
    """Return the lowest value that a node's skew can have, given the measurement error."""
    return (node.skew_ms or 0) - node.uncertainty_ms


def _highest_skew_ms(node: Node) -> float:
    """Return the highest value that a node's skew can have, given the measurement error."""
    return (node.skew_ms or 0) + node.uncertainty_ms


def _reported_clock_problems(nodes: Sequence[Node]) -> list[str]:
    return [
        f"{node.server}: {node.status.clock.trouble}" for node in nodes if node.status and node.status.clock.trouble
    ]


def _describe_wrong_clock(
    facts: Facts, nodes: Sequence[Node], earliest: Node, latest: Node, spread_ms: float
) -> tuple[str, str]:
    """Return the description and the remedy for node clocks that differ by `spread_ms`.

    Either `earliest` or `latest` is blamed. If only one of them returned no status, it is that one, because a node with
    a wrong clock rejects the user's token. Otherwise it is the one that is farther from the median.
    """
    median = statistics.median(node.skew_ms or 0 for node in nodes)
    wrong = max((earliest, latest), key=lambda node: (node.status is None, abs((node.skew_ms or 0) - median)))
    location = "on their hosts"
    what = f"the clocks of {latest.server} and {earliest.server} are {spread_ms / 1000:.1f} s apart"
    # With only two nodes, there is no majority to show which clock is wrong.
    if len(nodes) > 2:
        side = "ahead of" if wrong is latest else "behind"
        what = f"the clock of {wrong.server} is {spread_ms / 1000:.1f} s {side} the other nodes'"
        location = "on its host"
        if isinstance(facts.installed, Installed):
            location += f" ({commands.kubectl(facts, f'get pod {wrong.server} -o wide')} names it)"
    corrects = wrong.status is not None and wrong.status.clock.correction_ms
    effect = "the node uses the others' time meanwhile" if corrects else "tokens are refused beyond 10 s"
    return what, f"fix the time service {location}, as with `timedatectl set-ntp true`: {effect}"


def _describe_voters(voters: int, members: int) -> str:
    return f"{voters} of {output.counted(members, 'member votes', 'members vote')}"
