"""Names what loses a secret when it is deleted or purged: the uses that keep it out of `safe list --unused`."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from raftsafe.cli.usage import workloads as workload_uses
from raftsafe.client import merge
from raftsafe.client.connection import Connection
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.http import Client
from raftsafe.client.rollouts import rollouts
from raftsafe.client.together import BackgroundCall
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.terminal import output

_TIMEOUT_SECONDS: Final = 2.0
_MAX_NAMED: Final = 10


@dataclass(frozen=True)
class Loss:
    """What the store knows about the use of a secret."""

    warning: str = ""
    """The line about the pods that have its files, if there are any."""
    secret: Secret | None = None
    other_pods: tuple[str, ...] = ()
    """The pods that have no files to lose: they wait for the secret, or have read it once at startup."""


class Losses:
    """A deletion may be the response to a leak, so a lookup never fails it, and only one lookup waits for an outage."""

    def __init__(self, connection: Connection) -> None:
        self._client = Client(connection, _TIMEOUT_SECONDS)
        self._has_failed = False

    def __enter__(self) -> Losses:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.__exit__()

    def look_up(self, name: str) -> Loss:
        """Ask the store. Call this before the deletion, while the pods still have the secret."""
        unknown = f"note: it is unknown which pods lose {name}: not every store node has answered"
        if self._has_failed:
            return Loss(unknown)
        secret = None
        try:
            secret = self._client.get(routes.GET_SECRET, name).data
            rollout = rollouts.ask(self._client, name)
        except ClientError as error:
            self._has_failed = error.exit_code == UNAVAILABLE
            return Loss(unknown if self._has_failed else "", secret)
        self._has_failed = bool(rollout.failures)
        pods = [merge.full_name(pod) for pod in rollout.pods if pod.version and pod.counts]
        users = [*(pod for pod in rollout.pods if pod.counts or pod.in_use), *rollout.init_pods]
        other_pods = tuple(pod for pod in map(merge.full_name, users) if pod not in pods)
        if not pods:
            return Loss(unknown if rollout.failures else "", secret, other_pods)
        count = output.counted(len(pods), "pod loses", "pods lose")
        at_least = "at least " if rollout.absent else ""
        return Loss(f"warning: {at_least}{count} {name}: {merge.few_pods(pods, _MAX_NAMED)}", secret, other_pods)

    def describe_workloads(self, losses: list[Loss], seconds: float) -> Iterator[str]:
        """Yield lines about the workloads that ask for these secrets, such as a CronJob between its runs.

        This lists a whole cluster, for at most `seconds`. Only the question of `safe purge` is worth that.
        """
        secrets = [loss.secret for loss in losses if loss.secret is not None]
        if not secrets:
            return
        connection = self._client.connection
        reading = BackgroundCall[workload_uses.Workloads | None](lambda: workload_uses.read(connection, secrets))
        try:
            workloads = reading.result_by(time.monotonic() + seconds, None)
        except UnavailableError, ForbiddenError:
            workloads = None
        if workloads is None:
            names = output.few([secret.name for secret in secrets], _MAX_NAMED)
            yield f"note: it is unknown which workloads ask for {names}: the API server has not listed them in time"
            return
        for loss in losses:
            yield from _describe_users(loss, workloads, has_kubeconfig=connection.tunnel is not None)
        if workloads.unchecked_kinds:
            yield workload_uses.describe_unchecked(workloads.unchecked_kinds)


def _describe_users(loss: Loss, workloads: workload_uses.Workloads, *, has_kubeconfig: bool) -> Iterator[str]:
    if loss.secret is None:
        return
    name = loss.secret.name
    users = workloads.demand.users(loss.secret)
    gaps = workloads.gaps(loss.secret)
    if gaps or not has_kubeconfig:  # otherwise Kubernetes has named them, and knows which still exist
        users.update(f"Pod {pod}" for pod in loss.other_pods)
    if users:
        count = output.counted(len(users), "workload asks", "workloads ask")
        yield f"warning: {count} for {name}: {output.few(sorted(users), _MAX_NAMED)}"
    if gaps and has_kubeconfig:
        yield f"note: not every workload that asks for {name} may be known: {'; '.join(gaps)}"
