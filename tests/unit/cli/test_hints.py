"""The commands that messages suggest work as printed."""

import ast
import contextlib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftsafe.cli import group

from ...fakes.safe_command import shell

ROOT = Path(__file__).parents[3]
PLACES = ("statefulset", "node", "sidecar")
COMMAND = re.compile(r"`(safe [a-z][^`]*)`|(?:: |next: |\| )(safe [a-z]+ [^`;,()]*)")
"""In backquotes, or at the end of a sentence that leads to it."""


def texts(path: Path) -> Iterator[str]:
    """What the module says, with WORD for whatever is put in; without its docstrings."""
    tree = ast.parse(path.read_text())
    parts = {id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values}
    parts |= {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "WORD" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in parts:
            yield node.value


def commands() -> set[tuple[str, str]]:
    every = {(path, text) for place in PLACES for path in (ROOT / place).rglob("*.py") for text in texts(path)}
    return {(path.name, "".join(found)) for path, text in every for found in COMMAND.findall(text)}


def parse(words: list[str]) -> None:
    """Raises click.NoSuchOption, and AssertionError for a command that there is not."""
    known: click.Command | None = group.safe
    while isinstance(known, click.Group):
        context = click.Context(known)
        _, rest, _ = known.make_parser(context).parse_args(words)
        if not rest or rest[0] in ("COMMAND", "WORD"):
            return
        known, words = known.get_command(context, rest[0]), rest[1:]
    assert known is not None
    with contextlib.suppress(click.BadOptionUsage):  # the value of an option is left to the reader
        known.make_parser(click.Context(known)).parse_args(words)


@pytest.mark.slow
def test_every_command_in_a_message_exists():
    found = commands()
    for where, line in found:
        try:
            parse(shlex.split(line.partition(" | ")[0])[1:])
        except (click.NoSuchOption, AssertionError, ValueError) as error:
            pytest.fail(f"{where}: {line}: {error}")
    assert len(found) > 25


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "then"),
    [
        ("safe delete a/b", "get a/b"),
        ("safe delete a/b; safe delete a/b", "get a/b"),
        ("safe delete a/b; safe get a/b", "get a/b"),
        ("safe delete a/b; safe explain a/x a/b", "get a/b --reveal"),
        ("safe grant a/b 'a/*'; safe revoke a/b a/x", "list"),
        ("safe revoke a/b a/x; safe explain a/x a/b", "get a/b"),
        ("safe revoke a/b a/none", "get a/b"),
        ("safe seal < /dev/null", "get a/b"),
        ("printf x | safe seal a/b --sealing-key /dev/null", "get a/b"),
        ("safe put a/b --nothing", "get a/b"),
    ],
)
def test_suggested_commands_work(safe, typed, then):
    """Word for word, with names for the words in capitals."""
    safe("put", "a/b", "--for", "a/x", stdin=b"1")
    said = shell(safe, typed)
    text = (said.stderr + said.stdout).decode()
    found = [one or other for one, other in COMMAND.findall(text)]
    assert found, text
    line = found[-1].strip().splitlines()[0]
    for word, value in {"NAMESPACE/SERVICEACCOUNT": "a/x", "NAMESPACE/NAME": "a/b", "TIME": "never"}.items():
        line = line.replace(word, value)
    done = shell(safe, f"printf 3 | {line}")
    assert done.returncode == 0, (text, line, done.stderr.decode())
    assert safe(*then.split()).code == 0, (text, line)
