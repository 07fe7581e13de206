"""--always-canary and --no-canary, and what `safe get` says about them."""

import json

import pytest
import yaml
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.cli.commands.read import describe
from raftsafe.model.api.answers import Secret
from raftsafe.model.levels import Level

from ....fakes.answers import made
from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow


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


@pytest.mark.parametrize(
    ("setting", "verified", "said"),
    [
        (UNSET, False, "go to all pods untried, because no workload"),
        (UNSET, True, "are tried in a canary, because a workload"),
        (True, False, "are tried in a canary, because of always-canary: yes"),
        (False, True, "go to all pods untried, because of always-canary: no"),
    ],
)
def test_get_says_whether_writes_are_tried_and_why(setting, verified, said):
    shown = describe(replace(made(Secret, verified=verified), always_canary=setting))
    (row,) = (line for line in shown.splitlines() if line.startswith("new values:"))
    assert said in row


def test_no_is_stored(safe, kubernetes):
    assert safe("patch", NAME, "--always-canary", "no").error == ""
    assert kubernetes.node.store.get(NAME).attributes.always_canary is False


def test_no_says_that_an_earlier_level_does_not_keep_it(safe, server):
    server.node.store._state.level = Level.ALWAYS_CANARY
    assert safe("put", NAME, stdin=b"one").code == 0
    assert "repeat it" in safe("patch", NAME, "--always-canary", "no").error


@pytest.mark.parametrize("command", ["put", "patch"])
def test_status_names_no_canary_as_the_cause(safe, kubernetes, command):
    kubernetes.add(version=2)
    safe("patch", NAME, "--always-canary")
    safe(command, NAME, "--no-canary", stdin=b"new")
    assert "untested, because it was written with --no-canary" in safe("rollout", "status", NAME).text
    safe("rollback", NAME)
    assert "untested" not in safe("rollout", "status", NAME).text
