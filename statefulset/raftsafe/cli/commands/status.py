"""`safe status`: show the state of each store node, once or continuously.

Every node is queried, because each knows only its own state. A silent member is one that did not respond.
"""

import contextlib
import os
import sys
import time
from collections.abc import Container, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec import UNSET

from raftsafe.cli import options, parsing, printing
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import UNAVAILABLE, ClientError, conflict, usage
from raftsafe.client.retries import Failure
from raftsafe.client.volume_faults import volume_faults
from raftsafe.model.api import routes
from raftsafe.model.api.answers_cluster import COPY, Status, VolumeFault
from raftsafe.terminal import output
lazy from raftsafe.client import merge
lazy from raftsafe.client.rollouts.gather_census import PodLookup

if TYPE_CHECKING:
    from raftsafe.client.http import Answer, Client

REFRESH_INTERVAL_SECONDS: Final = 1.0
"""The time between refreshes with --watch."""
WATCH_TIMEOUT_SECONDS: Final = 2.0
"""The request timeout with --watch, so that one slow node does not hold up the display of the others."""
WATCH_COLUMNS: Final = ("NODE", "STATE", "BEHIND", "READY", "DISK", "PODS", "VERSION")
Nodes = Mapping[str, Status]
"""The nodes that responded, by name."""
Placements = Mapping[str, tuple[str, bool]]
"""For each silent member: its Kubernetes node, and whether that is NotReady."""


@parsing.command()
@click.option("--watch", is_flag=True, help="Refresh every second, until Ctrl-C.")
@printing.headers_option
@printing.output_option("name: print only the members' names.")
@options.json_option
@options.timeout_option
def status(watch: bool, as_json: bool, timeout: float) -> None:
    """Show cluster status: each node, the leader, and whether writes work.

    It queries every node once. A member that did not respond is `unreachable` if the others are not connected to it
    either, otherwise `unknown`. The exit code is 0 if at least one node responds, even without a quorum: check the
    QUORUM column, or `quorum` in --json. It is 1 if a volume belongs to another store or has writes that the store has
    lost, and 3 while a restored copy of a volume waits for the other nodes.
    """
    if watch:
        if printing.only_names() or printing.only_rows():
            raise usage("--watch cannot be combined with -o name or --no-headers", "in scripts, use --watch --json")
        # It ends with Ctrl-C, or when the reader of the pipe closes it.
        with (
            contextlib.suppress(KeyboardInterrupt, output.OutputLostError),
            options.client(min(timeout, WATCH_TIMEOUT_SECONDS)) as client,
        ):
            _watch(client, as_json)
        return
    with options.client(timeout) as client:
        nodes, failures, places = _query_nodes(client)
    _print_status(nodes, failures, places, as_json)
    if faults := volume_faults(_statuses(nodes).values()):
        raise _fault_error(faults)


def _fault_error(faults: Sequence[VolumeFault]) -> ClientError:
    """Build the error for volumes that keep members out of the store. A copy only needs time."""
    message = "; ".join(fault.message for fault in faults)
    hint = ". ".join(dict.fromkeys(fault.hint for fault in faults))
    if all(fault.cause == COPY for fault in faults):
        return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    return conflict(message, hint)


def _query_nodes(client: Client) -> tuple[dict[str, Answer[Status]], list[Failure], Placements]:
    """Return each node's response by name, the failures, and where the silent members run. Raises ClientError if none
    responds.
    """
    replies, failures = merge.split(client.get_each(routes.STATUS))
    nodes = {answer.data.node: answer for answer in replies}
    silent_states = silent_members(_statuses(nodes))
    client.learn(silent_states)  # so that the next refresh queries them, even if their pods did not exist at the start
    return nodes, failures, _find_placements(client, silent_states) if silent_states else {}


def _statuses(replies: Mapping[str, Answer[Status]]) -> dict[str, Status]:
    return {name: reply.data for name, reply in replies.items()}


def _find_placements(client: Client, members: Container[str]) -> Placements:
    """Look up the Kubernetes nodes of these members. The result is empty without a kubeconfig."""
    if (cluster := PodLookup.for_connection(client.connection)) is None:
        return {}
    pods = [pod for pod in cluster.own() if pod.name in members and pod.machine]
    not_ready = cluster.not_ready_nodes(pods)
    return {pod.name: (pod.machine, pod.machine in not_ready) for pod in pods}


