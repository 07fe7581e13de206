"""Reaches a store through the API server, with a kubeconfig and a port-forward to each pod's admin port.

The nodes are verified only against the CA certificate that the store has published.
"""

import importlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from raftsafe.client.connection import ClusterOptions, Connection
from raftsafe.client.errors import CREDENTIALS_REFUSED, REFUSED, UNAVAILABLE, ClientError, usage
from raftsafe.client.together import BackgroundCall
from raftsafe.install.installation import ADMIN_AUDIENCE, ADMIN_PORT, IDENTITY, NAMESPACE, NODE_SELECTOR
from raftsafe.kube import pod_status, signing_request
from raftsafe.kube.errors import CredentialsError, ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import TOKEN_SECONDS, KubeconfigUser
from raftsafe.model.kube import kube_paths

if TYPE_CHECKING:
    from raftsafe.kube.forward import PodPort

_PERMISSIONS_HINT: Final = (
    "connecting to the store requires permission to get the ConfigMap raftsafe-identity, to list pods, and to get "
    "and create pods/portforward in its namespace: bind the ClusterRole raftsafe-connect there"
)
_ACCOUNT_HINT: Final = (
    "specify a service account to act as: --as-service-account NAMESPACE/NAME. You need permission to create its "
    "serviceaccounts/token, and it needs permissions in the store, such as the ClusterRole raftsafe-operator"
)
_CERTIFICATE_HINT: Final = (
    "with a client certificate or impersonation (`as`), the user needs permission to create "
    f"certificatesigningrequests: the ClusterRole raftsafe-certificate, bound by a ClusterRoleBinding. "
    f"Or {_ACCOUNT_HINT}"
)
_PROXY_HINT: Final = (
    "behind an authenticating proxy such as Rancher, `safe` proves who you are with a CertificateSigningRequest. Ask a "
    "cluster admin to run `kubectl create clusterrolebinding NAME --clusterrole raftsafe-certificate --user USER`, "
    f"where `kubectl auth whoami` shows your USER. Or {_ACCOUNT_HINT}"
)
_RANCHER_PATH: Final = "/k8s/clusters/"
"""The part of an API server URL that identifies Rancher's proxy."""
_SIGN_IN_HINT: Final = "sign in to the cluster again; `kubectl auth whoami` checks the same credentials"


class ClusterTunnel:
    """Opens port-forwards to the store's pods, and provides the token for them.

    `user` is public so that callers can send other requests to the API server.
    """

    def __init__(
        self, user: KubeconfigUser, namespace: str, account: str, now: Callable[[], float] = time.monotonic
    ) -> None:
        self.user = user
        # `namespace` is the store's. `account` is the service account to act as, as NAMESPACE/NAME, or "" for none.
        self.namespace = namespace
        self._account = account
        self._now = now
        self._requested: tuple[float, str] | None = None
        """When the service account's token was issued, and the token. It is renewed after half of its lifetime."""
        # `_rancher`: the API server is behind Rancher's proxy, so a CertificateSigningRequest is tried first.
        # `_rejected`: a node has rejected the kubeconfig's own token, so it is not sent again.
        self._rancher = _RANCHER_PATH in user.endpoint.prefix
        self._rejected = False
        self._issuing = threading.Lock()

    def dial(self, server: str, seconds: float) -> PodPort:
        """Open a port-forward to a server's admin port. Raises OSError; a NoRouteError gives the cause."""
        return self.user.dial(self.namespace, urlsplit(server).netloc, ADMIN_PORT, seconds)

    def token(self) -> str:
        """Return the token to present to the store. Raises ClientError: usage, refused or unavailable.

        It is the token of the service account to act as, or else the kubeconfig's own. Users with a client certificate,
        impersonation or an authenticating proxy get one that is backed by a CertificateSigningRequest.
        """
        with self._issuing:  # or two threads would each request one
            return self._token()

    def _token(self) -> str:
        if self._rejected:
            message = (
                f"the API server does not accept the token of user {self.user.user}, and no other token could be "
                "created"
            )
            with as_client_errors(message, _PROXY_HINT, CREDENTIALS_REFUSED):
                return self.user.certified_token(proxied=True)
        if not self._account:
            with as_client_errors(f"user {self.user.user} cannot authenticate to the store", _CERTIFICATE_HINT):
                if self._rancher:  # a Rancher token is valid for other clusters too, so avoid sending it
                    with suppress(ForbiddenError):
                        return self.user.certified_token(proxied=True)
                    self._rancher = False
                if token := self.user.bearer() or self.user.certified_token():
                    return token
            message = f"user {self.user.user} of the kubeconfig has neither a token nor a client certificate"
            raise usage(message, _ACCOUNT_HINT)
        if self._requested is None or self._now() - self._requested[0] > TOKEN_SECONDS / 2:
            hint = (
                f"you need permission to create serviceaccounts/token for {self._account}, which must exist: `kubectl "
                f"auth can-i create serviceaccounts --subresource=token -n {self._account.partition('/')[0]}`"
            )
            with as_client_errors(f"no token for the service account {self._account}", hint):
                self._requested = (self._now(), self.user.token_of(self._account, ADMIN_AUDIENCE))
        return self._requested[1]

    def replaces(self, token: str) -> bool:
        """Record that a node rejected this token, and return whether `token()` now returns another.

        The kubeconfig's own token has just worked for a port-forward. If the node's TokenReview rejects it, it must
        belong to an authenticating proxy, and a token that is backed by a CertificateSigningRequest is used instead.
        Such a token, or a service account's, has no replacement.
        """
        if self._account or token.startswith(signing_request.PREFIX):
            return False
        self._rejected = True
        return True

    def pod_of(self, server: str) -> str:
        """Return the name of a server for messages."""
        return f"pod {urlsplit(server).netloc}"


