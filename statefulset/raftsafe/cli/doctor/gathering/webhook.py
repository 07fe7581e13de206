"""Verifies the certificate of each ready replica of the webhook against caBundle, as the API server would, and
asks it whether it reaches the API server.
"""

import base64
import contextlib
import functools
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.client.together import BackgroundCall
from raftsafe.control.controller.api_access import ask_readiness
from raftsafe.install.installation import CONTROL, WEBHOOK_PORT, service_host
from raftsafe.kube import pod_status
from raftsafe.kube.errors import port_forward_timeout
from raftsafe.kube.pod_status import SERVER_UNTRUSTED, TOKEN_REJECTED
from raftsafe.kube.transport.stream import NoRouteError, Stream, TunneledTls

if TYPE_CHECKING:
    from raftsafe.kube.kubeconfig import KubeconfigUser


class Handshakes:
    """Runs a TLS handshake with each ready webhook replica. They start in the background on construction.

    `step_timeout` is the timeout in seconds for each step of a handshake.
    """

    def __init__(
        self, user: KubeconfigUser, namespace: str, pods: Any, configuration: Any, step_timeout: float
    ) -> None:
        self._user = user
        self._namespace = namespace
        self._step_timeout = step_timeout
        self._began = time.monotonic()
        self._opened: set[str] = set()
        """The pods to which a port-forward was established."""
        self.troubles: dict[str, str] = {}
        """By pod, why it does not reach the API server. It is complete once `results` has returned."""
        # The handshake that runs in the background for each pod.
        self._started: dict[str, BackgroundCall[str | NoRouteError | None]] = {}
        self._known: dict[str, str | None] | Unknown = pods if isinstance(pods, Unknown) else {}
        """The results that need no handshake, or why the pods could not be listed."""
        hooks: Sequence[Any] = (configuration or {}).get("webhooks") or ({},)
        bundle = (hooks[0].get("clientConfig") or {}).get("caBundle")
        if isinstance(pods, Unknown) or not bundle:
            return
        ports = {pod["metadata"]["name"]: _webhook_port(pod) for pod in pods if pod_status.is_serving(pod)}
        try:
            context = ssl.create_default_context(cadata=base64.b64decode(bundle).decode())
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the API server accepts an intermediate CA
        except ValueError, ssl.SSLError:
            self._known = dict.fromkeys(ports, "caBundle contains no certificate")
            return
        self._started = {
            name: BackgroundCall(functools.partial(self._verify_pod, context, name, ports[name])) for name in ports
        }

    def _verify_pod(self, context: ssl.SSLContext, pod: str, port: int) -> str | NoRouteError | None:
        """Return why a pod's certificate is not trusted, None if it is, or the error of a failed port-forward."""

        def dial() -> Stream:
            stream = self._user.dial(self._namespace, pod, port, self._step_timeout)
            self._opened.add(pod)
            return stream

        def ask(stream: Stream) -> None:
            with contextlib.suppress(OSError):
                if (answer := ask_readiness(stream, host)) in (TOKEN_REJECTED, SERVER_UNTRUSTED):
                    self.troubles[pod] = answer

        host = service_host(CONTROL, self._namespace)
        try:
            return handshake_problem(context, dial, host, use=ask)
        except NoRouteError as error:
            return error

    def results(self, seconds: float) -> tuple[dict[str, str | None] | Unknown, list[str]]:
        """Wait for the handshakes, and return their results and the pods that could not be reached.

        A result is why the pod is not trusted, or None if it is. A pod is unreachable if its kubelet opened no
        port-forward within `seconds` of the start.
        """
        if isinstance(self._known, Unknown):
            return self._known, []
        problems = dict(self._known)
        unreachable = []
        for pod, started in self._started.items():
            result = started.result_by(self._began + seconds, port_forward_timeout())
            # Once its port-forward is open, a handshake is waited for beyond the deadline.
            result = started.result() if pod in self._opened else result
            if isinstance(result, NoRouteError) and result.status == 403:
                return Unknown("you may not port-forward to its pods"), []
            if isinstance(result, NoRouteError) and result.status >= 500:
                unreachable.append(pod)
            else:
                problems[pod] = None if result is None else str(result)
        return problems, unreachable


def _webhook_port(pod: Mapping[str, Any]) -> int:
    """Return the port on which a pod serves the webhook. Pods of different releases may use different ports."""
    containers = (pod.get("spec") or {}).get("containers") or ()
    ports = {
        port.get("name"): int(port["containerPort"])
        for container in containers
        for port in container.get("ports") or ()
    }
    return ports.get("webhook", WEBHOOK_PORT)


def handshake_problem(
    context: ssl.SSLContext,
    dial: Callable[[], Stream],
    name: str,
    tries: int = 2,
    use: Callable[[Stream], None] = lambda _: None,
) -> str | None:
    """Perform a TLS handshake, and return why the certificate is not trusted for `name`, or None if it is.

    A broken connection is retried, because it may have broken in the API server and says nothing about the certificate.
    `use` gets the verified connection. Raises NoRouteError.
    """
    try:
        with contextlib.closing(dial()) as stream:
            use(TunneledTls(stream, context, name))
            return None
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except NoRouteError:
        raise
    except OSError as error:
        return (
            handshake_problem(context, dial, name, tries - 1, use)
            if tries > 1
            else f"no TLS connection ({type(error).__name__})"
        )
