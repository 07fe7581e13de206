"""What people type who know kubectl: taken where it can mean one thing here, pointed elsewhere where it cannot."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import click

from sidecar.wire import names

SAME: Final = {"describe": "get", "show": "get", "ls": "list"}
"""Commands by another name that change nothing."""
MEANT: Final = {
    "rm": "delete",
    "remove": "delete",
    "del": "delete",
    "create": "put",
    "set": "put",
    "add": "put",
    "write": "put",
    "edit": "patch",
    "update": "patch",
    "restore": "undelete",
    "logs": "audit",
    "pods": "sidecars",
}
"""Those that change something are named, and left to who types."""
_OUTPUT: Final = re.compile(r"(?:-o=?|--output=)(\w+)")


def group_words(args: list[str], known: list[str]) -> list[str]:
    """`help`, `help COMMAND` and `version` as the options that they are here."""
    if args[:1] == ["help"] and "help" not in known:
        return [*args[1:], "--help"]
    return ["--version"] if args == ["version"] and "put" in known else args


def command_words(command: click.Command, args: list[str]) -> list[str]:
    """`-o json` is --json, `-A` is how `list` works, and `get NAMESPACE NAME` has a slash. Raises click.UsageError for
    an output that there is not."""
    options = [one for one in command.params if isinstance(one, click.Option)]
    valued = {word for one in options if not (one.is_flag or one.count) for word in one.opts}
    has_json = any(one.name == "as_json" for one in options)
    out: list[str] = []
    plain: list[int] = []  # places in `out` of what is no option, nor the value of one
    place = 0
    while place < len(args):
        word, after = args[place], "".join(args[place + 1 : place + 2])
        place += 1
        if word == "--":
            return [*out, word, *args[place:]]
        form, taken = (after, 1) if word in ("-o", "--output") else (_form(word), 0)
        if word in ("--dry-run=client", "--dry-run=server"):
            own = word.replace("=", "-")
            out.append(own if any(own in one.opts for one in options) else "--dry-run")
        elif has_json and form == "json":
            out.append("--json")
            place += taken
        elif has_json and form and "-o" not in valued:
            raise click.UsageError("it prints a table, or JSON with --json, which readers of YAML take too")
        elif word in valued:
            out += args[place - 1 : place + 1]
            place += 1
        elif command.name != "list" or word not in ("-A", "--all-namespaces"):
            plain += [] if word.startswith("-") else [len(out)]
            out.append(word)
    return _one_secret(out, plain) if command.name == "get" else out


def wants_json(args: Sequence[str]) -> bool:
    """Whether a command line asks for JSON, so that its error is JSON too."""
    after = [*args[1:], ""]
    return "--json" in args or any(
        _form(word) == "json" or (word in ("-o", "--output") and form == "json")
        for word, form in zip(args, after, strict=False)
    )


def _form(word: str) -> str:
    found = _OUTPUT.fullmatch(word)
    return found[1] if found else ""


def _one_secret(words: list[str], plain: list[int]) -> list[str]:
    """NAMESPACE NAME as one word, if that is what two are; `secret` before a name says nothing. Raises click.UsageError
    for what shows many."""
    in_namespace = any(re.match(r"-n|--namespace", word) for word in words)
    given = [words[place] for place in plain]
    if {"-A", "--all-namespaces"} & set(words) or given in (["secret"], ["secrets"]):
        these = "`safe list -n NAMESPACE` shows those of a namespace" if in_namespace else "`safe list` shows all"
        raise click.UsageError(f"it shows one secret; {these}")
    if len(plain) != 2:
        return words
    first, second = plain
    if words[first] in ("secret", "secrets") and (in_namespace or "/" in words[second]):
        return [*words[:first], *words[first + 1 :]]
    name = f"{words[first]}/{words[second]}"
    if name.count("/") != 1 or not names.is_secret(name):
        return words
    return [*words[:first], name, *words[first + 1 : second], *words[second + 1 :]]
