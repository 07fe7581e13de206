"""The example of docs/git.md is what its commands write, and the CRD has the reference that the page points to."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from raftsafe.control.controller.safesecrets import reconcile

from ...fakes.safe_command import IN_SHELL

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/git.md").read_text("utf-8")
(VERSION,) = yaml.safe_load((ROOT / "statefulset/base/crd.yaml").read_text("utf-8"))["spec"]["versions"]
SCHEMA = VERSION["schema"]["openAPIV3Schema"]["properties"]
SPEC = SCHEMA["spec"]["properties"]
COMMANDS, EXAMPLE = re.findall(r"^```\w+\n(.*?)^```", PAGE.partition("\n## Status\n")[0], re.M | re.S)


def test_kubectl_explain_describes_each_field_of_the_spec():
    assert [name for name, field in SPEC.items() if not field.get("description")] == []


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
