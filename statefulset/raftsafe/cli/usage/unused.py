"""Finds the secrets that no pod holds and no workload asks for, and those of which that cannot be known.

A pod without `raftsafe.io/secrets` uses every secret that it is granted. Deleted secrets, the store's own, and those
with an applier are never listed.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from raftsafe.cli.usage import workloads as workload_uses
from raftsafe.client import merge
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.rollouts import rollouts
from raftsafe.install.installation import BOOKKEEPING_SECRETS
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

_MAX_NAMED: Final = 10
_PAUSE_SECONDS: Final = 0.02
"""A store node's default rate limit allows one caller 50 requests for a rollout in a second."""
_BLIND_SPOTS: Final = (
    "note: this does not see people or pipelines that reveal a value, manifests that are not applied, or pods that a "
    "program creates on demand; `safe delete` can be undone"
)


@dataclass
class Survey:
    unused: list[Secret] = field(default_factory=list)
    unknown: dict[str, str] = field(default_factory=dict)
    """For each secret that may have a user who could not be seen, the reason."""
    unchecked_kinds: list[str] = field(default_factory=list)

    def notes(self) -> list[str]:
        by_reason: dict[str, list[str]] = {}
        for name, reason in self.unknown.items():
            by_reason.setdefault(reason, []).append(name)
        lines = [
            f"note: it is unknown whether anything uses {output.few(names, _MAX_NAMED)}: {reason}"
            for reason, names in by_reason.items()
        ]
        if self.unused and self.unchecked_kinds:
            lines.append(workload_uses.describe_unchecked(self.unchecked_kinds))
        if self.unused:
            lines.append(_BLIND_SPOTS)
        return lines


def survey(client: Client, secrets: Sequence[Secret]) -> Survey:
    """Raises ClientError if the store or the API server is unavailable."""
    candidates = [secret for secret in secrets if _is_only_for_workloads(secret)]
    if not candidates:
        return Survey()
    try:
        workloads = workload_uses.read(client.connection, candidates)
    except UnavailableError as error:
        message = f"the workloads cannot be listed: {error}"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint="try again") from None
    result = Survey(unchecked_kinds=workloads.unchecked_kinds)
    usage = _Usage(client)
    for secret in candidates:
        if workloads.demand.includes(secret):
            continue
        is_used, why_unknown = usage.look_up(secret.name)
        if is_used:
            continue
        gaps = workloads.gaps(secret)
        if why_unknown:
            gaps.append(why_unknown)
        if gaps:
            result.unknown[secret.name] = "; ".join(gaps)
        else:
            result.unused.append(secret)
    return result


def _is_only_for_workloads(secret: Secret) -> bool:
    # A secret with an applier is the only record of a login in another system, even while no applier runs.
    return not secret.deleted and not secret.applier and secret.name not in BOOKKEEPING_SECRETS


class _Usage:
    """Asks the store nodes which secrets pods hold: all at once, or one by one for a user who has only a namespace."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._used: set[str] | None = None
        self._absent: list[str] = []
        try:
            self._list_sidecars()
        except ClientError as error:
            if error.code != "forbidden":
                raise

    def _list_sidecars(self) -> None:
        statuses, _ = merge.split(self._client.get_each(routes.STATUS))
        lists, _ = merge.split(self._client.get_each(routes.SIDECARS))
        members = {member for status in statuses for member in (*status.data.voters, *status.data.learners)}
        servers = {answer.server for answer in lists}
        answered = {status.data.node for status in statuses if status.server in servers}
        self._absent = sorted(members - answered)
        sidecars = merge.sidecars(sidecar for answer in lists for sidecar in answer.data)
        self._used = set()
        for sidecar in sidecars:
            if not sidecar.left:
                self._used.update(sidecar.placed, sidecar.want, sidecar.named, sidecar.former, sidecar.started or ())

    def look_up(self, name: str) -> tuple[bool, str]:
        """Return whether a pod is known to hold the secret, and why that knowledge is incomplete, if it is."""
        if self._used is not None:
            return name in self._used, _describe_absent(self._absent)
        time.sleep(_PAUSE_SECONDS)
        try:
            rollout = rollouts.ask(self._client, name)
        except ClientError as error:
            return False, error.message
        is_used = any(pod.counts or pod.in_use for pod in rollout.pods)
        return is_used, _describe_absent(rollout.absent)


def _describe_absent(members: Sequence[str]) -> str:
    return f"there is no list of pods from the store node {', '.join(members)}" if members else ""
