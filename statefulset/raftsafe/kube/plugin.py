"""Exec credential plugins, run as client-go runs them: in the caller's directory, with the caller's standard error.

A plugin is a program that the kubeconfig names. It prints an ExecCredential, which holds a token or a client
certificate. A Login holds those credentials for a request.

https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins
"""

import datetime
import json
import os
import shutil
import subprocess
import sys
import threading
from base64 import b64encode
from collections.abc import Callable
from typing import Any

from raftsafe.kube.endpoint import Login, bearer, warn
from raftsafe.kube.errors import CredentialsError, ForbiddenError
from raftsafe.kube.files import ConfigMapping, parsed, unusable
from raftsafe.terminal import reader

PLUGIN_TIMEOUT_SECONDS = 600.0
"""It is long, because the user may have to sign in with a browser."""
MAX_OUTPUT_BYTES = 1 << 20
"""A token or a certificate chain has a few KiB."""
RENEWAL_MARGIN_SECONDS = 10.0
"""Credentials are renewed this long before they expire, so that none expires in transit."""
GROUP = "client.authentication.k8s.io"
FIELDS = ("command", "args", "env", "apiVersion", "installHint", "provideClusterInfo", "interactiveMode")


class Plugin:
    """The credential plugin in a user's `exec` field (`spec`). Its errors are ForbiddenErrors, and never quote the
    plugin's standard output. `now` returns seconds since the epoch.
    """

    def __init__(self, spec: ConfigMapping, cluster: ConfigMapping, authority: str, now: Callable[[], float]) -> None:
        """Validate a user's `exec` settings, `spec`. The plugin runs only when credentials are needed.

        `cluster` and `authority`, its CA certificates, are passed to a plugin that asks for them.
        """
        spec.warn_of_others(FIELDS, "exec")
        self._spec = spec
        self._now = now
        command, self._version, self._mode = map(spec.text, ("command", "apiVersion", "interactiveMode"))
        if not command or not self._version:
            raise unusable("exec needs command and apiVersion")
        self._name = f"the kubeconfig's plugin {os.path.basename(command)}"
        """How error messages refer to the plugin."""
        if self._version not in (f"{GROUP}/v1", f"{GROUP}/v1beta1"):
            warn(f"kubeconfig: the apiVersion of exec should be {GROUP}/v1 or v1beta1; kubectl accepts no other")
        # interactiveMode is required in v1, and optional in v1beta1.
        elif self._mode not in ("Never", "IfAvailable", "Always") and (self._mode or self._version.endswith("/v1")):
            warn("kubeconfig: exec has no valid interactiveMode; IfAvailable is used")
        # A command with a slash is relative to the kubeconfig. A bare name is looked up in PATH.
        self._argv = [spec.path("command") if os.sep in command else command, *spec.texts("args")]
        values = ((name, variable.values.get("value")) for name, variable in spec.named("env"))
        self._env = {name: "" if value is None else str(value) for name, value in values}
        self._cluster = _cluster_info(cluster, authority) if spec.flag("provideClusterInfo") else None
        """The details of the cluster that the plugin receives, or None if it does not ask for them."""
        self._cached: tuple[float, Login] | None = None
        """When to renew the cached credentials, and the credentials. It is None if the plugin must run first."""
        self._lock = threading.Lock()

    def login(self) -> Login:
        """Return the cached credentials, and run the plugin first if they are missing or about to expire."""
        with self._lock:  # concurrent requests must not each open a browser
            cached = self._cached
            if cached is None or cached[0] <= self._now():
                cached = self._cached = self._credentials(self._run())
            return cached[1]

    def forget(self) -> None:
        """Makes the next request run the plugin again."""
        self._cached = None

    def _credentials(self, output: bytes) -> tuple[float, Login]:
        """Parse an ExecCredential, and return when to renew it and its credentials."""
        try:
            answer = parsed(output.decode("utf-8-sig"))
            if answer.get("kind", "ExecCredential") != "ExecCredential" or answer["apiVersion"] != self._version:
                raise ValueError
            status = ConfigMapping(answer, "").part("status")
            token, certificate, key = map(status.text, ("token", "clientCertificateData", "clientKeyData"))
            expiry = status.text("expirationTimestamp")
        except ForbiddenError, ValueError, KeyError, AttributeError:
            raise CredentialsError(f"{self._name} did not print an ExecCredential of its apiVersion") from None
        if not token and not (certificate and key):
            raise CredentialsError(f"{self._name} returned neither a token nor a certificate with its key")
        if bool(certificate) != bool(key):
            warn(f"{self._name} returned only one of certificate and key; its token is used")
            certificate = key = ""
        try:
            expires_at = datetime.datetime.fromisoformat(expiry).timestamp() if expiry else float("inf")
        except ValueError:
            raise CredentialsError(f"{self._name} returned an invalid expiry time") from None
        # Go prints a time that was never set as the year 1, and reads that as "does not expire".
        expires_at = float("inf") if expiry.startswith("0001-01-01") else expires_at
        return expires_at - RENEWAL_MARGIN_SECONDS, Login(
            token and bearer(token, "the plugin's token"), certificate.encode(), key.encode()
        )

    def _run(self) -> bytes:
        """Run the plugin, and return its standard output."""
        interactive = self._interactive()
        spec = {"interactive": interactive} | ({"cluster": self._cluster} if self._cluster else {})
        info = {"apiVersion": self._version, "kind": "ExecCredential", "spec": spec}
        try:
            process = subprocess.Popen(
                self._argv,
                executable=shutil.which(self._argv[0]),  # the caller's PATH comes before one in the plugin's `env`
                stdin=None if interactive else subprocess.DEVNULL,  # our input may be the value of a secret
                stdout=subprocess.PIPE,
                env={**os.environ, **self._env, "KUBERNETES_EXEC_INFO": json.dumps(info)},
                bufsize=0,
            )
        except OSError as error:
            hint = self._spec.text("installHint")
            raise CredentialsError(f"{self._name} cannot be run: {error.strerror}{hint and f'. {hint}'}") from None
        except ValueError, TypeError:
            raise unusable("exec has a command, argument, variable or extension that cannot be passed on") from None
        with process:
            try:
                assert process.stdout is not None
                output = reader.drain(
                    process.stdout, MAX_OUTPUT_BYTES, f"the output of {self._name}", PLUGIN_TIMEOUT_SECONDS
                )
                code = process.wait(PLUGIN_TIMEOUT_SECONDS)
            except reader.ReadError as error:
                raise unusable(str(error)) from None
            except TimeoutError, subprocess.TimeoutExpired:
                raise CredentialsError(f"{self._name} did not finish") from None
            finally:
                process.kill()
        if code != 0:
            raise CredentialsError(f"{self._name} failed with exit code {code}")
        return output

    def _interactive(self) -> bool:
        """Return whether the plugin may read from the terminal."""
        terminal = sys.stdin is not None and sys.stdin.isatty()
        if self._mode == "Always" and not terminal:
            raise CredentialsError(f"{self._name} has interactiveMode Always, but standard input is not a terminal")
        return self._mode != "Never" and terminal


def _cluster_info(cluster: ConfigMapping, authority: str) -> dict[str, Any]:
    """Build `spec.cluster` of the ExecCredential that the plugin receives."""
    fields: dict[str, Any] = {key: cluster.text(key) for key in ("server", "tls-server-name", "proxy-url")}
    fields |= {key: cluster.flag(key) for key in ("insecure-skip-tls-verify", "disable-compression")}
    fields["certificate-authority-data"] = b64encode(authority.encode()).decode()
    extension = dict(cluster.named("extensions")).get(f"{GROUP}/exec")
    return {key: value for key, value in fields.items() if value} | {
        "config": extension and extension.values.get("extension")
    }