@contextmanager
def as_client_errors(what: str, hint: str, subcode: str = "") -> Iterator[None]:
    """Convert errors of the API server to ClientError: unavailable, or refused with `hint` and `subcode`."""
    try:
        yield
    except UnavailableError as error:
        hint = "is the API server reachable? `kubectl get --raw /readyz` checks it"
        raise ClientError(f"{what}: {error}", code="unavailable", exit_code=UNAVAILABLE, hint=hint) from None
    except ForbiddenError as error:
        if isinstance(error, CredentialsError):
            hint = _SIGN_IN_HINT
            subcode = CREDENTIALS_REFUSED
        raise ClientError(f"{what}: {error}", code="forbidden", exit_code=REFUSED, hint=hint, subcode=subcode) from None


def open_kubeconfig(path: str, cluster: ClusterOptions) -> KubeconfigUser:
    """Load the user of the chosen context. `path` has the form of KUBECONFIG. Raises ClientError (usage)."""
    try:
        return KubeconfigUser(path, cluster.context)
    except ForbiddenError as error:
        raise usage(str(error), "`kubectl config get-contexts` lists the contexts; select one with --context") from None


def connect(path: str, cluster: ClusterOptions) -> Connection:
    """Find the store's pods and CA with the kubeconfig at `path`, and return a connection through port-forwards.

    Raises ClientError: usage, refused or unavailable.
    """
    user = open_kubeconfig(path, cluster)
    where = f"namespace {cluster.namespace} of context {user.context}"
    with as_client_errors(f"the store in {where} cannot be found", _PERMISSIONS_HINT):
        published, pods = _read_store(user, cluster.namespace)
    authority = ((published or {}).get("data") or {}).get("ca.crt")
    if not authority or not pods:
        missing = "it has no pods" if authority else f"it has not published its certificate ({IDENTITY})"
        hint = "select another namespace with --store-namespace; `safe doctor` checks what is installed"
        if cluster.namespace != NAMESPACE:
            hint += "; to select the namespace of secrets, put -n after the command"
        raise ClientError(f"there is no store in {where}: {missing}", code="not_found", exit_code=REFUSED, hint=hint)
    account = cluster.account
    notice = f"acting as the service account {account}, with a token issued for it" if account else ""
    tunnel = ClusterTunnel(user, cluster.namespace, account)
    servers = tuple(f"https://{pod}" for pod in ready_first(pods))
    return Connection(servers, None, None, ca=authority, tunnel=tunnel, notice=notice)


def _read_store(user: KubeconfigUser, namespace: str) -> tuple[dict[str, Any] | None, list[dict[str, Any]]]:
    """Request the store's published identity and its pods at the same time. Raises UnavailableError or ForbiddenError.

    The two connections are used again, for the port-forward and for the token.
    """
    user.endpoint.load_credentials()  # a plugin must run in this thread, where Ctrl-C stops it
    session = user.session
    published = BackgroundCall(lambda: session.get(kube_paths.CONFIG_MAPS.one(namespace, IDENTITY)))
    pods = BackgroundCall(lambda: list(session.items(kube_paths.PODS.within(namespace), labelSelector=NODE_SELECTOR)))
    # The port-forward is next, and importing its library takes as long as a nearby API server needs to answer.
    importlib.import_module("raftsafe.kube.forward")
    return published.result(), pods.result()


def ready_first(pods: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the pods' names, ready pods first. Any pod can serve any request."""
    names = ((not pod_status.is_ready(pod), str(pod["metadata"]["name"])) for pod in pods)
    return [name for _, name in sorted(names)]
