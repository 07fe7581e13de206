"""Accepts command lines in the style of kubectl where their meaning is clear, and otherwise gives a hint."""

import re
from collections.abc import Sequence
from typing import Final
lazy import difflib

import click

from raftsafe.sidecar.wire import names
from raftsafe.version import DOCS

ALIASES: Final = {"describe": "get", "show": "get", "ls": "list"}
"""Other names of read-only commands, which run directly."""
SUGGESTIONS: Final = {
    "rm": "delete",
    "remove": "delete",
    "del": "delete",
    "create": "put",
    "set": "put",
    "add": "put",
    "write": "put",
    "read": "get",
    "edit": "patch",
    "update": "patch",
    "restore": "undelete",
    "logs": "audit",
    "pods": "sidecars",
    "cat": "get",
    "view": "get",
    "find": "list",
    "search": "list",
    "log": "history",
    "blame": "history",
    "versions": "history",
    "revert": "rollback",
    "renew": "rotate",
    "import": "apply",
    "share": "grant",
    "destroy": "purge",
}
"""Names that other tools use, and the command to suggest. A command that changes something never runs on a guess."""
_NO_UNSEALING: Final = "store nodes need no unsealing, and `safe doctor` says why one is not ready"
_COPY: Final = "copy a secret with `safe get OLD --reveal --json | safe put NEW --from-json - --if-version 0`"
_RENAME: Final = (
    f"{_COPY}, then grant the copy, switch the pods and delete the original: {DOCS}/moving.md#rename-a-secret"
)
_RUN: Final = "`safe run NAMESPACE/NAME -- COMMAND` gives a program its secrets as variables"
_DIFF: Final = (
    "`safe history NAME` shows what each version changed, and `safe apply --dry-run` what a file would change"
)
_UNUSED: Final = "`safe list --unused` finds the secrets that nothing uses"
ADVICE: Final = {
    **dict.fromkeys(("safe cp", "safe copy", "safe clone", "safe duplicate"), _COPY),
    **dict.fromkeys(("safe mv", "safe rename", "safe ren"), _RENAME),
    **dict.fromkeys(("safe env", "safe dotenv", "safe exec", "safe shell"), _RUN),
    **dict.fromkeys(("safe diff", "safe compare"), _DIFF),
    **dict.fromkeys(("safe unused", "safe prune", "safe clean", "safe cleanup", "safe gc"), _UNUSED),
    "safe export": f"{_RUN}, and `safe get NAME --reveal --json` prints them",
    "safe reveal": "did you mean `safe get NAME --reveal`?",
    "safe restart": "`kubectl rollout restart` restarts a workload",
    "safe uninstall": f"{DOCS}/operating.md has the steps",
    "safe kv": "use `safe get`, `safe put`, `safe patch` or `safe list` directly",
    "safe login": "`safe` uses your kubeconfig, as kubectl does",
    "safe unseal": _NO_UNSEALING,
    "safe operator": _NO_UNSEALING,
    "safe completion": 'run eval "$(_SAFE_COMPLETE=bash_source safe)", or use zsh_source or fish_source',
    "safe undo": "`safe rollout undo` ends a running canary, and `safe rollback` restores an earlier version",
    "safe promote": "did you mean `safe rollout promote`?",
    "safe rollout history": "did you mean `safe history`?",
    "safe rollout restart": "`kubectl rollout restart` restarts a workload",
}
"""Commands that users know from Vault or kubectl, and for which no command of the same group can be suggested."""
DELIVERING_COMMANDS: Final = ("put", "patch", "apply", "rotate", "rollback", "undelete", "grant", "promote", "undo")
"""The commands after which a user may want to wait for the pods."""
SWITCH_WORDS: Final = {"yes": True, "true": True, "no": False, "false": False, "never": False}
"""The values of --always-canary, and what each means."""
_RESOURCE_KINDS: Final = ("secret", "secrets")
_ATTACHED_FORMAT: Final = re.compile(r"(?:-o=?|--output=)(\w+)")


def suggest_command(word: str, known: list[str]) -> str:
    """Return the command that an unknown word probably means, or ""."""
    if SUGGESTIONS.get(word) in known:
        return SUGGESTIONS[word]
    for command in known:
        if sorted(command) == sorted(word.lower()):  # swapped letters
            return command
    # With difflib's default of 0.6, other words match too: `reload` would suggest `replace`, which discards a volume.
    similar = difflib.get_close_matches(word, known, 1, cutoff=0.75)
    return similar[0] if similar else ""


def translate_group_args(args: list[str], known: list[str]) -> list[str]:
    """Translate `help`, `help COMMAND` and `version` into --help and --version. `known` lists the group's commands.

    Only the top-level group has --version. It is recognized by its command `put`.
    """
    if args[:1] == ["help"] and "help" not in known:
        return [*args[1:], "--help"]
    return ["--version"] if args == ["version"] and "put" in known else args


def translate_command_args(command: click.Command, args: list[str]) -> list[str]:
    """Translate a command's arguments from the style of kubectl into the form that click parses.

    Raises click.UsageError for an unsupported output format, and for a `get` of several secrets.
    """
    options = [param for param in command.params if isinstance(param, click.Option)]
    has_namespace = _names_namespace(args)
    words, positionals = _translate_options(command.name, options, args, has_namespace)
    if command.name == "get":
        return _translate_get(words, positionals, has_namespace)
    takes_names = any(param.name == "names" for param in command.params)
    if takes_names and len(positionals) > 1 and words[positionals[0]] in _RESOURCE_KINDS:
        del words[positionals[0]]  # `delete secret db -n shop` must not delete shop/secret
    return words


def _names_namespace(args: Sequence[str]) -> bool:
    """Return whether the arguments select a namespace, also in the forms -nshop and --namespace=shop."""
    return any(word.startswith(("-n", "--namespace")) for word in args)


