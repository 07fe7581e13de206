"""Handles the routes about this node and its cluster: status, size, keys, probes and the OpenAPI document.

A node reports only its own view. A client that needs the whole cluster's state asks every node.

/readyz succeeds only if the node votes, has caught up, reaches a majority and has a working disk. The probes use TLS,
and handshakes are limited for each address. So a busy client that shares the kubelet's address, through host networking
or NAT, can block them.
"""

import base64
import functools
from importlib.metadata import PackageNotFoundError, version
from typing import Final

from aiohttp import web
from msgspec import UNSET

from raftsafe.model.api.answers_cluster import Clock, Keys, Replica, SealingKey, Sized, Status
from raftsafe.model.api.requests import Ignored, KeyChange, KmsChange, Nothing, Size
from raftsafe.model.errors import Rejected
from raftsafe.node.api import context, openapi, verified_backup
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.audit import audit_log
from raftsafe.node.base import json_line
from raftsafe.node.raft.status import RaftStatus


def _installed_version() -> str:
    try:
        return version("raftsafe")
    except PackageNotFoundError:
        return "unknown"


VERSION: Final = _installed_version()
KEY_CHANGE_WAIT_SECONDS: Final = 4.0
"""How long a key or KMS change waits for the members. It is less than the timeout of `safe`'s first attempt."""


async def status(api: AdminApi, call: Call[Nothing, Nothing]) -> Status:
    """Return this node's view of Raft, the store, its clock and its sidecars."""
    services = api.services
    status = services.raft.status()
    correction_ms, clock_trouble = services.clock_status()
    return Status(
        **{name: getattr(status, name) for name in Replica.__struct_fields__},
        node=services.settings.name,
        version=VERSION,
        # The host's own time, without this node's correction.
        at_ms=services.clock.wall_ms() - correction_ms,
        clock=Clock(correction_ms=correction_ms, trouble=clock_trouble),
        stale=status.stale,
        secrets=len(services.store),
        sidecars=services.sidecars.connected_count(),
        last_exposure_ms=audit_log.last_exposure_ms(),
        proven_backup=verified_backup.newest(services),
        kms=services.kms_view(),
        restart_trouble=services.restart_trouble() or UNSET,
        peer_ca_ends_ms=services.peer_ca_ends_ms() or UNSET,
        token_rejected=services.is_token_rejected() or UNSET,
        strict_reveal=services.settings.strict_reveal,
    )


async def metrics(api: AdminApi, call: Call[Nothing, Nothing]) -> web.Response:
    """Return this node's metrics in Prometheus' text format."""
    from raftsafe.node.api import metrics  # imported on the first scrape, because the library loads its own servers

    text = metrics.Metrics(api.services).text()
    return web.Response(body=text, headers={"Content-Type": metrics.CONTENT_TYPE})


async def resize(api: AdminApi, call: Call[Size, Nothing]) -> Sized:
    """Set the number of members that the cluster should have."""
    size = call.body.size
    ctx = context.current()
    ctx.proposed = True
    ctx.details |= {"size": size, "size_before": api.services.raft.status().size}
    ctx.index = await api.services.raft.resize(size, ctx.remaining_seconds())
    return Sized(size=size, index=ctx.index)


async def keys(api: AdminApi, call: Call[Nothing, Nothing]) -> Keys:
    """Return the state of the keys as this node sees it."""
    return _key_status(api)


def _key_status(api: AdminApi) -> Keys:
    return Keys(node=api.services.settings.name, keys=api.services.keys.view(), kms=api.services.kms_view())


async def change_key(api: AdminApi, call: Call[KeyChange, Nothing]) -> Keys:
    """Start rotating a key, or retire its older versions.

    Retiring succeeds only when no member has a file with them.
    """
    rotator = api.services.keys
    kind = call.body.key
    ctx = context.current()
    active_key_id = next((ring.id for ring in rotator.view() if ring.kind == kind), None)
    ctx.details |= {"key": kind, "operation": call.body.action, "key_id": active_key_id}
    ctx.proposed = True
    if call.body.action == "retire":
        retired = ctx.details["old_key_ids"] = await rotator.retire(kind, ctx.remaining_seconds())
        # A repeated request does not wait: the client waits between its attempts, each with less time than the last.
        await rotator.erased(kind, min(KEY_CHANGE_WAIT_SECONDS, ctx.remaining_seconds()) if retired else 0.0)
    else:
        ctx.details["new_key_id"] = await rotator.begin(kind)
    return _key_status(api)


async def set_kms(api: AdminApi, call: Call[KmsChange, Nothing]) -> Keys:
    """Turn KMS encryption of the store's identity on or off."""
    ctx = context.current()
    switch = api.services.kms
    ctx.details["operation"] = "on" if call.body.enabled else "off"
    ctx.proposed = True
    # There is no switch if the identity is not kept in a Kubernetes Secret. Turning the KMS off then does nothing.
    if switch is not None:
        await switch.turn(call.body.enabled, min(KEY_CHANGE_WAIT_SECONDS, ctx.remaining_seconds()))
    elif call.body.enabled:
        hint = "outside Kubernetes, protect the identity directory instead"
        raise Rejected(
            "this store's identity is not in a Secret, so a KMS cannot encrypt it", code="conflict", hint=hint
        )
    return _key_status(api)


async def sealing_key(api: AdminApi, call: Call[Nothing, Nothing]) -> SealingKey:
    """Return the public key for `safe seal`. It can only encrypt, so the route needs no token."""
    return SealingKey(key=base64.b64encode(api.services.sealing.public).decode())


async def document(api: AdminApi, call: Call[Nothing, Ignored]) -> web.Response:
    return web.Response(body=_encoded_document(), content_type="application/json")


@functools.cache
def _encoded_document() -> bytes:
    return json_line.encode(openapi.document())


async def live(api: AdminApi, call: Call[Nothing, Ignored]) -> web.Response:
    """Report that the event loop runs.

    Liveness must depend on nothing else, or a lost quorum would restart every pod.
    """
    return web.Response(text="ok\n")


async def ready(api: AdminApi, call: Call[Nothing, Ignored]) -> web.Response:
    """Report whether this node can serve requests: 200, or 503 with the reason."""
    reason = why_not_ready(api.services.raft.status())
    # These problems are reported, but do not fail the probe. All nodes share one log collector, so its failure would
    # take down the whole store. A wrong clock is either corrected, or it is unknown which one is wrong.
    warnings = audit_log.problems(), api.services.clock_status()[1]
    text = "; ".join(filter(None, (reason or "ok", *warnings)))
    return web.Response(status=200 if reason is None else 503, text=text + "\n")


def why_not_ready(status: RaftStatus) -> str | None:
    if status.ready:
        return None
    if fault := next((fault for fault in status.volume_faults if fault.node == status.name), None):
        return fault.message
    if status.disk.trouble:
        return f"{status.disk.trouble}; {status.disk.remedy}"
    if not status.disk_ok:
        return "disk writes are not completing in time (SAFE_DISK_STALL)"
    if status.state == "blank":
        return "this node has an empty disk and is not a member yet; it is waiting for the other nodes"
    if status.leader is None:
        return "no leader is known"
    if status.name not in status.voters or status.name in status.learners:
        return "this node is not a voter: it is catching up, or was removed"
    # A voter that has applied the whole log, and is still not ready, can only lack a data key.
    if status.applied >= status.commit_index:
        return "there is no data key yet; the first leader of a new cluster creates one"
    return f"catching up with {status.leader}: {status.applied} of {max(status.commit_index, status.applied)} applied"
