"""--always-canary and --no-canary, and the warning that leads to them."""

import json

import pytest
import yaml

from ..leader import reloading
from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

REMEDY = f"safe patch {NAME} --always-canary"
WRITES = {
    "put": (("put", NAME), b"new"),
    "patch": (("patch", NAME), b"new"),
    "apply": (("apply", "-f", "-"), b"secrets: {payments/db: {value: new}}"),
}
each_write = pytest.mark.parametrize(("words", "stdin"), WRITES.values(), ids=WRITES)


def is_marked(safe):
    return json.loads(safe("get", NAME, "--json").text).get("always_canary", False)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (f"{NAME} --always-canary", True),
        (f"--always-canary {NAME}", True),
        (f"--always-canary yes {NAME}", True),
        (f"--always-canary --timeout 9 {NAME}", True),
        (f"--always-canary -- {NAME}", True),
        ("--always-canary db -n payments", True),
        (f"--always-canary=true {NAME}", True),
        (f"--always-canary no {NAME}", False),
        (f"{NAME} --always-canary=no", False),
    ],
)
@pytest.mark.parametrize("command", ["put", "patch"])
def test_value_is_optional_and_never_the_name(safe, kubernetes, command, line, expected):
    assert safe(command, *line.split(), stdin=b"one").code == 0
    assert is_marked(safe) == expected


@pytest.mark.parametrize("options", ["--always-canary maybe", "--always-canary=maybe", "--canary --no-canary"])
def test_mistake_writes_nothing(safe, kubernetes, options):
    result = safe("put", NAME, *options.split(), stdin=b"new")
    assert result.code == 2
    assert "maybe" not in result.error
    assert kubernetes.node.store.get(NAME).version == 1


@pytest.mark.parametrize(
    ("options", "expected"), [("", None), ("--always-canary", True), ("--always-canary no", False)]
)
def test_seal_declares_only_what_it_is_told(safe, options, expected):
    manifest = yaml.safe_load(safe("seal", *options.split(), NAME, stdin=b"one").text)
    assert manifest["spec"].get("alwaysCanary") is expected


def test_file_turns_it_on_keeps_it_and_turns_it_off(safe, kubernetes):
    for line, expected in (("always-canary: yes", True), ("", True), ("always-canary: false", False)):
        file = f"secrets:\n  {NAME}:\n    value: one\n    {line}\n".encode()
        assert safe("apply", "-f", "-", "--dry-run", stdin=file).code == 0
        assert safe("apply", "-f", "-", stdin=file).code == 0
        assert is_marked(safe) == expected


def test_put_cannot_turn_it_off(safe, kubernetes):
    safe("patch", NAME, "--always-canary")
    result = safe("put", NAME, "--always-canary", "no", stdin=b"new")
    assert result.code != 0
    assert "--no-canary" in result.error
    assert is_marked(safe)


@each_write
def test_write_says_that_it_got_a_canary(safe, kubernetes, words, stdin):
    kubernetes.add(notify="http", verify=True, holds=True)
    kubernetes.leader.will_plan(reloading())
    safe("patch", NAME, "--always-canary")
    said = safe(*words, stdin=stdin).error
    assert "is tried in a canary" in said
    assert "one running pod of StatefulSet payments/web tries it" in said
    assert REMEDY not in said


@pytest.mark.parametrize("command", ["put", "patch"])
def test_status_names_no_canary_as_the_cause(safe, kubernetes, command):
    kubernetes.add(version=2)
    safe("patch", NAME, "--always-canary")
    safe(command, NAME, "--no-canary", stdin=b"new")
    assert "untested, because it was written with --no-canary" in safe("rollout", "status", NAME).text
    safe("rollback", NAME)
    assert "untested" not in safe("rollout", "status", NAME).text


@each_write
def test_write_that_bypasses_a_hold_names_the_command(safe, kubernetes, words, stdin):
    kubernetes.add(verify=True, holds=True)
    said = safe(*words, stdin=stdin).error
    assert "the pods of payments/api get its value unchecked" in said
    assert REMEDY in said
    assert REMEDY not in safe(*words, stdin=stdin).error, "a repeat changes nothing"


@pytest.mark.parametrize(("holds", "options"), [(False, []), (True, ["--canary"]), (True, ["--no-canary"])])
def test_no_warning_without_a_hold_or_after_a_choice(safe, kubernetes, holds, options):
    kubernetes.add(verify=True, holds=holds)
    assert REMEDY not in safe("put", NAME, *options, stdin=b"new").error
