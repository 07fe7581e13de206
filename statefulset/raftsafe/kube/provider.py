"""`auth-provider` in a kubeconfig, the predecessor of exec plugins. kubectl still supports `oidc`.

With `oidc`, the kubeconfig holds an ID token, which is a JWT that the API server accepts, and a refresh token, which
the identity provider exchanges for new tokens.

A refreshed token is written back to the kubeconfig, as kubectl does: an identity provider that rotates refresh tokens
accepts each one only once. The `kubernetes` package is not used for this, because it refreshes only with a client
secret, and ignores kubectl's lock.

https://kubernetes.io/docs/reference/access-authn-authz/authentication/#using-kubectl
"""

import base64
import contextlib
import errno
import fcntl
import json
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any
from urllib.parse import quote_plus, urlencode, urlsplit

lazy import yaml
lazy from kubernetes.client import Configuration
lazy from kubernetes.config.kube_config import KubeConfigLoader

from raftsafe.kube import files
from raftsafe.kube.endpoint import Endpoint, Login, basic, bearer, warn
from raftsafe.kube.errors import CredentialsError, ForbiddenError, describe_connection_error
from raftsafe.kube.session import Session
from raftsafe.terminal import reader, signals

REFRESH_MARGIN_SECONDS = 10.0
"""An ID token is refreshed this long before it expires."""
LOCK_SECONDS = 3.0
"""How long to wait for kubectl's lock on the kubeconfig. kubectl holds it only while it writes."""
FORM = "application/x-www-form-urlencoded"


def authorization(name: str, user: files.ConfigMapping) -> Callable[[], str]:
    """Return a function that provides the Authorization header of the user `name`. Both raise ForbiddenError."""
    provider = user.part("auth-provider")
    kind = provider.text("name")
    if kind == "oidc":
        return _Oidc(name, provider.part("config")).header
    if kind == "gcp":
        warn("kubeconfig: kubectl has removed the auth-provider gcp; use the exec plugin gke-gcloud-auth-plugin")
        return _gcp(provider)
    raise files.unusable(f"the auth-provider {kind} of user {name} is not supported; use an exec plugin")


class _Oidc:
    def __init__(self, name: str, config: files.ConfigMapping) -> None:
        # `_source` is the path of the kubeconfig file. It becomes "" if refreshed tokens cannot be saved there.
        self._name = name
        self._source = config.source
        self._config = config
        self._lock = threading.Lock()

    def header(self) -> str:
        """Return the Authorization header, and refresh the ID token first if it is about to expire."""
        with self._lock:
            if self._expired():
                with _exclusive(self._source):
                    self._reload()
                    if self._expired():
                        self._refresh()
            return bearer(self._config.text("id-token"), "its id-token")

    def _expired(self) -> bool:
        """Return whether the ID token is missing or about to expire. Its signature is not verified."""
        if not (token := self._config.text("id-token")):
            return True
        try:
            _, payload, _ = token.split(".")
            return (
                float(json.loads(base64.urlsafe_b64decode(f"{payload}==")).get("exp", 0))
                <= time.time() + REFRESH_MARGIN_SECONDS
            )
        except ValueError, TypeError, AttributeError, RecursionError:
            raise self._failure("its id-token is not a valid JWT") from None

    def _reload(self) -> None:
        """Read the user's tokens again, because another process may have refreshed them."""
        if self._source and (user := files.load(self._source).users.get(self._name)):
            self._config = user.part("auth-provider").part("config")

    def _refresh(self) -> None:
        """Exchange the refresh token for new tokens, and save them in the kubeconfig."""
        config = self._config
        for key in ("refresh-token", "idp-issuer-url", "client-id"):
            if not config.text(key):
                raise self._failure(f"it has no valid id-token, and no {key} to refresh it")
        if self._source and not reader.is_file(self._source):
            raise self._failure("refreshed tokens have to be saved, which needs a file and not a pipe")
        status, response = self._fetch(f"{config.text('idp-issuer-url').rstrip('/')}/.well-known/openid-configuration")
        if status != 200 or not isinstance(url := response.get("token_endpoint"), str):
            raise self._failure(f"the identity provider names no token_endpoint (status {status})")
        client = config.text("client-id")
        secret = config.text("client-secret")
        form = {"grant_type": "refresh_token", "refresh_token": config.text("refresh-token")}
        # Providers take the client's credentials in a header or in the form. client-go tries them in this order.
        status, response = self._fetch(url, form, basic(quote_plus(client), quote_plus(secret)))
        if status != 200 or "error" in response:
            status, response = self._fetch(
                url, {"client_id": client, **({"client_secret": secret} if secret else {}), **form}
            )
        if status != 200:
            raise self._failure(f"the identity provider rejected its refresh-token (status {status})")
        answered = {key: response.get(key.replace("-", "_")) for key in ("id-token", "refresh-token")}
        tokens = {key: value for key, value in answered.items() if value and isinstance(value, str)}
        self._config = files.ConfigMapping({**config.values, **tokens}, config.source)
        try:
            if self._source:
                _save(self._source, self._name, tokens)
        except (OSError, ValueError, ForbiddenError, reader.ReadError) as error:
            why = getattr(error, "strerror", None) or "it cannot be edited safely"
            warn(f"the refreshed tokens were not saved in {self._source}: {why}; you may have to sign in again")
            self._source = ""  # from now on only this process has the current tokens
        if "id-token" not in tokens:
            raise self._failure("the identity provider returned no id_token; sign in with the scope openid")

    def _fetch(self, url: str, form: Mapping[str, str] | None = None, header: str = "") -> tuple[int, dict[str, Any]]:
        """Send a GET, or a POST with `form`, to the identity provider. Return the status and the JSON object."""
        # Unlike other paths in a kubeconfig, kubectl resolves this one against the working directory.
        authority = (
            files.ConfigMapping(self._config.values, "").data("idp-certificate-authority").decode("ascii", "replace")
        )
        try:
            endpoint = Endpoint(url, lambda: Login(header), authority=authority)
            # `target` has the URL's whole path, so the endpoint must not add it again as a prefix.
            parts = urlsplit(url)
            endpoint.prefix = ""
            target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
            body = urlencode(form).encode() if form else None
            status, response = Session(endpoint).fetch("POST" if form else "GET", target, body, FORM)
        except (OSError, ValueError, ForbiddenError) as error:
            raise self._failure(
                describe_connection_error(error).replace("the API server", "the identity provider", 1)
            ) from None
        return status, response if isinstance(response, dict) else {}

    def _failure(self, why: str) -> CredentialsError:
        return CredentialsError(f"user {self._name} cannot sign in with the auth-provider oidc: {why}")


