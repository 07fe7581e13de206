"""Run `safe dev`: start the cluster, show its state until a signal arrives, and clean up."""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

lazy from rich.console import Console
lazy from rich.live import Live
lazy from rich.text import Text

from raftsafe.client import discovery
from raftsafe.client.connection import DEV_ADMIN_CONTEXT
from raftsafe.client.errors import DONE, REFUSED
from raftsafe.dev import demo as demo_setup
from raftsafe.dev import programs
from raftsafe.dev.errors import DevError
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model import shell
from raftsafe.terminal import output, signals
lazy from raftsafe.dev import view

if TYPE_CHECKING:
    from raftsafe.dev.view import Snapshot

REFRESH_SECONDS: Final = 0.5
"""Time between two updates of the display."""


@contextlib.contextmanager
def details() -> Iterator[None]:
    """Print the log lines of a DevError before the error itself is reported."""
    try:
        yield
    except DevError as error:
        for line in error.details:
            output.note(line)
        raise


def until_stopped(options: Options, demo: bool = False) -> int:
    """Run a cluster until a signal arrives. Return exit code 0 if nothing was left behind.

    With `demo`, its workloads are the pods of the sample application.
    """
    events = EventPrinter()
    cluster = demo_setup.DemoCluster(options, events) if demo else DevCluster(options, events)
    try:
        cluster.start()
        safe = programs.invocation(sys.argv[0])
        expected = discovery.dev_folder({}, os.getuid())
        # The instructions stand last in a log, where the user looks. A terminal gets a live display below them.
        first = _print_store_nodes(cluster) if demo and not sys.stdout.isatty() else None
        output.say(demo_setup.how_to(cluster, expected, sys.argv[0]) if demo else how_to(cluster, expected, safe))
        sys.stdout.flush()
        _show(cluster, events, safe, first)
    except signals.Stopped as stopped:
        # From here on, another Ctrl-C must not change the exit code.
        signals.leave()
        _note(f"safe dev: {stopped}, stopping ...")
    finally:
        left = cluster.stop()
    for place in left:
        _note(f"safe dev: left behind: {place}")
    if not left:
        _note("safe dev: stopped" + (f"; the data is in {options.keep}" if options.keep else ", nothing is left"))
    return REFUSED if left else DONE


def _note(text: str) -> None:
    """Print to standard error, unless the terminal has closed, as after SIGHUP."""
    with contextlib.suppress(OSError):
        output.note(text)


class EventPrinter:
    """Prints events with a timestamp, to standard error or above the live display."""

    def __init__(self) -> None:
        self.sink: Callable[[str], None] = _note
        """Prints one line. _show() replaces it while it displays the cluster."""

    def __call__(self, line: str) -> None:
        self.sink(f"{time.strftime('%H:%M:%S')}  {line}")


def how_to(cluster: DevCluster, expected: Path, safe: str) -> str:
    """Return the instructions for using the cluster from another terminal. `expected` is the directory that `safe`
    finds by default, and `safe` is the command to type.
    """
    lines = [
        f"{output.counted(len(cluster.names), 'node is', 'nodes are')} ready; admin API: {', '.join(cluster.servers())}"
    ]
    variables = []
    if cluster.folders.path != expected:
        variables.append(f"{discovery.MEMORY_VARIABLE}={shell.quoted(str(cluster.folders.path.parent))}")
    if discovery.kubeconfig(os.environ):
        variables.append(f"SAFE_CONTEXT={DEV_ADMIN_CONTEXT}")
    if variables:
        lines += ["In another terminal, first:", f"  export {' '.join(variables)}"]
    lines.append("In another terminal:" if len(lines) == 1 else "then:")
    lines.append(f"  {safe} put demo/db --for demo/web          (prompts for the value)")
    lines.append(f"  {safe} list")
    lines.append(
        f"  {safe} --context safe-dev-viewer list      (or -editor, -revealer, -operator: with that role only)"
    )
    for workload in cluster.workloads.values():
        lines.append(f"Files of {workload.namespace}/{workload.serviceaccount}: {workload.mount}")
    lines.append(f"Logs: {cluster.folders.logs}; data (encrypted): {cluster.folders.data}")
    lines.append("Ctrl-C stops it" + (", and keeps the data." if cluster.options.keep else " and removes everything."))
    return "\n".join(lines)


def _print_store_nodes(cluster: DevCluster) -> Snapshot:
    """Print the process of each store node, which the tutorial asks to kill. Return the state of the cluster."""
    snapshot = view.observe(cluster)
    for name in cluster.names:
        output.say(f"{name}: {snapshot.processes[name]}")
    return snapshot


def _show(cluster: DevCluster, events: EventPrinter, safe: str, before: Snapshot | None = None) -> None:
    """Show a live display on a terminal, or else print a line for each change, until signals.Stopped is raised.

    The first lines describe the whole cluster, unless its state `before` is given.
    """
    if not sys.stdout.isatty():
        events.sink = _print_line
        for after in _snapshots(cluster):
            for line in view.changes(before, after):
                events(line)
            before = after

    console = Console()
    live = Live(view.render(view.observe(cluster), safe), console=console, auto_refresh=False)
    events.sink = lambda line: console.print(Text(output.printable(line)))
    try:
        with live:
            for snapshot in _snapshots(cluster):
                live.update(view.render(snapshot, safe), refresh=True)
    except OSError:
        raise signals.Stopped(signal.SIGHUP) from None  # the terminal is gone
    finally:
        events.sink = _note


def _snapshots(cluster: DevCluster) -> Iterator[Snapshot]:
    """Yield the state of the cluster forever: at every refresh while something happens, and less often otherwise."""
    pace = view.Pace()
    while True:
        if pace.is_due(view.activity(cluster), time.monotonic()):
            yield view.observe(cluster)
        time.sleep(REFRESH_SECONDS)


def _print_line(text: str) -> None:
    output.say(text)
    sys.stdout.flush()
