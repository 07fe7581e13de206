"""The size of docs/databases.md. tests/process/integrations/test_takeover.py types its commands."""

import re

from .database_guide import GUIDE, code, step_3_of

STEPS = [f"## {number}." for number in range(1, 7)]


def commands(script: str) -> list[str]:
    """Split a script into commands. A pipeline is one, and `a && b` are two."""
    unquoted = re.sub(r"""'[^']*'|"[^"]*"|\\\n|(?<=\|)\n|set -o pipefail;""", " ", script)
    return [each for each in re.split(r"\n|&&|\|\||;", unquoted) if each.strip()]


def test_the_takeover_takes_ten_commands_and_one_manifest():
    assert re.findall(r"^## \d+\.", GUIDE, re.MULTILINE) == STEPS
    typed = [command for step in STEPS for block in code(step) for command in commands(block)]
    assert len(typed) <= 10 and all(re.match(r" *(\w+=\$\()?(safe|kubectl|printf) ", command) for command in typed)
    assert [name for command in typed for name in re.findall(r"(?:-f|--from-file|<) +(\w\S*)", command)] == [
        "applier.yaml"
    ]
    assert sum("apiVersion" in block for step in STEPS for block in code(step, "yaml")) == 1
    assert "docs/examples" not in GUIDE and "checkout" not in GUIDE


def test_another_server_needs_no_more_commands():
    assert {len(commands(step_3_of(server))) for server in ("PostgreSQL", "MySQL", "MariaDB", "Redis")} == {2}


def test_the_appliers_step_names_all_that_other_names_require():
    before_the_manifest = GUIDE.partition("\n## 5.")[2].partition("```")[0]
    assert all(word in before_the_manifest for word in ("annotation", "`SECRET`", "`USER_FIELD`", "`PASSWORD_FIELD`"))
