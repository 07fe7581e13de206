"""Messages name the cause and the next step, in correct English."""

import json
import os
import subprocess
import sys

import pytest

from raftsafe.client.errors import ClientError
from raftsafe.client.http import answer_of


@pytest.mark.parametrize(
    ("module", "words", "package", "extra"),
    [
        ("raftsafe.node", ["init-identity", "identity"], "cryptography", "node"),
        ("raftsafe.node", [], "msgspec", "node"),
        ("raftsafe.control", ["run"], "msgspec", "control"),
        ("raftsafe.cli", ["list"], "msgspec", "cli"),
    ],
)
def test_an_entry_point_without_its_extra_names_what_to_install(tmp_path, module, words, package, extra):
    (tmp_path / f"{package}.py").write_text(f"raise ModuleNotFoundError(name={package!r})")
    env = {**os.environ, "PYTHONPATH": str(tmp_path)}
    done = subprocess.run([sys.executable, "-m", module, *words], env=env, capture_output=True, text=True, check=False)
    assert done.returncode != 0 and f"raftsafe[{extra}]" in done.stderr and "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("status", "detail"),
    [
        (404, "there is no such route"),
        (400, "the body has a key that does not exist"),
        (400, "the query has a key that does not exist, or one twice"),
        (400, "secret number 1: it is not an object with known keys"),
    ],
)
def test_a_refusal_by_an_older_node_names_its_release_as_the_cause(status, detail):
    with pytest.raises(ClientError, match="runs a release before") as caught:
        answer_of(status, {}, json.dumps({"detail": detail, "code": "any"}).encode(), "safe-0")
    assert caught.value.code == "any" and "upgrade the store" in caught.value.hint


def test_a_version_conflict_says_how_to_check_the_secret(safe):
    assert safe("put", "a/b", stdin=b"x").code == 0
    error = safe("put", "a/b", "--if-version", "7", stdin=b"y").error
    assert "hint: check the secret with `safe get`, and retry if the change is still needed" in error


def test_counts_agree_with_their_nouns(safe, server):
    assert "1 secret, 64 MiB" in safe("quota", "set", "a", "--secrets", "1", "--bytes", "64Mi").text
    assert safe("put", "a/b", stdin=b"x").code == 0
    assert "a limit of 1 secret:" in safe("put", "a/c", stdin=b"x").error