def _watch(client: Client, as_json: bool) -> None:
    """Refresh the status until the user interrupts it, or the output is closed."""
    screen = LiveDisplay()
    previous = dict[str, Status]()
    while True:
        try:
            nodes, failures, places = _query_nodes(client)
            if as_json:
                _print_status(nodes, failures, places, as_json)
            else:
                screen.show(render_screen(_statuses(nodes), failures, previous, time.time() * 1000, places))
            previous = _statuses(nodes)
        except ClientError as error:
            if error.exit_code != UNAVAILABLE or as_json:
                raise
            screen.show(f"{render_screen({}, (), {}, 0)}\n{output.wrapped(error.message)}")
        time.sleep(REFRESH_INTERVAL_SECONDS)


def _print_status(
    replies: Mapping[str, Answer[Status]], failures: list[Failure], places: Placements, as_json: bool
) -> None:
    """Print the status once, as JSON or as a table with notes."""
    nodes = _statuses(replies)
    quorum = any(node.quorum for node in nodes.values())
    if as_json:
        leader = next((node.leader for node in nodes.values() if node.quorum and node.leader), None)
        data = {
            "quorum": quorum,
            "leader": leader,
            "nodes": [{"server": reply.server, **to_json(reply.data)} for reply in replies.values()],
            "members": member_entries(nodes, places),
            "unreachable": merge.unreachable(failures),
        }
        output.say_json(data)
        return
    rows = [
        (
            name,
            node.state,
            str(node.term),
            str(node.applied),
            yes_or_no(node.quorum),
            yes_or_no(node.ready),
            _disk_cell(node),
            str(node.sidecars),
            node.version,
        )
        for name, node in sorted(nodes.items())
    ]
    head = ("NODE", "STATE", "TERM", "APPLIED", "QUORUM", "READY", "DISK", "PODS", "VERSION")
    printing.table(head, add_silent_rows(rows, nodes))
    # Take the number of secrets from the node that has applied the most.
    secrets = max(nodes.values(), key=lambda node: node.applied).secrets
    for line in filter(
        None, (f"{_headline(nodes)}; {output.counted(secrets, 'secret')}" if quorum else "", _describe_level(nodes))
    ):
        printing.caption(output.wrapped(line))
    notes = [*_describe_problems(nodes, failures), *describe_placements(places)]
    notes += [f"{name}: {node.clock.trouble}" for name, node in sorted(nodes.items()) if node.clock.trouble]
    # Without a quorum, the headline is not a caption but the last note.
    for line in notes if quorum else [*notes, _headline(nodes)]:
        output.note(output.wrapped(line))


def _disk_cell(node: Status) -> str:
    """Return the DISK column: "yes" for a working disk, "full" for one that works but is full, and otherwise "NO"."""
    return "full" if node.disk_ok and node.disk.full else yes_or_no(node.disk_ok)


def _describe_level(nodes: Mapping[str, Status]) -> str:
    """Describe the store's level, the version of its storage format, and what keeps it from rising.

    The leader's view is preferred. A node is ignored if it has no data yet (`blank`) or has applied nothing since its
    start, because it reports the level of an empty store. Return "" if that leaves no node.
    """
    known = [node for node in nodes.values() if node.state != "blank" and node.applied]
    if not known:
        return ""
    node = max(known, key=lambda node: (node.state == "leader", node.level))
    level = node.level
    newest = node.newest_level
    if level >= newest:
        return f"level {level} of the storage format, which is the newest"
    return f"level {level}, not yet {newest}: " + ("; ".join(node.level_waits_for) or "it is being raised")


def _membership(nodes: Nodes) -> tuple[Sequence[str], Sequence[str]]:
    """Return the voters and learners according to the best-informed node. A partitioned one may have an older list."""
    if not nodes:
        return (), ()
    best = max(nodes.values(), key=lambda node: (node.quorum, node.term, node.applied))
    return best.voters, best.learners


def silent_members(nodes: Nodes) -> dict[str, str]:
    """Map each member that did not respond to "unknown" if a responding node is connected to it, else "unreachable"."""
    voters, learners = _membership(nodes)
    reached = {name for node in nodes.values() for name in node.connected}
    return {name: "unknown" if name in reached else "unreachable" for name in (*voters, *learners) if name not in nodes}


def member_entries(nodes: Nodes, places: Placements) -> list[dict[str, Any]]:
    """Return an entry for each member, for --json."""
    voters, _ = _membership(nodes)
    states = {name: node.state for name, node in nodes.items()} | silent_members(nodes)
    return [
        {"node": name, "state": state, "voter": name in voters, "answered": name in nodes}
        | (dict(zip(("machine", "machine_not_ready"), places[name], strict=True)) if name in places else {})
        for name, state in sorted(states.items())
    ]


def add_silent_rows(rows: Sequence[Sequence[str]], nodes: Nodes) -> list[Sequence[str]]:
    """Add a row for each silent member to the rows of the other nodes, which start with name and state. Sort by
    name.
    """
    silent_rows = []
    for name, state in silent_members(nodes).items():
        _name, _state, *other_cells = rows[0]
        silent_rows.append((name, state, *("-" for _ in other_cells)))
    return sorted([*rows, *silent_rows], key=lambda row: row[0])


