"""Handles the routes about which workloads get a secret and which pods have it: explain, rollout and others.

Each node reports only its own sidecars. Long lists are built in slices, so that no write waits for ten thousand pods.
"""

import asyncio
import itertools
from typing import Final

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import (
    APPLIER_OUTSIDE_WINDOW,
    Explained,
    LostMember,
    Rollout,
    Standing,
)
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.api.queries import ExplainQuery
from raftsafe.model.api.requests import Nothing
from raftsafe.model.errors import Rejected
from raftsafe.node.api import auth, canary_views, context, privacy, verdicts, views
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.base import json_line
from raftsafe.node.store.records import UNTRIED, Record
from raftsafe.sidecar.wire import names

SIDECARS_PER_SLICE: Final = 256
"""The sidecars encoded before yielding to the event loop, which takes 1 to 2 ms."""


async def explain(api: AdminApi, call: Call[Nothing, ExplainQuery]) -> Explained:
    """Explain whether a service account gets one secret, or list those that it gets.

    The response covers only secrets that the caller may get or list.
    """
    path = context.current().path_params
    namespace = path["namespace"]
    account = path["serviceaccount"]
    query = call.query
    explainer = api.services.explainer
    if not names.is_secret(f"{namespace}/{account}"):  # service accounts are named like secrets
        raise Rejected("the path does not contain a valid namespace/serviceaccount", hint="for example, payments/api")
    if query.secret:
        context.current().name = query.secret
        await auth.require(api.services, routes.GET, query.secret)
    else:
        await auth.require(api.services, routes.LIST, namespace=query.namespace)
        # One rate limit unit pays for ten verdicts.
        api.limits.charge(query.limit // 10)
    secret_namespace = query.secret.partition("/")[0] if query.secret else query.namespace
    await api.admit_to_namespace(secret_namespace)
    await api.prepare_read(query)
    explained, total = (
        ([explainer.explain_secret(namespace, account, query.secret)], 1)
        if query.secret
        else explainer.explain_granted(namespace, account, query.namespace, query.limit)
    )
    return Explained(workload=f"{namespace}/{account}", verdicts=tuple(explained), total=total)


def _refuse_if_undone_to_deleted(record: Record) -> None:
    """Raise Rejected with the reason if the secret is deleted because its canary was undone.

    That happens if there was no earlier value to go back to. The times must match, or the secret was deleted later. A
    reason that names a pod is not used, because the caller may not be allowed to see that pod.
    """
    canary = record.canary
    if canary is None or not (record.deleted and canary.undone) or canary.since_ms != record.updated_ms:
        return
    verdict = canary_views.latest_verdict(record)
    if verdict is not None and not verdict.pod:
        message = f"no pod gets {record.name}: the canary of version {canary.version} was undone: {canary.why}"
        raise Rejected(message, code="deleted", hint="there is no earlier value to go back to; put a new one")


def _with_ended_logins(api: AdminApi, record: Record, pods: list[Standing]) -> list[Standing]:
    """Mark the pods whose application started with a login that has ended."""
    ended = verdicts.ended_logins(api, record, (pod.in_use for pod in pods if pod.in_use))
    return [replace(pod, login_ended=True) if pod.in_use in ended and not pod.outside_canary else pod for pod in pods]


def _with_window_detail(record: Record, pods: list[Standing], wall_ms: int) -> list[Standing]:
    """Explain why the applier's pods keep an older version. They get no `reason`, because they have what is due."""
    if not record.awaits_applier or record.for_applier(wall_ms).version >= record.settled().version:
        return pods

    def is_kept_back(pod: Standing) -> bool:
        is_applier = f"{pod.namespace}/{pod.serviceaccount}" == record.attributes.applier
        return is_applier and pod.connected and not (pod.reason or pod.detail)

    return [replace(pod, detail=f"the applier {APPLIER_OUTSIDE_WINDOW}") if is_kept_back(pod) else pod for pod in pods]


async def rollout(api: AdminApi, call: Call[Nothing, Nothing]) -> Rollout:
    """Report which of this node's pods have the secret's current version, and why the others do not."""
    _refuse_if_undone_to_deleted(api.get_record(call.name, include_deleted=True))
    record = api.get_record(call.name)
    context.current().version = record.version
    raft = api.services.raft.status()
    # A *standing* is the status of this secret in one pod.
    standings = _with_ended_logins(api, record, [pod async for pod in api.services.sidecars.rollout(record)])
    standings = _with_window_detail(record, standings, api.services.clock.wall_ms())
    # For each member that this node has lost contact with: since when, and its pods that have not reconnected.
    lost = await api.services.sidecars.orphaned(record)
    pause = canary_views.pause(record, api.services.clock.wall_ms())
    # The filter hides the names of the pods that the caller may not see.
    pod_filter = await privacy.filter_for(
        api.services, [record], itertools.chain(standings, *(pods for _, pods in lost.values()))
    )
    standings = [pod_filter.pod(call.name, pod) for pod in standings]
    lost = {node: (since, [pod_filter.pod(call.name, pod) for pod in pods]) for node, (since, pods) in lost.items()}
    # A pod `counts` if the rollout waits for it. It is up to date if it has no `reason`.
    counted = [pod for pod in standings if pod.counts]
    return Rollout(
        name=call.name,
        version=record.version,
        index=raft.applied,
        node=api.services.settings.name,
        stale=raft.stale,
        members=(*raft.voters, *raft.learners),
        current=sum(not pod.reason for pod in counted),
        total=len(counted),
        canary=pod_filter.canary(record),
        applying=views.applying(record, api.services.clock.wall_ms()),
        untried=record.mark == UNTRIED,
        no_canary=record.no_canary or UNSET,
        skipped=pod_filter.workloads(call.name, canary_views.gaps(record)),
        verdict=pod_filter.verdict(call.name, canary_views.latest_verdict(record)),
        # A pod with only an init container is listed separately once it has a version.
        pods=tuple(pod for pod in standings if not pod.init or pod.version is None),
        init_pods=tuple(pod for pod in standings if pod.init and pod.version is not None),
        lost=tuple(LostMember(node=node, since_ms=since, pods=tuple(pods)) for node, (since, pods) in lost.items()),
        pause=UNSET if pause is None else pod_filter.pause(call.name, pause),
    )


async def consumers(api: AdminApi, call: Call[Nothing, Nothing]) -> Consumers:
    """Report how the workloads that use the secret are configured, without the names that the caller may not see."""
    record = api.get_record(call.name)
    find = api.services.find_consumers
    found = await find(record) if find else Consumers()
    pod_filter = await privacy.filter_for(api.services, [record], found.consumers)
    return replace(found, consumers=tuple(pod_filter.consumer(call.name, consumer) for consumer in found.consumers))


async def sidecars(api: AdminApi, call: Call[Nothing, Nothing]) -> web.Response:
    """List the sidecars that this node knows, with what each has reported."""
    receipts = await api.services.sidecars.receipts()
    parts = []
    api.report_staleness()
    for first in range(0, len(receipts), SIDECARS_PER_SLICE):
        parts += [json_line.encode(receipt.view()) for receipt in receipts[first : first + SIDECARS_PER_SLICE]]
        await asyncio.sleep(0)
    return views.response(b"[%b]" % b", ".join(parts))
