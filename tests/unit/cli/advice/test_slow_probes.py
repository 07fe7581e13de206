"""Each write with a canary says when probes can act later than it waits, and nothing calls the value proved."""

import json

import pytest

from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.extended

WARNING = "StatefulSet payments/web may not notice a wrong value: its probes can take 11 minutes to act"
FILE = f"secrets: {{{NAME}: {{value: two, canary: true}}}}".encode()


@pytest.fixture
def add(kubernetes):
    def add(grace_seconds=600, **pod):
        kubernetes.add(notify="restart", **pod)
        spec = kubernetes.lists["pods"][-1]["spec"]
        spec["terminationGracePeriodSeconds"] = grace_seconds
        spec["containers"][0]["livenessProbe"] = {"httpGet": {}}

    return add


@pytest.mark.parametrize(
    "command",
    [("put", NAME, "--canary"), ("patch", NAME, "--canary"), ("apply", "-f", "-"), ("apply", "-f", "-", "--dry-run")],
)
def test_write_warns(safe, add, command):
    add()
    assert safe(*command, stdin=FILE).error.count(WARNING) == 1


def test_rotation_warns(safe, add):
    add()
    assert safe("put", NAME, "--generate", "--rotate-every", "30d", "--canary").code == 0
    assert safe("rollout", "promote", NAME).code == 0
    assert WARNING in safe("rotate", NAME).error


def test_probes_within_the_limit_get_no_warning(safe, add):
    add(grace_seconds=240)
    assert "its probes" not in safe("put", NAME, "--canary", stdin=b"two").error


def test_advice_to_revoke_has_the_caveat(safe, add):
    assert safe("put", NAME, stdin=b"two").code == 0
    add(version=2)
    assert "not proved: that no probe fails in payments/web-0" in safe("history", NAME, "--pods").text
    assert json.loads(safe("history", NAME, "--pods", "--json").text)["older"]["unchecked"] == ["payments/web-0"]
