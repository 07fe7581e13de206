"""docs/git.md has the fields of the CRD, and its example is what its commands write."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from statefulset.controller.safesecrets import reconcile

from ....fakes.safe_command import IN_SHELL

ROOT = Path(__file__).parents[4]
PAGE = (ROOT / "docs/git.md").read_text("utf-8")
(VERSION,) = yaml.safe_load((ROOT / "statefulset/base/crd.yaml").read_text("utf-8"))["spec"]["versions"]
SCHEMA = VERSION["schema"]["openAPIV3Schema"]["properties"]
SPEC = SCHEMA["spec"]["properties"]
TYPES = {"object": "map", "array": "list"}
_, COMMANDS, EXAMPLE = re.findall(r"^```\w+\n(.*?)^```", PAGE.partition("\n## Several environments\n")[0], re.M | re.S)


def rows(heading: str) -> list[list[str]]:
    """The cells of the rows of a section that start with a field."""
    section = PAGE.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| `")]


def test_the_spec_has_the_fields_types_and_limits_of_the_crd():
    shown = {name.strip("`"): cells for name, *cells in rows("Spec")}
    assert {name: cells[0] for name, cells in shown.items()} == {
        name: TYPES.get(field["type"], field["type"]) for name, field in SPEC.items()
    }
    for name, field in SPEC.items():
        assert "maxProperties" not in field or f"Up to {field['maxProperties']} " in shown[name][1]
        assert "default" not in field or shown[name][2] == f"`{field['default']}`"
        assert all(f"`{value}`" in shown[name][1] for value in field.get("enum", ()))


def test_the_status_has_the_fields_of_the_crd():
    status = SCHEMA["status"]["properties"]
    assert {name for row in rows("Status") for name in re.findall(r"`(\w+)`", row[0])} == set(status)
    assert all(f"`{name}`" in PAGE for name in status["rotation"]["properties"])


@pytest.mark.parametrize(("name", "attribute"), [("notBefore", "not_before_ms"), ("expires", "expires_ms")])
def test_an_omitted_time_is_cleared_but_grants_and_applier_are_kept(name, attribute):
    resource = yaml.safe_load(EXAMPLE)
    del resource["spec"]["grants"]
    declared = reconcile.declared_secret(resource)
    assert name not in resource["spec"] and declared.given()[attribute] is None
    assert declared.grants is None and "applier" not in declared.given()


def test_the_commands_write_the_example(safe, tmp_path):
    (tmp_path / "password").write_text("hunter2")
    script = f'safe() {{ {IN_SHELL} "$@"; }}; kubectl() {{ :; }}\n{COMMANDS}'
    subprocess.run(["bash", "-ec", script], env=safe.env, cwd=tmp_path, timeout=60, check=True)
    sealed = re.compile(SPEC["sealed"]["additionalProperties"]["pattern"].removeprefix("^"), re.MULTILINE)
    assert sealed.subn("", (tmp_path / "db.yaml").read_text()) == (sealed.sub("", EXAMPLE), 1)
