"""The kubeconfig loader: turns a context into an Endpoint the way client-go does.

A Login has an Authorization header, a client certificate with its key, or both. A store node accepts only tokens.

A combination of fields that kubectl rejects, but whose meaning is clear, gets a warning.
tests/packaging/manifests/kubeconfig compares the result with kubectl's requests; add a case there for each new field.

https://kubernetes.io/docs/reference/config-api/kubeconfig.v1/

Unlike kubectl, `safe` ignores kuberc with its plugin allowlist, and refuses a redirect to another server. It writes
only refreshed OIDC tokens back.
"""

import contextlib
import functools
import json
import os
import time
from collections.abc import Callable
from typing import Final
from urllib.parse import quote

from raftsafe.kube import signing_request
from raftsafe.kube.endpoint import Endpoint, Login, basic, bearer, warn
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.files import ConfigMapping, load, unusable
from raftsafe.kube.session import Session
from raftsafe.model.kube import kube_paths
lazy from raftsafe.kube import provider
lazy from raftsafe.kube.api import Api
lazy from raftsafe.kube.forward import PodPort
lazy from raftsafe.kube.plugin import Plugin

TOKEN_SECONDS: Final = 3600
"""Lifetime of a requested token; the API server grants no less than 600."""
MIN_UNIQUE_TOKEN_LENGTH: Final = 32
"""A shorter token may be a placeholder that many users share, for a proxy that identifies them in another way."""
CLUSTER_FIELDS: Final = (
    *("server", "tls-server-name", "insecure-skip-tls-verify", "certificate-authority", "certificate-authority-data"),
    *("proxy-url", "disable-compression", "extensions"),
)
USER_FIELDS: Final = (
    *("client-certificate", "client-certificate-data", "client-key", "client-key-data", "token", "tokenFile"),
    *("as", "as-uid", "as-groups", "as-user-extra", "username", "password", "auth-provider", "exec", "extensions"),
)
_CONFLICTS: Final = (
    ("insecure-skip-tls-verify", "certificate-authority"),
    ("insecure-skip-tls-verify", "certificate-authority-data"),
    ("certificate-authority-data", "certificate-authority"),
    ("client-certificate-data", "client-certificate"),
    ("client-key-data", "client-key"),
    ("token", "username"),
    ("tokenFile", "username"),
    ("auth-provider", "exec"),
)
"""Pairs that kubectl rejects. The first of each is used."""


class KubeconfigUser:
    """The user and cluster of one context. `path` is a list like KUBECONFIG, and `context` is "" for the current one.
    Raises ForbiddenError if the kubeconfig cannot be used.
    """

    def __init__(self, path: str, context: str) -> None:
        # `self.context` and `self.user` are names; `cluster` and `user` are their settings.
        config = load(path)
        self.context, self.user, cluster, user = config.chosen(context)
        self.namespace = str(config.contexts[self.context].values.get("namespace") or "")
        cluster.warn_of_others(CLUSTER_FIELDS, f"the cluster of context {self.context}")
        user.warn_of_others(USER_FIELDS, f"user {self.user}")
        verify = not cluster.flag("insecure-skip-tls-verify")
        fields = {**cluster.values, **user.values, "insecure-skip-tls-verify": not verify}
        for used, ignored in _CONFLICTS:
            if fields.get(used) and fields.get(ignored):
                warn(f"kubeconfig: context {self.context} has both {used} and {ignored}; {ignored} is ignored")
        authority = cluster.data("certificate-authority").decode("ascii", "replace") if verify else ""
        self._login, refused = _credentials(self.user, user, cluster, authority)
        self._impersonation = _impersonation(user)
        """The Impersonate-* headers. It is empty unless the user acts as someone else."""
        # An address without a scheme gets https if the context has any TLS setting or credentials.
        url = _server(cluster, secure=bool(authority or not verify or user.values))
        secure = not url.lower().startswith("http://")
        self.endpoint = Endpoint(
            url,
            self._login if secure else Login,  # like kubectl, send no credentials over plain HTTP
            authority=authority,
            name=cluster.text("tls-server-name"),
            verify=verify,
            proxy=cluster.text("proxy-url"),
            headers=self._impersonation,
            refused=refused,
        )
        self.session = Session(self.endpoint)
        """The small client, for the few requests that reach a store."""
        # For certified_token(): the token whose CertificateSigningRequest was created last, and the secret of a user
        # who has neither a key nor a unique token.
        self._requested = ""
        self._random = os.urandom(32)

    @functools.cached_property
    def api(self) -> Api:
        """The full client, which is slow to import."""
        return Api(self.endpoint)

    def bearer(self) -> str:
        """Return the token that identifies the user to a store node, or "". With impersonation there is none, because
        the node would see the real user. Raise ForbiddenError.
        """
        return "" if self._impersonation else self._token()

    def certified_token(self, *, proxied: bool = False) -> str:
        """Return a token that proves to a store node who the API server considers the user to be.

        The token is derived from a secret of the user. This creates a CertificateSigningRequest that is named after the
        token, and the node looks up who created it (kube/signing_request.py).

        Return "" unless there is a client certificate, impersonation or an authenticating proxy (`proxied`). Raise
        UnavailableError or ForbiddenError.
        """
        key = self._login().key
        if self._impersonation or proxied:
            # Each identity needs a token of its own. With a shared token, the node would find the request that another
            # identity created first.
            secret = (
                bearer_token.encode() if len(bearer_token := self._token()) >= MIN_UNIQUE_TOKEN_LENGTH else self._random
            )
            key = json.dumps(self._impersonation).encode() + (key or secret)
        if not key:
            return ""
        token = signing_request.token(key, time.time())
        if token != self._requested:
            self.session.create(signing_request.PATH, signing_request.document(token))  # or it exists already
            self._requested = token
        return token

    def token_of(self, account: str, audience: str) -> str:
        """Request a token of the service account "namespace/name" for one audience. Raise UnavailableError or
        ForbiddenError.

        https://kubernetes.io/docs/reference/kubernetes-api/authentication-resources/token-request-v1/
        """
        namespace, _, name = account.partition("/")
        path = kube_paths.SERVICE_ACCOUNTS.one(namespace, name, "token")
        wanted = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {"audiences": [audience], "expirationSeconds": TOKEN_SECONDS},
        }
        answer = self.session.create(path, wanted)
        token = ((answer or {}).get("status") or {}).get("token")
        if not isinstance(token, str) or not token:
            raise UnavailableError("the API server issued no token")
        return token

    def dial(self, namespace: str, pod: str, port: int, seconds: float) -> PodPort:
        """Open a port-forward to a pod. Raise OSError, or its subclass NoRouteError with the cause."""
        return PodPort(self.session, namespace, pod, port, seconds)

    def _token(self) -> str:
        """Return the user's bearer token, or "" if the user authenticates in another way."""
        scheme, _, token = self._login().header.partition(" ")
        return token if scheme == "Bearer" else ""