def _translate_options(
    command_name: str | None, options: Sequence[click.Option], args: list[str], has_namespace: bool
) -> tuple[list[str], list[int]]:
    """Return the arguments with their options translated, and the indexes of the positional arguments among them.

    `-o json` becomes --json, and --dry-run=MODE and a --generate without a pattern become flags. `list` drops `-A`,
    because it lists all namespaces anyway. An --always-canary without a value gets `yes`.

    `has_namespace` means that the command line has -n, so a secret's name may lack its namespace.
    """
    value_options = _options_with_values(options)
    has_json = any(option.name == "as_json" for option in options)
    words: list[str] = []
    positionals: list[int] = []
    remaining = list(args)
    while remaining:
        word = remaining.pop(0)
        next_word = remaining[0] if remaining else ""
        # Everything after `--` is positional.
        if word == "--":
            words.append(word)
            positionals += range(len(words), len(words) + len(remaining))
            return words + remaining, positionals
        is_output_option = word in ("-o", "--output")
        output_format = next_word if is_output_option else _attached_format(word)
        if word in ("--dry-run=client", "--dry-run=server"):
            words.append(_dry_run_flag(word, options))
        elif has_json and output_format:
            words.append(_output_argument(output_format, options, args))
            if is_output_option:
                remaining.pop(0)
        elif word in value_options and (complete := _with_default_value(word, remaining, has_namespace)):
            words.append(complete)
        # Copy the option's value with it, so that the value is not taken for a positional argument.
        elif word in value_options:
            words.append(word)
            if remaining:
                words.append(remaining.pop(0))
        elif command_name != "list" or word not in ("-A", "--all-namespaces"):
            if not word.startswith("-"):
                positionals.append(len(words))
            words.append(word)
    return words, positionals


def _options_with_values(options: Sequence[click.Option]) -> set[str]:
    """Return every spelling of the options that take a value."""
    return {spelling for option in options if not (option.is_flag or option.count) for spelling in option.opts}


def _with_default_value(option: str, remaining: Sequence[str], has_namespace: bool) -> str:
    """Return what stands for an option whose value is omitted, or "". The next word may be the secret's name."""
    next_word = remaining[0] if remaining else ""
    if option == "--generate" and (not remaining or _is_option_or_secret(next_word, has_namespace)):
        return "--generate-default"
    if option == "--always-canary" and next_word.lower() not in SWITCH_WORDS:
        return "--always-canary=yes"
    return ""


def _dry_run_flag(word: str, options: Sequence[click.Option]) -> str:
    """Translate --dry-run=MODE into the command's hidden flag for that mode, or into --dry-run if it has none."""
    flag = word.replace("=", "-")
    return flag if any(flag in option.opts for option in options) else "--dry-run"


def _output_argument(output_format: str, options: Sequence[click.Option], args: Sequence[str]) -> str:
    """Translate `-o FORMAT` into one argument that click accepts. Raises click.UsageError."""
    formats = next((getattr(option.type, "choices", ()) for option in options if "-o" in option.opts), ["json"])
    if output_format not in formats:
        raise click.UsageError(f"-o takes {' or '.join(formats)}; YAML parsers also read the output of --json")
    if output_format in ("name", "secret") and wants_json(args):
        raise click.UsageError(f"-o {output_format} and --json cannot be combined")
    return "--json" if output_format == "json" else f"--output={output_format}"


def _is_option_or_secret(word: str, has_namespace: bool) -> bool:
    """Return whether the word after --generate is an option or a secret's name. A pattern with a `[` is neither.

    `has_namespace` means that -n was given, so a bare name counts too. It is validated with a placeholder namespace.
    """
    if "[" in word:
        return False
    return word.startswith("-") or names.is_secret(f"any/{word}" if has_namespace and "/" not in word else word)


def wants_json(args: Sequence[str]) -> bool:
    """Return whether a command line requests JSON, so that errors can be JSON too."""
    if "--" in args:  # the rest may be the command line of another program
        args = args[: args.index("--")]
    next_words = [*args[1:], ""]
    return "--json" in args or any(
        _attached_format(word) == "json" or (word in ("-o", "--output") and next_word == "json")
        for word, next_word in zip(args, next_words, strict=False)
    )


def _attached_format(word: str) -> str:
    """Return the format in `-oFORMAT`, `-o=FORMAT` or `--output=FORMAT`; "" for any other word."""
    match = _ATTACHED_FORMAT.fullmatch(word)
    return match[1] if match else ""


def _translate_get(words: list[str], positionals: list[int], has_namespace: bool) -> list[str]:
    """Translate `get NAMESPACE NAME` and `get secret NAME` into a `get` with one name.

    `positionals` are the indexes of the positional arguments. Raises click.UsageError for a request for several
    secrets.
    """
    given = [words[index] for index in positionals]
    if {"-A", "--all-namespaces"} & set(words) or given in (["secret"], ["secrets"]):
        advice = "`safe list -n NAMESPACE` shows those of a namespace" if has_namespace else "`safe list` shows all"
        raise click.UsageError(f"it shows one secret; {advice}")
    if len(positionals) != 2:
        return words
    first, second = positionals
    # The first word is a kind, as in `get secret NAME`, only if the second one identifies a secret by itself.
    if words[first] in _RESOURCE_KINDS and (has_namespace or "/" in words[second]):
        return [*words[:first], *words[first + 1 :]]
    name = f"{words[first]}/{words[second]}"
    # The two words do not form a name, so leave them for click to refuse.
    if name.count("/") != 1 or not names.is_secret(name):
        return words
    return [*words[:first], name, *words[first + 1 : second], *words[second + 1 :]]
