"""Exec plugins: their input, how long their credentials are cached, and the errors when they fail."""

import json
from pathlib import Path
from typing import Any

import pytest

from raftsafe.kube.errors import ForbiddenError
from raftsafe.kube.files import ConfigMapping
from raftsafe.kube.plugin import RENEWAL_MARGIN_SECONDS, Plugin

API = "client.authentication.k8s.io/v1"


class Made:
    """A plugin that notes what it is told and prints `status`; `now`: the time."""

    def __init__(self, folder: Path, status: Any = None, script: str = "", **spec: Any) -> None:
        self.folder, self.now = folder, 1000.0
        self.say(status or {"token": "t1"})
        program = folder / "plugin"
        program.write_text(
            f'#!/bin/sh\ncd {folder}\ncat > stdin\necho "$KUBERNETES_EXEC_INFO" >> told\n{script}\ncat answer\n'
        )
        program.chmod(0o700)
        values = {"command": "./plugin", "apiVersion": API, **spec}
        cluster = ConfigMapping(
            {"server": "https://c", "extensions": [{"name": f"{API[:-3]}/exec", "extension": 5}]}, ""
        )
        self.plugin = Plugin(ConfigMapping(values, str(folder / "k")), cluster, "pem", lambda: self.now)

    def say(self, status: Any) -> None:
        (self.folder / "answer").write_text(json.dumps({"kind": "ExecCredential", "apiVersion": API, "status": status}))

    @property
    def told(self) -> list[Any]:
        return [json.loads(line)["spec"] for line in (self.folder / "told").read_text().splitlines()]


def test_asked_once_until_it_expires_or_is_refused(tmp_path: Path) -> None:
    made = Made(tmp_path, {"token": "t1", "expirationTimestamp": "1970-01-01T00:20:00Z"})
    assert [made.plugin.login().header for _ in range(3)] == ["Bearer t1"] * 3 and len(made.told) == 1
    made.say({"token": "t2"})
    made.now = 1200 - RENEWAL_MARGIN_SECONDS
    assert made.plugin.login().header == "Bearer t2"
    made.now = 1e12
    assert made.plugin.login().header == "Bearer t2" and len(made.told) == 2, "no expiry, no end"
    made.plugin.forget()
    made.plugin.login()
    assert len(made.told) == 3


def test_what_it_is_told(tmp_path: Path) -> None:
    Made(tmp_path).plugin.login()
    Made(tmp_path, provideClusterInfo=True, env=[{"name": "A", "value": "b"}], script='test "$A" = b').plugin.login()
    plain, whole = Made(tmp_path).told
    assert plain == {"interactive": False}
    assert whole["cluster"] == {"server": "https://c", "certificate-authority-data": "cGVt", "config": 5}
    assert (tmp_path / "stdin").read_text() == "", "standard input may be the value of a secret"


def test_a_certificate(tmp_path: Path) -> None:
    login = Made(tmp_path, {"clientCertificateData": "c", "clientKeyData": "k"}).plugin.login()
    assert (login.header, login.certificate, login.key) == ("", b"c", b"k")


@pytest.mark.parametrize(
    ("made", "why"),
    [
        ({"script": "echo hunter2 >&2; exit 3"}, "code 3"),
        ({"script": "echo hunter2"}, "ExecCredential"),
        ({"status": {"clientCertificateData": "hunter2"}}, "neither a token"),
        ({"status": {"token": "t", "expirationTimestamp": "hunter2"}}, "expiry"),
        ({"command": "./none", "installHint": "get it there"}, "get it there"),
        ({"interactiveMode": "Always"}, "terminal"),
    ],
)
def test_one_that_fails_is_named_and_not_quoted(tmp_path: Path, made: dict[str, Any], why: str) -> None:
    with pytest.raises(ForbiddenError, match=why) as caught:
        Made(tmp_path, **made).plugin.login()
    assert "hunter2" not in str(caught.value)