def describe_placements(places: Placements) -> list[str]:
    """Return a line for each silent member that names its Kubernetes node."""
    return [
        f"{name} is on Kubernetes node {kubernetes_node}{', which is NotReady' if is_not_ready else ''}; "
        "see `safe doctor`"
        for name, (kubernetes_node, is_not_ready) in sorted(places.items())
    ]


def render_screen(
    nodes: Nodes, failures: Sequence[Failure], previous: Nodes, now_ms: float, places: Placements | None = None
) -> str:
    """Render one screen of --watch. `previous` is the status at the last refresh, for the rate of changes."""
    commit_index = max((node.commit_index for node in nodes.values()), default=0)
    rows = [
        (
            name,
            node.state,
            str(commit_index - node.applied),
            yes_or_no(node.ready),
            _disk_cell(node),
            str(node.sidecars),
            node.version,
        )
        for name, node in sorted(nodes.items())
    ]
    summary = "\n".join(map(output.wrapped, (_headline(nodes), _describe_activity(nodes, previous, now_ms)))).rstrip()
    faults = [f"{fault.message}; {fault.hint}" for fault in volume_faults(nodes.values())]
    notes = map(output.wrapped, (*faults, *_describe_problems(nodes, failures), *describe_placements(places or {})))
    parts = [summary, output.table(WATCH_COLUMNS, add_silent_rows(rows, nodes)) if rows else "", "\n".join(notes)]
    return "\n\n".join(part for part in parts if part)


def yes_or_no(value: object) -> str:
    return "yes" if value else "NO"


def _headline(nodes: Nodes) -> str:
    """State in one line whether writes work."""
    with_leader = [node for node in nodes.values() if node.quorum and node.leader]
    if not nodes:
        return "NO NODE RESPONDS; pods keep their files"
    if not with_leader:
        return "WRITES ARE REFUSED: no quorum; pods still get the committed values"
    node = max(with_leader, key=lambda node: node.term)
    return f"writes work: {node.leader} leads {output.counted(len(node.voters), 'voter')}"


def _describe_activity(nodes: Nodes, previous: Nodes, now_ms: float) -> str:
    """Summarize the secrets, the pods, the rate of changes since `previous`, and the age of the verified backup."""
    if not nodes:
        return ""
    newest = max(nodes.values(), key=lambda node: node.applied)
    parts = [
        output.counted(newest.secrets, "secret"),
        f"{output.counted(sum(node.sidecars for node in nodes.values()), 'pod')} served",
    ]
    earlier = previous.get(newest.node)
    if earlier is not None and (elapsed_ms := newest.at_ms - earlier.at_ms) > 0:
        rate = (newest.applied - earlier.applied) * 1000 / elapsed_ms
        parts.append(f"{output.counted(round(max(rate, 0)), 'change')} per second")
    if (backup := newest.proven_backup) is not UNSET:
        age = f"{output.lasting((now_ms - backup.made_ms) / 1000)} old" if backup else "NONE"
        parts.append(f"verified backup: {age}")
    return ", ".join(parts)


def _describe_problems(nodes: Nodes, failures: Sequence[Failure]) -> list[str]:
    """Return a line for each server that did not respond, and for each disk problem."""
    disk_problems = {name: node.disk.trouble for name, node in sorted(nodes.items())}
    return [f"{failure.server} did not respond: {failure.message}" for failure in failures] + [
        f"{name}: {trouble}" for name, trouble in disk_problems.items() if trouble
    ]


class LiveDisplay:
    """Shows a series of screens. On a terminal each replaces the previous one; in a pipe they follow each other."""

    def __init__(self) -> None:
        self._terminal = sys.stdout is not None and sys.stdout.isatty()
        self._lines = 0
        """The height of the previous screen."""

    def show(self, text: str) -> None:
        """Show the next screen. Raises OutputLostError."""
        if not self._terminal:
            output.say(text + "\n")
            return
        size = os.get_terminal_size(sys.stdout.fileno())
        # Crop to the terminal: the cursor could not move back over lines that wrap or scroll away.
        width = size.columns or 80
        height = max(1, (size.lines or 24) - 1)
        lines = [line[:width] for line in output.printable(text).split("\n")][:height]
        # In ANSI escape codes, `F` moves the cursor up by that many lines, and `J` erases the rest of the screen.
        cursor_up = f"\033[{min(self._lines, height)}F" if self._lines else ""
        output.say_bytes("\n".join([f"{cursor_up}\033[J{lines[0]}", *lines[1:], ""]).encode())
        self._lines = len(lines)
