"""Parameter types that several commands share, so that `payments/db` means the same everywhere.

Errors never quote the input, because it may be a secret value in the wrong place.
"""

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
lazy from click.shell_completion import CompletionItem

from raftsafe.client import discovery
from raftsafe.client.connection import ClusterOptions
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output, reader
lazy from raftsafe.cli.complete import secret_names

if TYPE_CHECKING:
    TextType = click.ParamType[str]
    PathType = click.ParamType[Path]
    FieldFileType = click.ParamType[tuple[str, Path]]
    FieldPatternType = click.ParamType[tuple[str, str]]
else:  # generic in the newest click only
    TextType = PathType = FieldFileType = FieldPatternType = click.ParamType

FIELD_NAME_RULE = "a field name has letters, digits, '.', '_' and '-'; it is not '.', and does not start with '..'"
NAMESPACE_KEY = "raftsafe.namespace"
"""Key in click's `Context.meta` for the value of a command's own -n, which completes a name without a namespace."""
EMPTY_VALUE_MESSAGE = "it is empty. Is a variable not set?"
_SERVICE_ACCOUNT = r"[a-z0-9](?:[a-z0-9.-]{0,251}[a-z0-9])?"


def is_workload(text: str) -> bool:
    """Return whether the text is NAMESPACE/SERVICEACCOUNT, where either part may be `*`."""
    namespace, slash, account = text.partition("/")
    has_valid_parts = (namespace == "*" or names.is_namespace(namespace)) and (
        account == "*" or re.fullmatch(_SERVICE_ACCOUNT, account)
    )
    return bool(slash and has_valid_parts)


class SecretName(TextType):
    """Validates NAMESPACE/NAME. If the command has -n, the namespace may be omitted, and is then added."""

    name = "namespace/name"

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Suggest the names of stored secrets."""
        root_params = ctx.find_root().params  # completion runs no command, so `obj` is not set
        context = root_params.get("context") or ""
        has_namespace = ctx.find_root().get_parameter_source("namespace") is click.core.ParameterSource.COMMANDLINE
        # `explicit` means that an option selects the cluster. Completion then suggests names only for a `safe dev`.
        cluster = ClusterOptions(context, explicit=bool(context or root_params.get("account") or has_namespace))
        return [CompletionItem(name) for name in secret_names(incomplete, cluster)]

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return NAMESPACE/NAME. With -n, a bare NAME and kubectl's `secret/NAME` are accepted too."""
        namespace = ctx.meta.get(NAMESPACE_KEY) if ctx is not None else None
        if namespace is not None:
            if namespace != "secret":
                value = str(value).removeprefix("secret/")  # as kubectl writes it
            if "/" in str(value) and not str(value).startswith(f"{namespace}/"):
                self.fail("its namespace differs from -n", param, ctx)
            value = value if "/" in str(value) else f"{namespace}/{value}"
        if not names.is_secret(str(value)):
            self.fail(
                "expected NAMESPACE/NAME, for example payments/db: lowercase letters, digits, '-' and, in the name, "
                "'.'",
                param,
                ctx,
            )
        return str(value)


class Workload(TextType):
    """Validates NAMESPACE/SERVICEACCOUNT, where either part may be `*`."""

    name = "namespace/serviceaccount"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if not is_workload(str(value)):
            self.fail(
                "expected NAMESPACE/SERVICEACCOUNT, for example payments/api, or 'payments/*' (in quotes) for every "
                "service account in a namespace",
                param,
                ctx,
            )
        return str(value)


class Namespace(TextType):
    """Validates the name of a namespace."""

    name = "namespace"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if not names.is_namespace(str(value)):
            self.fail("expected a namespace name: lowercase letters, digits and '-'", param, ctx)
        return str(value)


class Context(TextType):
    """Accepts the name of a context. Shell completion suggests those of a running `safe dev`."""

    name = "name"

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        contexts = discovery.dev_contexts(discovery.dev_folder(os.environ, os.getuid()), os.getuid())
        return [CompletionItem(name) for name in sorted(contexts) if name.startswith(incomplete)]

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the name. Note that an empty one is ignored, except during shell completion (`resilient_parsing`)."""
        if not value and not (ctx and ctx.resilient_parsing):
            output.note("note: --context is empty, so it is ignored. Is a variable not set?")
        return str(value)


class InputPath(PathType):
    """Accepts the path of a file to read, or `-`. An empty path is refused: it would mean the current directory."""

    name = "path"

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        return [CompletionItem(incomplete, type="file")]

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Path:
        if not str(value):
            self.fail(EMPTY_VALUE_MESSAGE, param, ctx)
        return to_path(value)


class OutputPath(InputPath):
    """Accepts the path of a file to write, or `-`."""


class Folder(InputPath):
    """Accepts the path of a directory. `-` is refused: it would create or read a directory of that name."""

    name = "folder"

    def __init__(self, *, may_be_empty: bool) -> None:
        self._may_be_empty = may_be_empty
        """Whether an empty argument means the current directory. Otherwise it is refused."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Path:
        if str(value) == reader.STDIN:
            self.fail("expected a directory, not a pipe; for a directory named - write ./-", param, ctx)
        if not str(value) and self._may_be_empty and param is not None:
            output.note(f"note: {param.opts[0]} is empty, so the current directory is used. Is a variable not set?")
            return Path()
        return super().convert(value, param, ctx)


def to_path(word: str | Path) -> Path:
    """Convert an argument to a path. `./-` is made absolute, because pathlib would shorten it to `-`, standard
    input.
    """
    path = Path(word)
    return path.absolute() if str(path) == reader.STDIN and str(word) != reader.STDIN else path


class FieldFile(FieldFileType):
    """Parses FIELD=PATH into (field, path)."""

    name = "field=path"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, Path]:
        if isinstance(value, tuple):
            return value
        field, equals, path = str(value).partition("=")
        if equals and path and field and not names.is_field(field):
            self.fail(f"the part before '=' cannot be a field: {FIELD_NAME_RULE}", param, ctx)
        if not equals or not path or not field:
            self.fail("expected FIELD=PATH, for example tls.key=/path/to/key.pem", param, ctx)
        return field, to_path(path)


class FieldPattern(FieldPatternType):
    """Parses FIELD=PATTERN into (field, pattern)."""

    name = "field=pattern"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, str]:
        if isinstance(value, tuple):
            return value
        field, equals, pattern = str(value).partition("=")
        if equals and pattern and field and not names.is_field(field):
            self.fail(f"the part before '=' cannot be a field: {FIELD_NAME_RULE}", param, ctx)
        if not equals or not pattern or not field:
            example = "For example, 'pin=[0-9]{20}', or --field FIELD --generate for the default pattern"
            self.fail(f"expected FIELD=PATTERN. {example}", param, ctx)
        return field, pattern


PATH = InputPath()
OUTPUT = OutputPath()
FOLDER = Folder(may_be_empty=False)
FOLDER_OR_CURRENT = Folder(may_be_empty=True)
"""For the options that treat an empty argument as the current directory."""
SECRET = SecretName()
WORKLOAD = Workload()
NAMESPACE = Namespace()