def _server(cluster: ConfigMapping, *, secure: bool) -> str:
    """Return the server's URL. One without a scheme gets https if the context has TLS settings or credentials
    (`secure`).
    """
    url = cluster.text("server") or "http://localhost:8080"  # kubectl's default
    if "://" in url:
        return url
    if secure:
        warn("kubeconfig: server has no scheme; https is used, where kubectl would use http")
    return f"{'https' if secure else 'http'}://{url}"


def _credentials(
    name: str, user: ConfigMapping, cluster: ConfigMapping, authority: str
) -> tuple[Callable[[], Login], Callable[[], None]]:
    """Return a function that provides the current credentials, and one to call after a 401.

    The order is client-go's: token, basic authentication, auth provider. A client certificate goes with any of them. An
    exec plugin runs only if there is none of the four.
    """
    header: Callable[[], str] = _no_header
    if user.text("tokenFile") or user.text("token"):
        header = _token(user)
    elif user.text("username"):
        header = functools.partial(basic, user.text("username"), user.text("password"))
    elif user.values.get("auth-provider"):
        header = provider.authorization(name, user)
    elif user.values.get("exec") and not (user.text("client-certificate") or user.text("client-certificate-data")):
        plugin = Plugin(user.part("exec"), cluster, authority, time.time)
        return plugin.login, plugin.forget
    certificate = user.data("client-certificate")
    key = user.data("client-key") if certificate else b""
    if certificate and not key:
        if b"PRIVATE KEY" not in certificate:
            raise unusable(f"user {name} has a client-certificate but no client-key")
        warn(f"kubeconfig: user {name} has no client-key; the key in its client-certificate is used")
    return (lambda: Login(header(), certificate, key or certificate)), lambda: None


def _no_header() -> str:
    return ""


def _token(user: ConfigMapping) -> Callable[[], str]:
    """Return a function that reads tokenFile for each request. While the file is unreadable or empty, the function
    returns the last good token, which is initially `token`.
    """

    def from_file() -> str:
        return bearer(user.file("tokenFile").decode("latin-1"), "its tokenFile")

    last_good_token = bearer(user.text("token"), "its token") if user.text("token") else from_file()

    def current() -> str:
        nonlocal last_good_token
        with contextlib.suppress(ForbiddenError):
            last_good_token = from_file()
        return last_good_token

    return current


def _impersonation(user: ConfigMapping) -> list[tuple[str, str]]:
    """Return the Impersonate-* headers for the user's `as` fields.

    https://kubernetes.io/docs/reference/access-authn-authz/authentication/#user-impersonation
    """
    extra = user.part("as-user-extra")
    # Each entry is the kubeconfig's field, the header's name after "Impersonate-", and the value.
    fields = [("as", "User", user.text("as"))] if user.text("as") else []
    fields += [("as-uid", "Uid", user.text("as-uid"))] if user.text("as-uid") else []
    fields += [("as-groups", "Group", group) for group in user.texts("as-groups")]
    for key in extra.values:
        name = "Extra-" + quote(str(key), safe="!#$&'*+^`|")
        fields += [("as-user-extra", name, value) for value in extra.texts(key)]
    for field, _, value in fields:
        if not user.text("as").strip():
            raise unusable(f"{field} is set, but `as` names no user to impersonate")
        if not value.isprintable():
            raise unusable(f"{field} contains a control character")
    # Headers are sent as Latin-1, so this conversion puts the value's UTF-8 bytes on the wire.
    return [(f"Impersonate-{name}", value.strip().encode().decode("latin-1")) for _, name, value in fields]
