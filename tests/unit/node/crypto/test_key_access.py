"""The import contracts that limit which modules can decrypt values or hold keys."""

import ast
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[4]
DECRYPTING_ATTRIBUTES = {"open_value", "editor", "export_keys"}


@pytest.mark.slow
def test_contracts_fail_when_an_unlisted_module_imports_the_decryptor_or_the_keyring(tmp_path):
    for package in ("node", "sidecar", "statefulset"):
        shutil.copytree(ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    contracts = ["--contract=decryption", "--contract=keys", "--contract=sealing"]
    command = [Path(sys.executable).with_name("lint-imports"), "--no-cache", *contracts]

    # The copies must come before the installed package.
    roots = os.pathsep.join(str(tmp_path / root) for root in ("node", "sidecar", "statefulset"))

    def lint():
        return subprocess.run(
            command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": roots}, capture_output=True, text=True, check=False
        )

    assert lint().returncode == 0
    (tmp_path / "node/raftsafe/node/api/unlisted.py").write_text(
        "".join(f"import raftsafe.node.crypto.{name}\n" for name in ("decryptor", "keyring", "sealing"))
    )
    result = lint()
    assert result.returncode == 1
    assert "raftsafe.node.api.unlisted -> raftsafe.node.crypto.decryptor" in result.stdout
    assert "raftsafe.node.api.unlisted -> raftsafe.node.crypto.keyring" in result.stdout
    assert "raftsafe.node.api.unlisted -> raftsafe.node.crypto.sealing" in result.stdout


def test_only_modules_in_the_contract_call_a_decrypting_method():
    """A handler can reach the decryptor through `api.services` without an import, which the contract cannot see."""
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"]
    [allowed] = [contract["allowed_importers"] for contract in contracts if contract.get("id") == "decryption"]
    callers = {
        ".".join(path.relative_to(ROOT / "node").with_suffix("").parts)
        for path in (ROOT / "node").rglob("*.py")
        if path.parent != ROOT / "node/raftsafe/node/crypto" and _calls_decrypting_method(path.read_text("utf-8"))
    }
    assert "raftsafe.node.delivery.secret_frames" in callers
    assert callers - set(allowed) == set()


def test_only_listed_modules_use_the_private_sealing_key():
    """`SealKey.open` shares its name with many methods, so this looks for the attribute that holds the key."""
    users = {
        path.relative_to(ROOT).as_posix()
        for path in (ROOT / "node").rglob("*.py")
        if re.search(r"(?<!crypto)\.sealing\b(?!\.public\b)", path.read_text("utf-8"))
    }
    assert users == {
        "node/raftsafe/node/api/apply.py",
        "node/raftsafe/node/api/declarations.py",
        "node/raftsafe/node/api/restore.py",
        "node/raftsafe/node/app.py",
        "node/raftsafe/node/keys/node_keys.py",
    }


def _calls_decrypting_method(source: str) -> bool:
    if not any(f".{name}" in source for name in DECRYPTING_ATTRIBUTES):
        return False
    attributes = {node.attr for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Attribute)}
    return not attributes.isdisjoint(DECRYPTING_ATTRIBUTES)
