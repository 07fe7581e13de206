"""Asks the API server which workloads still use a Kubernetes Secret, and which pods request a secret.

These lookups never fail a command. They are skipped if the store is not reached through the API server.
"""

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

from raftsafe.client.errors import ClientError
from raftsafe.client.together import BackgroundCall
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.terminal import output
lazy from raftsafe.client.advice import secret_users
lazy from raftsafe.model.kube import kube_paths
lazy from raftsafe.model.kube import pods as specs

if TYPE_CHECKING:
    from raftsafe.client.connection import Tunnel
    from raftsafe.client.http import Client
    from raftsafe.model.api.answers import Verdict

_TIMEOUT_SECONDS: Final = 5.0
_ROTATION_SECONDS: Final = 30.0
"""How long a command waits for the users of a secret that rotates, which the user needs to know before a login ends."""
_INJECTED: Final = "raftsafe.io/injected"
_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "Pod")


def warn_of_secret_users(client: Client, name: str) -> None:
    """Name the workloads that an applier will lock out, because they use the Kubernetes Secret of the same name."""
    namespace = name.partition("/")[0]

    def objects(tunnel: Tunnel) -> Iterator[tuple[str, dict[str, Any]]]:
        for kind in _KINDS:
            resource = kube_paths.PODS if kind == "Pod" else kube_paths.workloads(kind)
            # With this resourceVersion, the API server answers from its cache.
            for body in tunnel.user.session.items(resource.within(namespace), resourceVersion="0"):
                yield kind, body

    def find(tunnel: Tunnel) -> Iterator[str]:
        if users := secret_users.find(objects(tunnel)).get(name):
            yield (
                f"warning: the Kubernetes Secret {name} is still used by {output.few(sorted(users), 10)}, and a "
                f"rotation ends that login; move them to the store as `safe doctor -n {namespace}` describes; the "
                "database itself may keep it"
            )

    _print_lookup(client, find, f"a workload still uses the Kubernetes Secret {name}", _ROTATION_SECONDS)


def note_not_requested(client: Client, workload: str, verdicts: Iterable[Verdict]) -> None:
    """Name the granted secrets that none of a service account's injected pods requests."""
    granted = [verdict.secret for verdict in verdicts if verdict.allowed]

    def find(tunnel: Tunnel) -> Iterator[str]:
        namespace, _, account = workload.partition("/")
        pods = _injected_pods(tunnel, namespace, fieldSelector=kube_paths.by_account(account))
        names = granted
        has_sidecar = False
        for pod in pods:
            sidecars = specs.requests(pod, tunnel.namespace)
            if not sidecars:
                continue
            names = [name for name in names if not specs.mode_for(sidecars, name)]
            has_sidecar = True
        if has_sidecar and names:
            yield f"note: no pod of {workload} requests {output.few(names, 5)}; see their raftsafe.io/secrets"

    if granted:
        _print_lookup(client, find, "its pods request these secrets")


def _print_lookup(
    client: Client, find: Callable[[Tunnel], Iterable[object]], question: str, seconds: float = _TIMEOUT_SECONDS
) -> None:
    """Print the lines that `find` yields in time. If it does not finish, say that the `question` is open."""
    tunnel = client.connection.tunnel
    if tunnel is None:
        return
    lines: list[str] = []

    def collect() -> str:
        """Return why the lookup failed, or "". The lines found until then are kept."""
        try:
            lines.extend(str(line) for line in find(tunnel))
        except (ClientError, ForbiddenError, UnavailableError) as error:
            return str(error)
        return ""

    failure = BackgroundCall(collect).result_by(time.monotonic() + seconds, "the lookup timed out")
    for line in tuple(lines):  # a copy, because a lookup that has timed out may still add some
        output.note(line)
    if failure:
        output.note(f"note: it is unknown whether {question}: {failure}")


def _injected_pods(tunnel: Tunnel, namespace: str, **query: str) -> Iterator[dict[str, Any]]:
    """Yield the injected pods of a namespace, or of all for `*`, if the user may list them."""
    path = kube_paths.PODS.matching(namespace)
    with contextlib.suppress(ForbiddenError):
        yield from tunnel.user.session.items(path, labelSelector=_INJECTED, **query)
