"""Defines the top-level command `safe`: its subcommands, and the options before them.

A subcommand is imported only when it is used, so `safe list` neither pays for the imports of `safe dev` nor fails if
the packages of another command are not installed.
"""

import importlib
import sys
from pathlib import Path

import click
from click.core import ParameterSource
lazy from click.shell_completion import CompletionItem

from raftsafe.cli import global_options
from raftsafe.cli.arguments import Context, is_workload
from raftsafe.cli.in_image import refuse_in_image
from raftsafe.cli.parsing import Group
from raftsafe.client.connection import ClusterOptions
from raftsafe.install.installation import NAMESPACE
from raftsafe.sidecar.wire import names
from raftsafe.version import DOCS, VERSION
lazy from raftsafe.dev.errors import require_linux

COMMANDS = {
    "put": "raftsafe.cli.commands.put:put",
    "patch": "raftsafe.cli.commands.put:patch",
    "apply": "raftsafe.cli.commands.apply:apply",
    "move": "raftsafe.cli.commands.move:move",
    "get": "raftsafe.cli.commands.read:get",
    "list": "raftsafe.cli.commands.read:list_",
    "history": "raftsafe.cli.commands.versions:history",
    "rollback": "raftsafe.cli.commands.versions:rollback",
    "rotate": "raftsafe.cli.commands.rotate:rotate",
    "delete": "raftsafe.cli.commands.delete:delete",
    "undelete": "raftsafe.cli.commands.delete:undelete",
    "purge": "raftsafe.cli.commands.delete:purge",
    "grant": "raftsafe.cli.commands.grants:grant",
    "revoke": "raftsafe.cli.commands.grants:revoke",
    "explain": "raftsafe.cli.commands.grants:explain",
    "status": "raftsafe.cli.commands.status:status",
    "sidecars": "raftsafe.cli.commands.sidecars:sidecars",
    "rollout": "raftsafe.cli.commands.rollout:rollout",
    "doctor": "raftsafe.cli.commands.doctor:doctor",
    "seal": "raftsafe.cli.commands.seal:seal_",
    "audit": "raftsafe.cli.commands.audit:audit",
    "backup": "raftsafe.cli.commands.backup:backup",
    "replace": "raftsafe.cli.commands.replace:replace",
    "recover": "raftsafe.cli.commands.recover:recover",
    "keys": "raftsafe.cli.commands.keys:keys",
    "quota": "raftsafe.cli.commands.quota:quota",
    "images": "raftsafe.cli.commands.images:images",
    "install": "raftsafe.cli.commands.install:install",
    "run": "raftsafe.cli.commands.run:run",
    "dev": "raftsafe.cli.commands.dev:dev",
    "chaos": "raftsafe.cli.commands.chaos:chaos",
}
SECTIONS = {
    "Secrets": {
        "put": "Write a secret.",
        "patch": "Change some fields of a secret.",
        "apply": "Create or update secrets from files.",
        "seal": "Encrypt values for Git.",
        "get": "Show version, fields and grants of a secret.",
        "list": "List secrets.",
        "history": "Show the versions that are kept.",
        "rollback": "Roll back to an older version.",
        "rotate": "Rotate the generated fields of a secret.",
        "delete": "Delete a secret.",
        "undelete": "Restore a deleted secret.",
        "purge": "Permanently remove a secret.",
    },
    "Access": {
        "grant": "Grant a secret to workloads.",
        "revoke": "Revoke a secret from workloads.",
        "explain": "Explain whether a workload gets a secret.",
        "audit": "Verify audit logs, and find who had a secret.",
    },
    "Delivery": {
        "move": "Move a Helm release to the store, or back.",
        "rollout": "Follow a new version to the pods.",
        "sidecars": "Show which pods hold which version.",
    },
    "Operations": {
        "status": "Show cluster status.",
        "doctor": "Diagnose an installation.",
        "images": "Build the images of an installation.",
        "install": "Print the Kubernetes manifests.",
        "backup": "Save, verify and restore backups.",
        "replace": "Give one member a new pod and a new volume.",
        "recover": "Recover after losing a majority of disks.",
        "keys": "Show and rotate the store's keys.",
        "quota": "Show and limit what each namespace holds.",
    },
    "Development": {
        "run": "Run a program with secrets as variables.",
        "dev": "Run a local store to try it out.",
        "chaos": "Kill nodes and check what applications see.",
    },
}
"""The summary of each command, by section of --help. Kept here, so that help and completion import no command."""
SUMMARIES = {name: summary for section in SECTIONS.values() for name, summary in section.items()}
EPILOG = """
To try it, run `safe dev`. `safe COMMAND --help` has options and examples.
Without a kubeconfig, set SAFE_SERVER, SAFE_CA_FILE and SAFE_TOKEN_FILE.
Completion: eval "$(_SAFE_COMPLETE=bash_source safe)"; zsh and fish likewise.
Exit codes: 0 done, 1 refused, 2 wrong usage or setting, 3 try again later.
"""