@contextlib.contextmanager
def _exclusive(path: str) -> Iterator[None]:
    """Hold a lock that keeps two commands from spending the same refresh token. The lock is on the kubeconfig's
    directory, because saving replaces the file. If the directory cannot be locked, the block runs without the lock.
    """
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            handle = os.open(os.path.dirname(path), os.O_RDONLY | os.O_CLOEXEC)
            stack.callback(os.close, handle)
            fcntl.flock(handle, fcntl.LOCK_EX)
        yield


def _save(path: str, user: str, tokens: Mapping[str, str]) -> None:
    """Write new tokens into a user's entry in the kubeconfig. Meanwhile hold kubectl's lock, which is a file beside the
    kubeconfig. Raise OSError, ValueError or ForbiddenError.
    """
    lock = f"{path}.lock"
    deadline = time.monotonic() + LOCK_SECONDS
    while os.path.exists(lock) and time.monotonic() < deadline:
        time.sleep(0.05)
    with signals.as_interrupt(), contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # a stale lock is no reason to lose the tokens
            os.close(os.open(lock, os.O_CREAT | os.O_EXCL, 0))
            stack.callback(os.unlink, lock)
        data = with_tokens(files.read(path), user, tokens).encode()
        path = os.path.realpath(path)
        with open(path, "r+b") as file:
            try:
                _replace(path, data)
            except OSError as error:
                if error.errno in (errno.ENOSPC, errno.EDQUOT):
                    raise  # writing in place could leave half a file
                file.write(data)  # a file that is mounted into a container cannot be replaced
                file.truncate()


def _replace(path: str, data: bytes) -> None:
    """Replace a file atomically, and keep its mode and owner."""
    with tempfile.TemporaryDirectory(dir=os.path.dirname(path)) as folder:
        new = os.path.join(folder, "new")
        old = os.stat(path)
        with open(new, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        shutil.copymode(path, new)
        os.chown(new, old.st_uid, old.st_gid)
        os.replace(new, path)


def with_tokens(text: str, user: str, tokens: Mapping[str, str]) -> str:
    """Return the kubeconfig's text with new tokens in a user's auth-provider. Raise ValueError or ForbiddenError.

    The text is edited in place, because dumping it would drop comments, and PyYAML leaves strings unquoted that kubectl
    reads as numbers. The result is parsed again to verify that nothing else changed.
    """

    def child(node: Any, name: str) -> Any:
        return next(value for key, value in node.value if key.value == name)

    expected = files.parsed(text)
    try:
        index = [str(candidate["name"]) for candidate in expected["users"]].index(user)
        expected["users"][index]["user"]["auth-provider"]["config"].update(tokens)
        for name, token in tokens.items():
            # Parse the text again for each token, because an edit shifts the positions after it.
            entry = child(next(yaml.compose_all(text, yaml.BaseLoader)), "users").value[index]
            config = child(child(child(entry, "user"), "auth-provider"), "config")
            if any(key.value == name for key, _ in config.value):
                # Replace the existing value. An empty one directly after the colon also needs a space.
                old_value = child(config, name)
                begin = old_value.start_mark.index
                replacement = json.dumps(token)
                end = begin + len(text[begin : old_value.end_mark.index].rstrip())
                replacement = f" {replacement}" if text[begin - 1] == ":" and begin == end else replacement
            else:
                # Insert a new entry before the first one, in the mapping's own style.
                first_key = config.value[0][0].start_mark
                begin = end = first_key.index
                replacement = f'"{name}": {json.dumps(token)}' + (
                    ", " if config.flow_style else "\n" + " " * first_key.column
                )
            text = text[:begin] + replacement + text[end:]
    except LookupError, TypeError, AttributeError, StopIteration, yaml.YAMLError:
        raise ValueError("the user has no auth-provider of its own") from None
    if files.parsed(text) != expected:
        raise ValueError("the edit would change other fields")
    return text


def _gcp(provider: files.ConfigMapping) -> Callable[[], str]:
    """Return a header function that uses the `kubernetes` package's gcp provider, which sees only its own settings."""
    # The package loads only whole kubeconfigs, so wrap the provider's settings in a minimal one.
    document = {
        "clusters": [{"name": "", "cluster": {}}],
        "users": [{"name": "u", "user": {"auth-provider": provider.values}}],
        "contexts": [{"name": "c", "context": {"cluster": "", "user": "u"}}],
    }

    def header() -> str:
        configuration = Configuration()
        try:
            KubeConfigLoader(document, "c").load_and_set(configuration)
            return bearer(configuration.api_key["BearerToken"].removeprefix("Bearer "), "its access-token")
        except Exception:  # of several libraries, whose messages may contain a token
            raise CredentialsError("signing in with the auth-provider gcp failed") from None

    return header
