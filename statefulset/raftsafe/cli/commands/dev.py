"""`safe dev`: validates the options. dev runs the cluster."""

from collections.abc import Sequence
from pathlib import Path

import click

from raftsafe.cli import arguments, global_options, parsing
from raftsafe.client.errors import usage
from raftsafe.dev import programs
from raftsafe.dev.errors import require_linux
from raftsafe.terminal import signals
lazy from raftsafe.dev import demo as demo_setup
lazy from raftsafe.dev import run
lazy from raftsafe.dev.check.run import run as run_checks
lazy from raftsafe.dev.harness import Options


@parsing.command()
@click.option(
    "--demo",
    is_flag=True,
    help="Run three pods of a sample application with a health check, and print how to try a canary on them.",
)
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of store nodes.")
@click.option(
    "--workloads", type=click.IntRange(0, 64), default=1, show_default=True, help="Number of sample workloads."
)
@click.option(
    "--dir",
    "keep",
    type=arguments.FOLDER_OR_CURRENT,
    metavar="PATH",
    help="Keep the data, root key and CAs in this directory, and continue from it next time. Default: nothing is kept.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=17400,
    show_default=True,
    metavar="BASE",
    help="Node i listens on BASE + 10 i (peers), + 1 (delivery), + 2 (admin API), the issuer on BASE + 900, and "
    "the pods of --demo from BASE + 800; 0: any free ports. --check uses free ports unless this is given.",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Give every node this setting: "
    + ", ".join(programs.TUNABLE)
    + "; {name} in it is replaced by the node's name. Repeatable.",
)
@click.option("--check", is_flag=True, help="Run a non-interactive self-test, print the results, and exit.")
@click.option("--json", "as_json", is_flag=True, help="With --check: print the figures as JSON.")
@click.pass_context
def dev(
    ctx: click.Context,
    nodes: int,
    workloads: int,
    keep: Path | None,
    port: int,
    settings: tuple[str, ...],
    check: bool,
    as_json: bool,
    demo: bool = False,
) -> int:
    """Run a whole store on this machine: real nodes, real sidecars, TLS, everything but Kubernetes.

    \b
    It creates a CA and a root key, starts the nodes, a token issuer that stands in for the cluster's service accounts,
    and the sidecar of a sample workload (namespace demo, service account web) that writes to memory. In another
    terminal:
      safe put demo/db --for demo/web                prompts for the value
      safe list
      safe --context safe-dev-viewer list            as a user with only that role; likewise -editor, -revealer
                                                     and -operator. Without it you have all permissions
    If you have a kubeconfig, first run `export SAFE_CONTEXT=safe-dev-admin` in that terminal.
    This shell's SAFE_* variables are not passed to the nodes, because they belong to another store; use --set instead.
    Ctrl-C stops it and removes everything, except the directory of --dir. It is not reachable from other machines.
    """
    require_linux("dev")
    if as_json and not check:
        raise usage("--json requires --check")
    if check and nodes < 3:
        raise usage("--check kills a leader and continues, which needs --nodes 3 or more")
    if check and workloads < 1:
        raise usage("--check needs a workload")
    if check and keep is not None:
        raise usage("--check starts with an empty store: omit --dir")
    if demo and (check or keep is not None or _is_given(ctx, "workloads")):
        raise usage("--demo starts with its own secret and three pods: omit --check, --dir and --workloads")
    global_options.note_ignored()

    # Unless --port is given, a check uses free ports.
    if check and not _is_given(ctx, "port"):
        port = 0
    if demo:
        workloads = len(demo_setup.PODS)
    node_settings = _parse_settings(settings, nodes)
    options = Options(nodes, workloads, keep, port, private=check, restart=not check, settings=node_settings)
    with signals.installed(), run.details():
        return run_checks(options, as_json) if check else run.until_stopped(options, demo)


def _is_given(ctx: click.Context, parameter: str) -> bool:
    return ctx.get_parameter_source(parameter) is not click.core.ParameterSource.DEFAULT


def _parse_settings(assignments: Sequence[str], nodes: int) -> dict[str, str]:
    """Parse the NAME=VALUE arguments of --set. Raises ClientError (usage)."""
    settings: dict[str, str] = {}
    for assignment in assignments:
        key, equals, text = assignment.partition("=")
        if not equals or key not in programs.TUNABLE:
            raise usage("--set is not NAME=VALUE of a supported setting", ", ".join(programs.TUNABLE))
        if key == "SAFE_AUDIT_FILE" and not (text.startswith("/") and ("{name}" in text or nodes == 1)):
            raise usage("SAFE_AUDIT_FILE is not the path of a file for each node", "write /a/folder/{name}.audit")
        settings[key] = text
    return settings