class LazyGroup(Group):
    """A group that lists its commands by name, and imports one only to run it."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module, _, attribute = COMMANDS[cmd_name].partition(":")
        try:
            command = getattr(importlib.import_module(module), attribute)
        except ImportError as error:
            return _unavailable_command(cmd_name, error.name or "a package")
        assert isinstance(command, click.Command)
        command.short_help = SUMMARIES[cmd_name]
        return command

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, and then the options."""
        width = max(map(len, SUMMARIES))
        for title, summaries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, summary in summaries.items()])
        with formatter.section("Options, before the command"):
            formatter.write_dl([row for param in self.get_params(ctx) if (row := param.get_help_record(ctx))])

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the closing notes, and the directory of the manual if there is one. Images have no manual."""
        formatter.write(EPILOG)
        for root in (Path(__file__).parents[3], Path(sys.prefix, "share", "doc", "raftsafe")):
            if (root / DOCS / "reference" / "commands.md").exists():
                formatter.write(f"Manual: {root / DOCS}\n")
                return

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        commands = [CompletionItem(name, help=text) for name, text in SUMMARIES.items() if name.startswith(incomplete)]
        return commands + click.Command.shell_complete(self, ctx, incomplete)


def extra_of(module: str) -> str:
    """Return the extra in pyproject.toml that installs a module. Only `safe dev` and `safe chaos local` need `dev`."""
    cli_packages = (
        "click", "rich", "cryptography", "yaml", "dotenv", "msgspec", "h11", "wsproto", "kubernetes", "urllib3",
    )  # fmt: skip
    return "cli" if module.partition(".")[0] in cli_packages else "dev"


def _unavailable_command(name: str, package: str) -> click.Command:
    """Return a stand-in for a command that cannot be imported. Running it tells the user what to install."""

    def run() -> None:
        if name == "dev":
            refuse_in_image(name, extra="dev")

            require_linux(name)  # elsewhere, no package would help
        install_command = f"pip install 'raftsafe[{'dev' if name == 'dev' else extra_of(package)}]'"
        raise click.UsageError(f"`safe {name}` needs {package}, which is not installed. {install_command}")

    # Accept any arguments, so that the user sees this error and not one about an unknown option.
    settings = {"ignore_unknown_options": True, "allow_extra_args": True}
    return click.Command(name, callback=run, short_help="(not installed)", context_settings=settings)


def _print_version(ctx: click.Context, _: click.Parameter, is_requested: bool) -> None:
    """Print the version and exit for --version, except during shell completion (`resilient_parsing`)."""
    if is_requested and not ctx.resilient_parsing:
        click.echo(f"safe {VERSION}")
        ctx.exit()


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, help="Print the version."
)
@click.option(
    "--context",
    type=Context(),
    envvar="SAFE_CONTEXT",
    metavar="NAME",
    help="Context of the kubeconfig, or of `safe dev`.",
)
@click.option(
    "--store-namespace",
    "namespace",
    envvar="SAFE_NAMESPACE",
    default=NAMESPACE,
    show_default=True,
    metavar="NAME",
    help="Namespace where the store is installed.",
)
@click.option(
    "--as-service-account",
    "account",
    envvar="SAFE_AS_SERVICEACCOUNT",
    metavar="NAMESPACE/NAME",
    help="Act as this service account, for kubeconfig users who have no token.",
)
@click.pass_context
def safe(ctx: click.Context, context: str | None, namespace: str, account: str | None) -> None:
    """Keep secrets in the raftsafe store and decide which workloads get them."""
    if not names.is_namespace(namespace):
        raise click.BadParameter("expected a namespace name", ctx, param_hint="--store-namespace")
    if account is not None and (not is_workload(account) or "*" in account):
        raise click.BadParameter("expected NAMESPACE/NAME", ctx, param_hint="--as-service-account")
    has_namespace_option = ctx.get_parameter_source("namespace") is ParameterSource.COMMANDLINE
    cluster = ClusterOptions(context or "", namespace, account or "", bool(context or account or has_namespace_option))
    if account is not None and cluster.is_dev:
        raise click.UsageError(
            "--as-service-account requires a kubeconfig; a `safe dev` context has its own identity", ctx
        )
    ctx.obj = cluster
    global_options.repeat_in_hints(cluster, COMMANDS)


@safe.result_callback()
def _finish(result: object, **_: object) -> object:
    """After a command has run, report the global options that it ignored."""
    global_options.note_ignored()
    return result
