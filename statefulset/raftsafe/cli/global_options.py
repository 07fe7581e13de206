"""Handles the options before the command, which select a store. A command honors each one, or reports that it ignores
it.
"""

from collections.abc import Collection
from typing import Final

import click
from click.core import ParameterSource

from raftsafe.client.connection import ClusterOptions
from raftsafe.client.errors import usage
from raftsafe.terminal import hints, output

OPTIONS: Final = {"context": "--context", "namespace": "--store-namespace", "account": "--as-service-account"}
"""Maps each parameter of `safe` to its option."""
_HONORED: Final = {"dev": (), "images": (), "chaos": (), "install": ("context", "namespace")}
"""The parameters that each of these commands honors. Other commands honor all of them."""
_HANDLED_KEY: Final = "raftsafe.handled_options"


def mark_handled(*parameters: str) -> None:
    """Record that the running command has honored these parameters, or reported that it ignores them."""
    ctx = click.get_current_context(silent=True)
    if ctx is not None:
        ctx.meta.setdefault(_HANDLED_KEY, set()).update(parameters)


def note_ignored() -> None:
    """Name the options on the command line that the command has not used.

    Variables are not named: they are set once for a shell, and not for one command."""
    root = click.get_current_context().find_root()
    handled = root.meta.get(_HANDLED_KEY, ())
    ignored = [option for name, option in OPTIONS.items() if name not in handled and _is_on_command_line(root, name)]
    if ignored:
        output.note(f"note: this command does not contact a cluster, so it ignores {' and '.join(ignored)}")
    mark_handled(*OPTIONS)


def repeat_in_hints(cluster: ClusterOptions, commands: Collection[str]) -> None:
    """Make every `safe` command that a hint suggests repeat the global options, so that it reaches the same store.

    `commands` are the names of the subcommands. Each gets only the options that it honors. Settings from environment
    variables are not repeated, because they apply to the next command anyway.
    """
    root = click.get_current_context().find_root()
    typed = [name for name in OPTIONS if _is_on_command_line(root, name)]

    def words(command: str) -> list[str]:
        """Return the options and their values to add to a suggestion of this command."""
        needed = (name for name in typed if name in _HONORED.get(command, OPTIONS))
        return [word for name in needed for word in (OPTIONS[name], root.params[name])]

    # kubectl and helm do not read SAFE_CONTEXT, so they always need the option.
    hints.select({command: words(command) for command in commands}, "" if cluster.is_dev else cluster.context)


def warn_context_not_applied() -> None:
    """Warn that the tool which applies printed manifests chooses the cluster, whatever context `safe` was given."""
    if context := click.get_current_context().find_root().params["context"]:
        output.note(
            f"warning: the context {context} has no effect on the command that applies the manifests; give it to that "
            "command too (kubectl --context, helm --kube-context)"
        )
    mark_handled("context")


def store_namespace(own_option: str | None) -> str:
    """Choose the store's namespace for a command that has its own --namespace.

    An option overrides SAFE_NAMESPACE, and two options must agree. Raises ClientError."""
    root = click.get_current_context().find_root()
    mark_handled("namespace")
    global_value: str = root.params["namespace"]
    if own_option is None:
        return global_value
    if own_option != global_value and _is_on_command_line(root, "namespace"):
        message = "two namespaces are specified: --store-namespace and --namespace name different namespaces"
        raise usage(message, "give only one of them")
    return own_option


def _is_on_command_line(root: click.Context, parameter: str) -> bool:
    """Return whether the parameter was given on the command line, and not by a variable or a default."""
    return root.get_parameter_source(parameter) is ParameterSource.COMMANDLINE
