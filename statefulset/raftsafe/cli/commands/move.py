"""`safe move`: prepare the move of a Helm release. This reads the arguments; the steps are in cli/moves/steps.py."""

import contextlib
import functools
import os
from pathlib import Path

import click

from raftsafe.cli import arguments, options, parsing
from raftsafe.cli.doctor.target import find_target
from raftsafe.cli.moves import helm_command
from raftsafe.cli.moves import own_file as own_files
from raftsafe.cli.moves.cluster import Cluster
from raftsafe.cli.moves.programs import Helm
from raftsafe.cli.moves.secrets import Copies
from raftsafe.cli.moves.steps import Move, list_secrets
from raftsafe.cli.moves.values_file import ValuesFile
from raftsafe.client.errors import ClientError, usage
from raftsafe.client.http import Client
from raftsafe.control.injector import entrypoint
from raftsafe.terminal import output
from raftsafe.version import DOCS


class _WithHelmCommand(parsing.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take the words after `--` as they are."""
        separator = args.index("--") if "--" in args else len(args)
        own_args = args[:separator]
        ctx.meta["helm"] = args[separator + 1 :]
        if "helm" in own_args and "upgrade" in own_args:
            raise click.UsageError("put -- before the Helm command", ctx)
        return super().parse_args(ctx, own_args)


@click.command(cls=_WithHelmCommand)
@options.optional_secrets_argument
@click.option("--back", is_flag=True, help="Return to the Kubernetes Secret, with the store's current values.")
@click.option("-f", "--file", type=arguments.OUTPUT, default="raftsafe.yaml", help="The values file to write.")
@click.option("--entrypoint", "stated", multiple=True, metavar="IMAGE=COMMAND", help="What an image runs. Repeatable.")
@options.timeout_option
def move(names: tuple[str, ...], back: bool, file: Path, stated: tuple[str, ...], timeout: float) -> None:
    """Prepare the move of a Helm release from its Kubernetes Secrets to the store.

    \b
      safe move shop/db -- helm upgrade web ./chart -n shop -f values.yaml
      helm upgrade web ./chart -n shop -f values.yaml -f raftsafe.yaml --wait

    It imports and grants each Secret, reads entrypoints with crane, skopeo or docker, writes the pods' annotations to
    raftsafe.yaml, and checks the upgrade as `safe doctor -f` does. It runs your Helm command only as a dry run, and
    never deletes a Secret or replaces a stored value. Repeat both commands for each upgrade.

    A repeated run says whether the Secret can be deleted. Without a name, it lists the Secrets that the release reads.
    If the file belongs to another release, this one gets raftsafe.NAMESPACE.RELEASE.yaml.
    """
    helm_words = click.get_current_context().meta["helm"]
    if not helm_words:
        hint = f"see `safe move --help`; to rename a secret, see {DOCS}/moving.md#rename-a-secret"
        raise usage("this command moves a Helm release to the store, and needs its `helm upgrade` after --", hint)
    if back and not names:
        raise usage("--back needs the name of a Secret", "omit --back to list those that the release reads")
    entrypoints = dict(map(_parse_entrypoint, stated))
    requested_file = ValuesFile(file)

    target = find_target(os.environ, os.getuid(), options.cluster())
    if isinstance(target.store, ClientError):
        raise target.store
    if target.user is None:
        raise usage("this command reads the release's Secret and workloads", target.why_no_api_access())

    names_context = bool(target.cluster.context)
    helm_with = functools.partial(Helm, helm_words, context=target.user.context, names_context=names_context)
    helm = helm_with(requested_file)
    cluster = Cluster(target)
    with Client(target.store, timeout) as client:
        secrets = [Copies(name, client, cluster.api) for name in names]
        output.note("rendering the release")
        release = helm.identify()
        if not names:
            list_secrets(release, cluster)
            return

        has_moved = bool(cluster.moved_secrets(release))
        is_imported = any(secret.stored and not secret.stored.deleted for secret in secrets)
        own_file = own_files.choose(requested_file, release, has_moved=has_moved, is_imported=is_imported)
        other_file = None
        if own_file is not requested_file:
            with_other_file = helm.with_file
            if with_other_file and file.exists() and not helm_command.has_values_file(helm_words, own_file.path):
                is_in_use = own_file.is_unconfirmed_copy or helm_command.has_values_file(helm_words, file)
                other_file = own_files.OtherFile(file, with_other_file, is_in_use)
            helm = helm_with(own_file)

        steps = Move(secrets, helm, own_file, cluster, timeout)
        if back:
            steps.back()
        else:
            steps.forward(entrypoints, other_file)


def _parse_entrypoint(text: str) -> tuple[str, entrypoint.Entrypoint]:
    image, _, command = text.partition("=")
    with contextlib.suppress(ValueError, KeyError):
        if command != "COMMAND":  # the placeholder in our own hint, if it was not filled in
            return image, entrypoint.parse(command)[entrypoint.ANY_CONTAINER]
    raise usage("--entrypoint takes IMAGE=COMMAND", "for example: --entrypoint 'web:1.2=/run.sh --verbose'")
