"""`safe chaos`: kill nodes while secrets are rotated and read, and check what the applications saw.

The first fault always hits the leader. In a cluster, all store nodes must be ready at the start, and a run lasts at
most two hours. If the store has no persistent volumes, the run never kills a majority.
"""

import os
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from raftsafe.cli import global_options, options, parsing
from raftsafe.cli.in_image import refuse_in_image
from raftsafe.client.errors import DONE, REFUSED, usage
from raftsafe.model import shell
from raftsafe.sidecar.settings.duration import SECOND, nanoseconds
from raftsafe.terminal import output
lazy from raftsafe.client import discovery, tunnel
lazy from raftsafe.dev.chaos import local as local_run
lazy from raftsafe.dev.chaos import pods as cluster_run
lazy from raftsafe.dev.chaos import report
lazy from raftsafe.dev.chaos.plan import PlanError, RunSettings
lazy from raftsafe.dev.chaos.resources import new_workspace
lazy from raftsafe.dev.chaos.target import TargetError, check
lazy from raftsafe.dev.chaos.verdict import judge
lazy from raftsafe.dev.errors import require_linux
lazy from raftsafe.terminal import signals

if TYPE_CHECKING:
    from raftsafe.dev.chaos.plan import Order
    from raftsafe.dev.chaos.verdict import RunRecord
    from raftsafe.kube.kubeconfig import KubeconfigUser

    DurationType = click.ParamType[float]
else:  # generic in the newest click only
    DurationType = click.ParamType


MAX_SECONDS = 999_999 * 3600
"""The longest duration that an option accepts."""


