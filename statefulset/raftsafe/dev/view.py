"""Show the state of a development cluster, as a live display or as one line for each change. It shows no values.

A sidecar's report is what its node knows about it; `placed` has the version of each secret in its files.
"""

import contextlib
import dataclasses
import math
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from raftsafe.client.canaries import describe_canary
from raftsafe.dev.harness import DevCluster
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.model.api.answers_cluster import Status
from raftsafe.terminal.output import printable

MAX_SECRET_ROWS: Final = 8
"""With this many secrets, the display fits in 24 lines."""
MAX_NAME_LENGTH: Final = 28
"""Longer names are shortened."""
MAX_NAMES_PER_CELL: Final = 6
"""Further names in a cell are only counted."""
ACTIVE_SECONDS: Final = 5.0
"""How long after any activity the nodes are asked at every refresh. Sidecars reconnect and report within that time."""
IDLE_REFRESH_SECONDS: Final = 30.0
"""How often the nodes are asked otherwise."""


@dataclasses.dataclass(frozen=True)
class Snapshot:
    nodes: Mapping[str, Status | None]
    """Each node's status, or None if it does not respond."""
    processes: Mapping[str, str]
    """A description of each process's state."""
    sidecars: Mapping[str, Sidecar | None]
    """Each pod's sidecar, or None if it is not connected."""
    secrets: tuple[Secret, ...] = ()
    """The first few secrets."""
    more: bool = False
    """Whether there are further secrets."""

    @property
    def leader(self) -> Status | None:
        """The status of the node that leads with a quorum. If several claim to, it is the one with the highest term."""
        leaders = [node for node in self.nodes.values() if node and node.state == "leader" and node.quorum]
        return max(leaders, key=lambda node: node.term, default=None)


def observe(cluster: DevCluster) -> Snapshot:
    """Ask every node for its status and its sidecars, and one for its secrets."""
    status = cluster.ask(routes.STATUS)
    reports = {
        report.pod: report for sidecars in cluster.ask(routes.SIDECARS).values() for report in sidecars if report.pod
    }
    page = cluster.first_secrets(MAX_SECRET_ROWS) if status else None
    names = cluster.supervisor.names()
    return Snapshot(
        nodes={name: status.get(name) for name in cluster.names},
        processes={
            name: f"process {process.pid}" if process.alive else process.how_it_ended()
            for name in names
            for process in [cluster.supervisor[name]]
        },
        sidecars={workload.name: reports.get(workload.name) for workload in cluster.workloads.values()},
        secrets=page.secrets if page else (),
        more=bool(page and page.next),
    )


def activity(cluster: DevCluster) -> tuple[object, ...]:
    """Return a value that changes with each write, election, delivery, exit, start or SIGSTOP, without a request."""
    processes = [cluster.supervisor[name] for name in cluster.supervisor.names()]
    segments = [path for name in cluster.names for path in sorted((cluster.folders.data / name).glob("wal-*.seg"))]
    mounts = [workload.mount for workload in cluster.workloads.values()]
    states = [(process.pid, process.alive, _is_stopped(process.pid)) for process in processes]
    return *states, *map(_modified_ns, segments + mounts)


def _modified_ns(path: Path) -> int:
    """Return when a file or directory was modified, or 0 if it has just been removed."""
    with contextlib.suppress(OSError):
        return path.stat().st_mtime_ns
    return 0


def _is_stopped(pid: int) -> bool:
    """Return whether a signal has stopped the process. Its state follows its name in proc_pid_stat(5)."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].startswith(b" T")
    return False


class Pace:
    """Decides when the nodes are asked for their state. Asking at every refresh would be a large part of what an idle
    node costs.
    """

    def __init__(self) -> None:
        self._activity: object = None
        self._active_at = self._asked_at = -math.inf

    def is_due(self, activity: object, now: float) -> bool:
        """Return whether to ask now, given the current `activity` and the monotonic time."""
        if activity != self._activity:
            self._activity = activity
            self._active_at = now
        due = now - self._active_at < ACTIVE_SECONDS or now - self._asked_at >= IDLE_REFRESH_SECONDS
        if due:
            self._asked_at = now
        return due


def headline(snapshot: Snapshot) -> str:
    """Describe which node leads, if any."""
    leader = snapshot.leader
    if leader is None:
        return "no leader: writes are refused, but committed values are still delivered"
    return f"{leader.node} leads in term {leader.term}"


def node_row(name: str, status: Status | None, process: str) -> tuple[str, ...]:
    """Return a node's cells: name, state, term, commit index, applied index, secrets, sidecars and process."""
    if status is None:
        return name, "does not respond", "-", "-", "-", "-", "-", process
    state = status.state + ("" if status.ready else ", not ready") + (", stale" if status.stale else "")
    numbers = map(str, (status.term, status.commit_index, status.applied, status.secrets, status.sidecars))
    return name, state, *numbers, process


