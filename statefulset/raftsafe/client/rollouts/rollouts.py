"""Determines a rollout's progress: queries every store node, then accounts for the pods that none of them serves.

An *absent* member is a store node that did not respond. A rollout is `stale` if every node that responded has no quorum
or is lagging. The *census* is what Kubernetes knows about the pods.

Without a census, an absent member's last list of pods stands in for it. A listed pod that does not reconnect within two
minutes counts as stranded, unless the store finds that it is cut off. There is no such list if all other members have
restarted. The rollout is then incomplete, and `unaccounted` in --json names the member.
"""

import dataclasses
from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftsafe.client import merge
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.rollouts import census, evidence, no_pods
from raftsafe.client.rollouts.gather_census import PodLookup
from raftsafe.model.api import queries, routes

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout


def ask(client: Client, name: str) -> Rollout:
    """Query every store node, and return the merged rollout. Raises ClientError: refused or unavailable."""
    answers, failures = merge.split(client.get_each(routes.ROLLOUT, name))
    rollout = merge.rollout([answer.data for answer in answers], failures)
    client.learn(rollout.absent)
    return rollout


def account(client: Client, rollout: Rollout, *, thorough: bool = False) -> Rollout:
    """Correct a rollout with the pods that exist in Kubernetes, as a store node and the user's kubeconfig show them.

    For a grant to all namespaces, the user's rights are used only if a member or a pod is missing, or if `thorough` is
    set. Raises ClientError as `ask` does.
    """
    consumers = evidence.ask_consumers(client, rollout.name)
    rollout = census.apply_consumers(_with_census(client, rollout, thorough or bool(consumers.error)), consumers)
    # The user's own list has only running pods, so it does not show that none is expected.
    is_listed = consumers.consumers or (rollout.accounted and not rollout.unused)
    rollout = dataclasses.replace(rollout, unlisted="" if is_listed else consumers.error)
    if rollout.verdict is not None and rollout.verdict.outcome == "passed" and not rollout.canary:
        proofs = {proof.workload: proof.evidence for proof in rollout.verdict.proofs}
        rollout = dataclasses.replace(rollout, unproved=evidence.describe_unproved(proofs, rollout, consumers))
    rollout = no_pods.with_unstarted(rollout, consumers)
    return no_pods.with_refused(rollout, _grants(client, rollout.name)) if rollout.unused else rollout


def _grants(client: Client, name: str) -> Sequence[str]:
    """Return the grants of a secret. If the node that answers does not have it yet, assume the usual one."""
    try:
        return client.get(routes.GET_SECRET, name, queries.GetQuery(consistency="local")).data.grants
    except ClientError:
        return [f"{name.partition('/')[0]}/*"]


def _with_census(client: Client, rollout: Rollout, thorough: bool) -> Rollout:
    """Correct a rollout with the pods that the user may list. Without a kubeconfig, return it unchanged."""
    pods = PodLookup.for_connection(client.connection)
    if pods is None:
        return rollout
    record = None
    if not rollout.stale:
        try:
            # A member that does not answer may be the only one that has applied the newest version.
            query = queries.GetQuery(consistency="linearizable" if rollout.absent else "local")
            record = client.get(routes.GET_SECRET, rollout.name, query).data
        except ClientError as error:
            if error.exit_code != UNAVAILABLE:
                raise
    # The secret has changed since the nodes were queried, so query them again.
    if record is not None and record.version > rollout.version:
        rollout = ask(client, rollout.name)
    # If the newest version is not certain, the absent members' last pod lists (`listed`) must not complete the rollout.
    if record is None or record.version > rollout.version:
        why = "the newest version is not known without a quorum"
        return dataclasses.replace(census.apply_census(rollout, pods.census(rollout.pods)), obstacle=why, listed=())
    spans_namespaces = any(grant.startswith("*/") for grant in record.grants)
    grants = record.grants if thorough or rollout.has_gaps or not spans_namespaces else None
    return census.apply_census(rollout, pods.census(rollout.pods, rollout.name, grants, record.updated_ms))


def absent_hint(rollout: Rollout, connection: Connection) -> str:
    """Explain why the pods of the members that did not respond are unaccounted for, or how to fix that."""
    if connection.tunnel is not None:
        return f"the pods could not be compared with those in Kubernetes: {rollout.obstacle}"
    # More absent members than failed requests means that some members were never queried.
    if connection.socket is None and len(rollout.absent) > len(rollout.failures):
        return "SAFE_SERVER must list every node; `safe status` shows them"
    return "with a kubeconfig, `safe` queries every member, and compares their pods with those in Kubernetes"
