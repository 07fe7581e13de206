"""Exec plugins: programs that say who a person is, as clouds have them.

https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any

from statefulset import reader
from statefulset.kube.endpoint import Login
from statefulset.kube.errors import ForbiddenError
from statefulset.kube.files import Entry

PATIENCE = 600.0
"""Seconds: a person may have to sign in at a browser meanwhile."""
MAX_ANSWER = 1 << 20
"""Bytes; a token or a certificate chain has some KiB."""
EARLY = 10.0
"""Seconds before a credential expires from which on another one is asked for, so that none does on its way."""
API = "client.authentication.k8s.io/"
CONFIG = "client.authentication.k8s.io/exec"


class Plugin:
    """`login()` is what the program said last, until that expires. Raises ForbiddenError; no message and no log has the
    program's own words. `now`: in seconds since 1970."""

    def __init__(self, user: Entry, cluster: Entry, authority: str, now: Callable[[], float]) -> None:
        self._folder, self._now = user.folder, now
        self._spec: Mapping[str, Any] = user.values["exec"]
        if not isinstance(self._spec, dict) or not all(self._spec.get(key) for key in ("command", "apiVersion")):
            raise ForbiddenError("the kubeconfig cannot be used: exec needs command and apiVersion")
        self._cluster = _described(cluster, authority) if self._spec.get("provideClusterInfo") else None
        self._known: tuple[float, Login] | None = None

    def login(self) -> Login:
        if self._known is None or self._known[0] <= self._now():
            self._known = self._asked()
        return self._known[1]

    def forget(self) -> None:
        """The API server did not take it."""
        self._known = None

    def _asked(self) -> tuple[float, Login]:
        status = self._status()
        certificate, key = (str(status.get(f"client{part}Data") or "").encode() for part in ("Certificate", "Key"))
        token = str(status.get("token") or "")
        if not token and not (certificate and key):
            raise ForbiddenError(f"{self._name} of the kubeconfig brought neither a token nor a certificate")
        login = Login(f"Bearer {token}" if token else "", certificate, key)
        return _expiry(status.get("expirationTimestamp")) - EARLY, login

    @property
    def _name(self) -> str:
        return f"the plugin {os.path.basename(str(self._spec['command']))}"

    def _status(self) -> Mapping[str, Any]:
        import subprocess

        interactive = self._interactive()
        spec = {"interactive": interactive} | ({"cluster": self._cluster} if self._cluster else {})
        info = {"apiVersion": self._spec["apiVersion"], "kind": "ExecCredential", "spec": spec}
        more = {str(each["name"]): str(each["value"]) for each in self._spec.get("env") or ()}
        try:
            process = subprocess.Popen(
                [str(self._spec["command"]), *map(str, self._spec.get("args") or ())],
                stdin=None if interactive else subprocess.DEVNULL,  # it may be the value of a secret
                stdout=subprocess.PIPE,
                stderr=None if sys.stderr is not None and sys.stderr.isatty() else subprocess.DEVNULL,
                cwd=self._folder or None,
                env={**os.environ, **more, "KUBERNETES_EXEC_INFO": json.dumps(info)},
                bufsize=0,
            )
        except OSError as error:
            hint = self._spec.get("installHint")
            why = f"{error.strerror}{f'. {str(hint)[:300]}' if hint else ''}"
            raise ForbiddenError(f"{self._name} of the kubeconfig cannot be run: {why}") from None
        with process:
            try:
                assert process.stdout is not None
                answer = reader.drain(process.stdout, MAX_ANSWER, f"the output of {self._name}", PATIENCE)
                code = process.wait(PATIENCE)
            except reader.ReadError as error:
                raise ForbiddenError(f"the kubeconfig cannot be used: {error}") from None
            except (TimeoutError, subprocess.TimeoutExpired):
                raise ForbiddenError(f"{self._name} of the kubeconfig did not end") from None
            finally:
                process.kill()
        if code != 0:
            raise ForbiddenError(f"{self._name} of the kubeconfig ended with code {code}")
        return self._answer(answer)

    def _answer(self, text: bytes) -> Mapping[str, Any]:
        try:
            answer = json.loads(text)
            status = answer["status"]
            if answer["kind"] == "ExecCredential" and answer["apiVersion"] == self._spec["apiVersion"]:
                return {**status}
        except (ValueError, KeyError, TypeError, RecursionError):
            pass
        raise ForbiddenError(f"{self._name} of the kubeconfig did not answer with an ExecCredential of its apiVersion")

    def _interactive(self) -> bool:
        """Whether it may ask at the terminal."""
        mode = self._spec.get("interactiveMode") or "IfAvailable"
        terminal = sys.stdin is not None and sys.stdin.isatty()
        if mode == "Always" and not terminal:
            raise ForbiddenError(
                f"{self._name} of the kubeconfig has to ask somebody, and standard input is no terminal"
            )
        return mode != "Never" and terminal


def _described(cluster: Entry, authority: str) -> dict[str, Any]:
    """The cluster as plugins are told of it, with the contents of its files."""
    keys = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression")
    out = {key: cluster.values[key] for key in keys if cluster.values.get(key)}
    if authority:
        from base64 import b64encode

        out["certificate-authority-data"] = b64encode(authority.encode()).decode()
    for each in cluster.values.get("extensions") or ():
        if each.get("name") == CONFIG:
            out["config"] = each.get("extension")
    return out


def _expiry(text: object) -> float:
    """Seconds since 1970; never, if none is named. Raises ForbiddenError."""
    if not text:
        return float("inf")
    import datetime

    try:
        return datetime.datetime.fromisoformat(str(text)).timestamp()
    except ValueError:
        raise ForbiddenError("a plugin of the kubeconfig named a time of expiry that is none") from None