def describe_files(report: Sidecar | None, join: Callable[[Sequence[str]], str] = ", ".join) -> str:
    """Describe the secret versions in a sidecar's files, as its node reports them."""
    if report is None:
        return "not connected; its files are unchanged"
    placed = join([f"{name}@{version}" for name, version in sorted(report.placed.items())]) or "nothing yet"
    notes = [report.error] if report.error else []
    notes += ["stale"] if report.stale else []
    return printable(placed + (f" ({', '.join(notes)})" if notes else ""))


def describe_health(report: Sidecar | None, secrets: Sequence[Secret]) -> str:
    """Describe the health check of a sidecar's application; "" if it has none.

    An undo follows a failure at once, so the pod that caused one stays marked until the secret is written again.
    """
    if report is None or not report.verifies:
        return ""
    if report.unwell:
        return "FAILING"
    if (report.told or 0) < report.index:
        return "being checked"
    failed_with = [
        f"{shorten(record.name)}@{record.verdict.version}"
        for record in secrets
        if record.canary and record.verdict and record.verdict.pod == f"{report.namespace}/{report.pod}"
    ]
    return f"healthy again; FAILED with {', '.join(failed_with)}" if failed_with else "healthy"


def describe_version(record: Secret) -> str:
    """Describe a secret's version, and its canary or the undo of its last one."""
    if record.deleted:
        return f"{record.version} deleted"
    if record.canary is None:
        return str(record.version)
    if record.canary.state == "undone":
        return f"{record.version} (the canary of {record.canary.version} was UNDONE)"
    if record.canary.is_paused:
        return f"{record.version} (canary, paused)"
    if record.canary.is_blocked:
        return f"{record.version} (canary, BLOCKED)"
    return f"{record.version} (canary, in {'all pods' if record.canary.is_released else 'its first pods'})"


def shorten(text: str, width: int = MAX_NAME_LENGTH) -> str:
    """Shorten text with an ellipsis in the middle, because names differ at the end as often as at the start."""
    if len(text) <= width:
        return text
    tail = (width - 1) // 2
    return f"{text[: width - 1 - tail]}…{text[len(text) - tail :]}"


def join_first_names(names: Sequence[str]) -> str:
    """Join the first few names, and count the rest."""
    more = [f"{len(names) - MAX_NAMES_PER_CELL} more"] if len(names) > MAX_NAMES_PER_CELL else []
    return ", ".join([*map(shorten, names[:MAX_NAMES_PER_CELL]), *more])


def _table(*head: str) -> Table:
    return Table(*head, box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="dim")


def render(snapshot: Snapshot, safe: str = "safe") -> RenderableType:
    """Build the live display. `safe` is the command that the user types."""
    nodes = _table("node", "state", "term", "commit", "applied", "secrets", "sidecars", "")
    for name, status in snapshot.nodes.items():
        row = node_row(name, status, snapshot.processes.get(name, ""))
        style = "red" if status is None else "bold" if status is snapshot.leader else ""
        nodes.add_row(*(Text(cell) for cell in row), style=style)
    health = {name: describe_health(report, snapshot.secrets) for name, report in snapshot.sidecars.items()}
    pods = _table("workload", "node", "holds", "application" if any(health.values()) else "")
    for name, report in snapshot.sidecars.items():
        row = (name, report.node if report else "-", describe_files(report, join_first_names), health[name])
        pods.add_row(*(Text(cell) for cell in row), style="red" if report and report.unwell else "")
    secrets = _table("secret", "version", "granted to")
    for record in snapshot.secrets:
        row = (shorten(record.name), describe_version(record), join_first_names(record.grants) or "nobody yet")
        cells = (Text(printable(cell), no_wrap=True, overflow="ellipsis") for cell in row)
        secrets.add_row(*cells, style="dim" if record.deleted else "")
    parts: list[RenderableType] = [Text(headline(snapshot), style="bold"), Text(), nodes, Text(), pods]
    if snapshot.secrets:
        parts += [Text(), secrets, *([Text(f"... and more: {safe} list")] if snapshot.more else [])]
    return Group(*parts)


def changes(before: Snapshot | None, after: Snapshot) -> list[str]:
    """Return a line for each change of the leader or of a sidecar, and for each undo. The first call also lists the
    processes; the supervisor reports their exits and restarts.
    """
    lines = []
    if before is None or headline(before) != headline(after):
        lines.append(headline(after))
    if before is None:
        lines += [f"{name}: {process}" for name, process in after.processes.items()]
    for name, report in after.sidecars.items():
        old = before.sidecars.get(name) if before else None
        if before is None or _comparable(old) != _comparable(report):
            at = f" from {report.node}" if report else ""
            lines.append(
                f"{name} holds {describe_files(report)}{at}" if report else f"{name} is {describe_files(None)}"
            )
    known = _undos(before) if before else []
    return lines + [line for line in _undos(after) if line not in known]


def _undos(snapshot: Snapshot) -> list[str]:
    """Describe each canary that was undone, if its secret has not been written since."""
    return [
        printable(f"{record.name}: {describe_canary(record.canary)}")
        for record in snapshot.secrets
        if record.canary and record.canary.state == "undone"
    ]


def _comparable(report: Sidecar | None) -> tuple[object, ...]:
    """Return the parts of a sidecar's report whose change is worth a line."""
    return () if report is None else (report.node, describe_files(report))
