"""Runs the commands of docs/moving.md verbatim, with fake output in the formats of Vault 2.0 and SOPS 3.13."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from ...fakes.safe_command import IN_SHELL

PAGE = (Path(__file__).parents[3] / "docs" / "moving.md").read_text("utf-8")
# tests/e2e/charts/guide.py runs the section before these, and test_renaming_page.py the one after them.
IMPORTS = PAGE.split("\n## From Kubernetes Secrets\n")[1].split("\n## Rename a secret\n")[0]
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: shop}, data: {password: aHVudGVyMg==}}"
PRINTED = {
    "vault kv get -mount=secret -format=json shop/db": (
        '{"request_id": "1", "lease_id": "", "renewable": false, "data": {"data": {"data": "hunter2", "password": '
        '"hunter2"}, "metadata": {"created_time": "2027-01-31T12:00:00Z", "destroyed": false, "version": 1}}}'
    ),
    "sops decrypt app.env": 'PASSWORD="hunter2"\n',
    "sops decrypt secret.yaml": SECRET,
    "sops decrypt --output-type json config.yaml": '{\n\t"password": "hunter2"\n}\n',
    "kubectl get secrets -n shop -o yaml": f"apiVersion: v1\nkind: List\nitems:\n- {SECRET}\n",
    "kubectl get secret db -n shop -o json": (
        '{"kind": "Secret", "metadata": {"name": "db"}, "data": {"password": "aHVudGVyMg==", "user": "YXBw"}}'
    ),
    "kubectl exec -n shop deploy/api -- cat /opt/vsecm/secrets.json": "hunter2",
}
LINES = [line for block in re.findall(r"```sh\n(.*?)```", IMPORTS, re.S) for line in block.splitlines()]


@pytest.mark.parametrize("line", LINES)
def test_documented_command_imports_the_value(safe, server, tmp_path, line):
    tools = tmp_path / "bin"
    tools.mkdir()
    for number, (typed, text) in enumerate(PRINTED.items()):
        (tmp_path / f"answer{number}").write_text(text)
        with (tools / typed.split()[0]).open("a") as tool:
            tool.write(f'[ "$*" = "{typed.partition(" ")[2]}" ] && exec cat {tmp_path}/answer{number}\n')
    (tools / "safe").write_text(f'exec {IN_SHELL} "$@"\n')
    for tool in tools.iterdir():
        tool.write_text(f"#!/bin/sh\n{tool.read_text()}\nexit 9\n")
        tool.chmod(0o755)
    env = {**safe.env, "PATH": f"{tools}:{safe.env['PATH']}"}
    done = subprocess.run(
        ["bash", "-o", "pipefail", "-c", line], env=env, cwd=tmp_path, capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 0 and b"hunter2" not in done.stdout + done.stderr, done.stderr.decode()
    if "safe seal" in line:
        assert list(yaml.safe_load((tmp_path / "db.yaml").read_text())["spec"]["sealed"]) == ["password", "user"]
    if "safe seal" in line or "--dry-run" in line:
        assert len(server.node.store) == 0
        return
    [record] = server.node.store.list()
    assert set(server.node.value(record.name).values()) == {b"hunter2"}


def test_each_tool_is_called_as_the_manual_shows():
    assert all(any(typed in line for line in LINES) for typed in PRINTED)