class Seconds(DurationType):
    """Converts whole seconds such as 90, or a duration such as 1m30s, to seconds."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, float):
            return value
        text = str(value)
        seconds = (nanoseconds(f"{text}s" if text.isdigit() else text) or 0) / SECOND
        if not 1 <= seconds <= MAX_SECONDS:
            self.fail("expected a duration such as 120s, 5m or 1h", param, ctx)
        return seconds


def _check_writable(ctx: click.Context, param: click.Parameter, file: Path | None) -> Path | None:
    """Check that the report file can be written, before a run that may take hours."""
    if str(file) == "-":
        raise click.BadParameter(
            "standard output is used for the text report; specify a file or another pipe", ctx, param
        )
    if file is not None and not os.access(file if file.exists() else file.parent, os.W_OK):
        raise click.BadParameter(f"{file} cannot be written", ctx, param)
    return file


RUN_SECTIONS = {
    "Run": ("--duration", "--workloads", "--nodes", "--namespace", "--seed", "--report", "--yes"),
    "Failures": ("--interval", "--force", "--percentage", "--sequence", "--wipe", "--partition"),
}
"""The sections of the help pages of `local` and `pods`."""


def run_options[Function: Callable[..., Any]](duration: str, interval: str) -> Callable[[Function], Function]:
    """Return the options that `local` and `pods` share, with these defaults.

    The options are named like those of common chaos tools that delete pods.
    """
    return options.combine(
        options.json_option,
        click.option(
            "--duration", type=Seconds(), default=duration, show_default=True, help="Duration of the whole run."
        ),
        click.option(
            "--workloads", type=click.IntRange(1, 32), default=4, show_default=True, help="Number of reader pods."
        ),
        click.option("--interval", type=Seconds(), default=interval, show_default=True, help="Time between rounds."),
        click.option(
            "--force",
            is_flag=True,
            help="Send SIGKILL instead of SIGTERM; pods get it within a second or two after SIGTERM.",
        ),
        click.option(
            "--percentage",
            type=click.IntRange(0, 100),
            default=0,
            help="Percentage of the pods in each round, rounded down; at least one pod. Default: one pod.",
        ),
        click.option(
            "--sequence",
            type=click.Choice(["parallel", "serial"]),
            default="parallel",
            show_default=True,
            help="Kill the pods of a round at once, or one after another.",
        ),
        click.option(
            "--seed",
            type=click.IntRange(0, (1 << 31) - 1),
            help="Repeat the plan of this seed. If its first round spares the leader, two pods trade places in it.",
        ),
        click.option(
            "--report",
            "page",
            type=click.Path(dir_okay=False, path_type=Path),
            callback=_check_writable,
            metavar="FILE.html",
            help="Also write the report as an HTML page with a chart.",
        ),
    )


@click.group(cls=parsing.Group)
def chaos() -> None:
    """Kill nodes while a writer rotates secrets and a reader continuously checks the files in pods.

    The run passes if every acknowledged write is kept and counted once, no file was ever missing, partly written, mixed
    with other versions or older than before, and no write failed while there was a quorum. Exit code 0 only if it
    passes with enough activity for a verdict; 1 otherwise.
    """


@chaos.command(short_help="Kill processes of a private `safe dev` on this machine.", sections=RUN_SECTIONS)
@run_options("120s", "10s")
@click.option("--nodes", type=click.Choice(["3", "5"]), default="3", show_default=True, help="Number of store nodes.")
@click.option("--wipe", is_flag=True, help="Also erase the disk of a killed node. Only while the others have a quorum.")
@click.option(
    "--partition",
    "part",
    is_flag=True,
    help="Partition the network between nodes instead: both ways, or one way only.",
)
def local(
    duration: float,
    interval: float,
    force: bool,
    percentage: int,
    sequence: str,
    seed: int | None,
    page: Path | None,
    nodes: str,
    workloads: int,
    wipe: bool,
    part: bool,
    as_json: bool,
) -> int:
    """Kill the nodes of a private `safe dev`, on this machine.

    \b
      safe chaos local --duration 120s --force
      safe chaos local --percentage 100 --interval 20s      all nodes at once
      safe chaos local --partition                          drop packets instead of killing nodes
    """
    refuse_in_image("chaos local", extra="dev", exit_code=REFUSED)

    require_linux("chaos local")
    global_options.note_ignored()

    seed = new_seed() if seed is None else seed
    settings = RunSettings(
        duration, interval, force, percentage, cast("Order", sequence), seed, int(nodes), workloads, wipe, part
    )
    if wipe and not settings.minority:
        raise usage("--wipe erases the disks of a majority, and with them every secret: choose a lower --percentage")
    if part and (force or wipe):
        raise usage("--partition kills no node, so --force and --wipe do not apply", "omit them")
    if part and interval <= local_run.PARTITION_SECONDS:
        raise usage(f"--partition isolates nodes for {local_run.PARTITION_SECONDS:g} s: choose a longer --interval")
    try:
        settings.kills()
    except PlanError as error:
        raise usage(str(error)) from None
    print_progress(f"seed {settings.seed}")
    try:
        with signals.installed():
            record = local_run.run(settings, print_progress)
    except signals.Stopped as stopped:
        # The exit code that a shell reports for a process that this signal has killed.
        return 128 + stopped.number
    flags = [flag for flag, is_set in (("--wipe", wipe), ("--partition", part)) if is_set]
    repeat_command = ["safe", "chaos", "local", *repeat_options(settings), "--nodes", nodes, *flags]
    return print_report(record, shell.quoted(*repeat_command), as_json, page)


@chaos.command(short_help="Delete pods of a store that is installed in a cluster.", sections=RUN_SECTIONS)
@run_options("300s", "30s")
@click.option("--namespace", required=True, metavar="NAME", help="Namespace of the store whose pods are deleted.")
@options.yes_option
def pods(
    duration: float,
    interval: float,
    force: bool,
    percentage: int,
    sequence: str,
    seed: int | None,
    page: Path | None,
    workloads: int,
    namespace: str,
    yes: bool,
    as_json: bool,
) -> int:
    """Delete pods of the store in --namespace, in the cluster of your kubeconfig.

    It creates a temporary namespace with one writer pod and several reader pods, and removes it at the end, even after
    Ctrl-C. The store's other secrets are not read. It requires nearly all permissions of a cluster admin.

    If it is killed, run `kubectl delete namespace -l raftsafe.io/chaos`, and `safe purge` that namespace's secrets.

    \b
      safe chaos pods --namespace raftsafe
      safe chaos pods --namespace raftsafe --force --duration 10m --sequence serial --percentage 100
    """
    user, path = kubeconfig_user(namespace)

    if duration > cluster_run.MAX_DURATION_SECONDS:
        raise usage("--duration is at most 2h: the kubelet does not keep more of the writer's log")
    store = cluster_run.find(user, namespace)
    seed = new_seed() if seed is None else seed
    size = len(store.nodes)
    settings = RunSettings(duration, interval, force, percentage, cast("Order", sequence), seed, size, workloads)
    try:
        settings.kills()
        check(settings, store)
    except (PlanError, TargetError) as error:
        raise usage(str(error)) from None
    workspace = new_workspace(new_run_id(), workloads, seed, duration)
    cluster_run.require_permissions(user, namespace, workspace.namespace)
    if not yes:
        question = f"Delete pods of the store in namespace {namespace} of context {user.context} for {duration:g} s?"
        options.confirm(question, "pods would be deleted", "nothing was done")
    print_progress(f"seed {settings.seed}")
    try:
        with signals.installed():
            record = cluster_run.ClusterRun(user, path, settings, store, workspace, print_progress).run()
    except signals.Stopped as stopped:
        # The exit code that a shell reports for a process that this signal has killed.
        return 128 + stopped.number
    repeat_command = [
        "safe",
        f"--context={user.context}",
        "chaos",
        "pods",
        f"--namespace={namespace}",
        *repeat_options(settings),
    ]
    return print_report(record, shell.quoted(*repeat_command), as_json, page)


def kubeconfig_user(namespace: str) -> tuple[KubeconfigUser, str]:
    """Return the kubeconfig's user and the kubeconfig's path.

    Raises ClientError (usage) if there is none, or if the settings may select a different store than `namespace`.
    """
    cluster = options.cluster()
    if cluster.is_dev:
        raise usage("a `safe dev` has no pods", "`safe chaos local` starts its own store")
    if os.environ.get("SAFE_SERVER"):
        raise usage("SAFE_SERVER is set, and this needs a cluster", "unset SAFE_SERVER: it may be another store")
    global_options.store_namespace(namespace)  # raises if --store-namespace names a different namespace
    if cluster.account:
        output.note("note: the service account is ignored: pods are deleted as the user of your kubeconfig")
    path = discovery.kubeconfig(os.environ)
    if not path:
        raise usage("there is no kubeconfig", "set KUBECONFIG; the default is ~/.kube/config")
    return tunnel.open_kubeconfig(path, cluster), path


def new_run_id() -> str:
    """Return a random ID that makes the temporary namespace of a run unique."""
    return secrets.token_hex(4)


def new_seed() -> int:
    return secrets.randbelow(1 << 31)


def repeat_options(settings: RunSettings) -> list[str]:
    """Return the options that reproduce this plan."""
    words = [f"--duration={settings.duration:g}s", f"--interval={settings.interval:g}s"]
    if settings.percentage:  # the default takes one pod, but would read as none
        words.append(f"--percentage={settings.percentage}")
    words.append(f"--workloads={settings.workloads}")
    return [
        *words,
        f"--sequence={settings.sequence}",
        f"--seed={settings.seed}",
        *(["--force"] if settings.force else []),
    ]


def print_progress(line: str) -> None:
    """Print a line with the time of day to standard error."""
    output.note(f"{time.strftime('%H:%M:%S')}  {line}")


def print_report(record: RunRecord, repeat_command: str, as_json: bool, page: Path | None) -> int:
    """Print the verdict, write the HTML report if `page` is given, and return the exit code."""
    verdict = judge(record)
    if as_json:
        output.say_json({**verdict.as_json(), "again": repeat_command})
    else:
        for line in report.lines(verdict, repeat_command):
            output.say(line)
    if page is not None:
        try:
            page.write_text(report.page(record, verdict, repeat_command), "utf-8")
        except OSError as error:
            raise usage(f"the page was not written: {error.strerror}", "the report is above") from None
    return REFUSED if verdict.wrong else DONE
