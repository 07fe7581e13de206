"""Runs the commands of docs/moving.md that rename a secret, verbatim."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from ...fakes.safe_command import IN_SHELL

pytestmark = pytest.mark.slow
PAGE = (Path(__file__).parents[3] / "docs" / "moving.md").read_text("utf-8")
_, SECTION = PAGE.split("\n## Rename a secret\n")
BLOCKS = re.findall(r"^```sh\n(.*?)^```", SECTION, re.MULTILINE | re.DOTALL)
(COPY,) = (block for block in BLOCKS if "--if-version 0" in block)


def typed(safe, folder: Path, block: str) -> subprocess.CompletedProcess[bytes]:
    script = f'safe() {{ {IN_SHELL} "$@"; }}\n{block}'
    return subprocess.run(["bash", "-ec", script], env=safe.env, cwd=folder, capture_output=True, timeout=60)


def test_the_copy_has_the_same_values_and_takes_over_the_rotation(safe, server, tmp_path):
    (tmp_path / "binary").write_bytes(bytes(range(256)))
    (tmp_path / "empty").write_bytes(b"")
    fields = [f"--from-file={name}={tmp_path / name}" for name in ("binary", "empty")]
    rotation = ["--generate", "password=[A-Za-z0-9]{32}", "--rotate-every", "30d", "--overlap", "1h"]
    assert safe("put", "preview/db", *fields, "--allow-empty", *rotation, "--for", "preview/web").code == 0
    values = server.node.value("preview/db")

    for block in BLOCKS:
        done = typed(safe, tmp_path, block)
        assert done.returncode == 0, block + done.stderr.decode()
        assert values["password"] not in done.stdout + done.stderr

    original, copy = (server.node.store.get(name) for name in ("preview/db", "shop/db"))
    assert server.node.value("shop/db") == values and len(values) == 5
    assert original.deleted and list(copy.grants) == ["shop/web"]
    assert (copy.attributes.rotate_every, copy.attributes.overlap) == ("30d", "1h")
    assert list(yaml.safe_load((tmp_path / "db.yaml").read_text())["spec"]["sealed"]) == ["password"]


def test_a_secret_with_the_new_name_is_neither_replaced_nor_granted(safe, server, tmp_path):
    assert safe("put", "preview/db", stdin=b"moved").code == safe("put", "shop/db", stdin=b"other").code == 0
    assert typed(safe, tmp_path, COPY).returncode == 1
    assert server.node.value("shop/db") == {"value": b"other"} and not server.node.store.get("shop/db").grants


def test_a_declaration_of_the_copy_keeps_its_generated_values(safe, server, tmp_path):
    assert safe("put", "preview/db", "--generate", "key=bytes:32", "--overlap", "1h").code == 0
    assert typed(safe, tmp_path, COPY).returncode == 0
    declared = {"secrets": {"shop/db": {"fields": {"key": {"generate": "bytes:32"}}, "overlap": "1h"}}}
    assert safe("apply", "-f", "-", stdin=yaml.safe_dump(declared).encode()).code == 0
    assert server.node.value("shop/db") == server.node.value("preview/db")
