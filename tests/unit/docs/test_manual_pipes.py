"""A command of the manual stops when a part of it fails, also in a shell without `set -e` or `pipefail`.

A program that fails prints nothing, and the shell passes that on. So a substitution must be an assignment that guards what
follows with `&&`. And a pipe must end in a program that fails without input, or have `pipefail` and do no harm.
"""

import re
from collections.abc import Iterator

import pytest

from .manual import FENCE, PAGES, ROOT

CANNOT_FAIL = re.compile(r"(echo|printf) ")
FAILS_WITHOUT_INPUT = re.compile(
    r"safe( --\S+ \S+)* (put|patch|seal|apply|doctor) |kubectl( -\S+ \S+)* (apply|create) .*-f -|grep |cmp "
)
PRINTS_NOTHING_WITHOUT_INPUT = re.compile(r"(jq|base64|sed|sort|tail|cut) |sort$|kubectl patch --local")
CHANGES_NOTHING_WITHOUT_INPUT = re.compile(r"(sha256sum|openssl sha1|xargs -r|kubectl delete .*-f -|while .*read)")
PIPEFAIL = "set -o pipefail;"
QUOTED = r"""'[^']*'|\\.|(?<!\S)#[^\n]*"""
STRICT = re.compile(r"^set -euo pipefail$", re.MULTILINE)


def scripts(text: str) -> list[str]:
    """Return the shell blocks, the lines at a console prompt, and the commands in backticks."""
    found = re.findall(r"^ *```sh\n(.*?)^ *```", text, re.MULTILINE | re.DOTALL)
    found += re.findall(r"^\$ (.*)", text, re.MULTILINE)
    inline = (code.replace("\\|", "|") for code in re.findall(r"`([^`]+)`", FENCE.sub("", text)))
    found += [code for code in inline if re.match(r"\w+=\$\(|[a-z][\w-]* .*( \| |\$\()", code, re.DOTALL)]
    return found + [inner for script in found for inner in re.findall(r"\bsh -e?c '([^']*)'", script)]


def flatten(script: str, *, is_group: bool = False) -> tuple[str, list[str], int]:
    """Return the script without quoted text and comments, its groups, and its length.

    Each group is replaced by `$()` or `()`. A group ends at its closing parenthesis.
    """
    flat, groups, at, is_quoted = "", [], 0, False
    while at < len(script) and not (is_group and script[at] == ")" and not is_quoted):
        skipped = re.compile(r"\\." if is_quoted else QUOTED, re.DOTALL).match(script, at)
        if skipped:
            flat, at = flat + ("''" if skipped[0][0] == "'" else ""), skipped.end()
        elif script.startswith(("$(",) if is_quoted else ("$(", "<(", "("), at):
            start = script.index("(", at) + 1
            end = start + flatten(script[start:], is_group=True)[2]
            flat, at = flat + ("()" if script[at] == "(" else "$()"), end + 1
            groups.append(script[start:end])
        else:
            flat += script[at] if script[at] == '"' or not is_quoted else ""
            is_quoted ^= script[at] == '"'
            at += 1
    return flat, groups, at


def is_safe(pipeline: str, *, has_pipefail: bool) -> bool:
    stages = [stage.strip() for stage in pipeline.split("|")]
    _, *others = stages[1:] if len(stages) > 1 and CANNOT_FAIL.match(stages[0]) else stages
    if not others:
        return True
    *filters, last = others
    if FAILS_WITHOUT_INPUT.match(last) and all(map(PRINTS_NOTHING_WITHOUT_INPUT.match, filters)):
        return True
    harmless = PRINTS_NOTHING_WITHOUT_INPUT, CHANGES_NOTHING_WITHOUT_INPUT
    return has_pipefail and all(any(kind.match(stage) for kind in harmless) for stage in others)


def faults(script: str, *, is_strict: bool = False, has_pipefail: bool = False) -> Iterator[str]:
    """Yield the parts whose failure would go unnoticed. `is_strict` means `set -euo pipefail`."""
    documents = re.compile(r"<<-? *(\w+)([^\n]*\n)(.*?)^ *\1$", re.MULTILINE | re.DOTALL)
    yield from (body for _, _, body in documents.findall(script) if "$(" in body)
    flat, groups, _ = flatten(documents.sub(r"\2", script))
    has_pipefail |= is_strict or flat.lstrip().startswith(PIPEFAIL)
    flat = re.sub(r"(&&|\|)\s*\n", r"\1 ", flat)
    for command, operator in re.findall(r"((?:[^\n;&|]|(?<![&|])[&|](?![&|]))+)(&&|\|\||;|\n|$)", flat):
        is_assignment = re.fullmatch(r'\s*\w+="?\$\(\)[\w/."]*\s*', command)
        if "$()" in command and not (is_assignment and (is_strict or operator in ("&&", "||"))):
            yield command.strip()
        if not is_safe(command, has_pipefail=has_pipefail):
            yield command.strip()
    for group in groups:
        yield from faults(group, has_pipefail=has_pipefail)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_command_stops_when_a_part_of_it_fails(page):
    assert [fault for script in scripts(page.read_text("utf-8")) for fault in faults(script)] == []


def test_the_scripts_of_the_examples_stop_too():
    files = (path for path in (ROOT / "docs/examples").rglob("*") if path.is_file())
    found = [path.read_text("utf-8") for path in files if path.read_bytes().startswith(b"#!/usr/bin/env bash")]
    assert found
    for script in found:
        own_commands = script.replace('"$(dirname "$0")"', "HERE")
        assert STRICT.search(script) and list(faults(own_commands, is_strict=True)) == []


@pytest.mark.parametrize(
    "script",
    [
        """echo "CREATE USER a IDENTIFIED BY '$(safe get a/b --reveal)'" | mysql""",
        "safe get a/b --reveal | sed p | psql -c '\\password a'",
        "p=$(safe get a/b --reveal)\necho $p | psql",
        "export P=$(safe get a/b --reveal) && psql",
        "P=$(safe get a/b --reveal) psql",
        "h=$(safe get a/b --reveal | sha256sum) && echo $h",
        "safe get a/b --reveal | sha256sum | safe put a/c",
        "(set -o pipefail; safe get a/b --reveal | psql)",
        "safe list --json \\\n  | jq .",
        "safe list --json |\n  jq . > file",
        "psql -f <(safe get a/b --reveal)",
        "mysql <<END\nSET PASSWORD = '$(safe get a/b --reveal)'\nEND",
    ],
)
def test_an_unsafe_command_is_found(script):
    assert [fault for found in scripts(f"```sh\n{script}\n```") for fault in faults(found)]


def test_an_unsafe_command_in_a_sentence_is_found():
    page = "Run `sh -c 'URL=$(cat url) exec server'`, or `safe list | wc -l`."
    assert len([fault for script in scripts(page) for fault in faults(script)]) == 2
