"""Provides what all handlers share: the node's services, pacing, consistent reads, and proposing changes.

The *local copy* is this node's replica of the store. Values are encrypted before they are proposed.
"""

import functools
import inspect
from collections.abc import Awaitable, Callable, Container
from typing import Any, Final

import msgpack
import msgspec
from aiohttp import web

from raftsafe.model.api.answers_changes import EFFECTS, Written
from raftsafe.model.api.queries import ReadQuery
from raftsafe.model.api.requests import Request
from raftsafe.model.api.routes import UPDATE_CLUSTER
from raftsafe.model.errors import LOCAL_READ, Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.model.quota import OWN
from raftsafe.node.api import audit, auth, authorship, cleanups, context, declarations, problems, side_effects
from raftsafe.node.api.idempotency import IdempotencyKeys
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.limits import MAX_REQUESTS, RequestLimits
from raftsafe.node.api.pacing import BYTES_PER_COST_UNIT, DELIVERY_COST, REJECTIONS_QUEUE, WRITE_COST, Pacer, QueueKey
from raftsafe.node.api.window import SLOT_BYTES
from raftsafe.node.store import authors, commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import RID_SIZE, Origin
from raftsafe.node.store.proposing import require_writable
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Rehearsal
from raftsafe.node.writes.editor import Editor
from raftsafe.node.writes.proposal_tracker import ProposalTracker
from raftsafe.node.writes.put_builder import PutBuilder

MAX_ATTEMPTS: Final = 8
"""Proposals for one request before the caller is told to retry. Each conflict means that another write came first."""
MAX_QUEUED_READS: Final = 32
"""A read that times out in its pacing queue is rejected only if at least this many were ahead of it."""
UNCHANGED_RESULT: Final = {"ok": True, "index": 0, "changed": []}
"""The result for a request that changes nothing, and is therefore not proposed."""

CommandBuilder = Callable[[Origin], commands.Command | Awaitable[commands.Command | None] | None]
"""Builds a command from the local copy, or returns None if there is nothing to change."""


class Call[Body, Query: Request]:
    """A decoded request, as a handler receives it."""

    __slots__ = ("body", "data", "name", "query", "request")
    body: Body
    """The decoded body. It is set only on routes with a JSON body."""

    def __init__(self, request: web.BaseRequest, name: str, query: Query) -> None:
        self.request = request
        self.name = name
        """The secret in the path, as namespace/name. Empty if the route has none."""
        self.query = query
        self.data = b""
        """The body as it was sent."""

    def forget_body(self) -> None:
        """Drop the plaintext, so that it does not stay in memory while the cluster commits."""
        del self.body, self.data


class AdminApi:
    """The operations that handlers share.

    They raise errors (raftsafe.model.errors), which the middleware turns into responses.
    """

    def __init__(self, services: Services, limits: RequestLimits) -> None:
        self.services = services
        self.limits = limits
        self._idempotency = IdempotencyKeys(services.request_key)
        """Derives request IDs from the Idempotency-Key header."""
        self.pacer = Pacer(services.clock, services.settings.admin_rate, self._delivery_cost)
        self.sealed_put = PutBuilder(services.encryptor, services.clock).sealed_put
        """Encrypts fields, and returns the Put command that stores them."""
        self.proposals = ProposalTracker(services.raft, services.store)
        """Proposes commands, and reports those that are applied after their request has ended."""
        self._audit = audit.AdminAudit(services.settings.name, services.clock)

    # Pacing.

    def announce_arrival(self, namespace: str, team: str) -> None:
        """Start pacing the other namespaces, here and on the other nodes, because a change for `namespace` has arrived.

        The middleware calls this only on a loaded node, for a namespace without recent changes. If the path names no
        namespace, the caller's `team` is used instead. Does nothing while `team` is empty, which means that it is not
        known yet.
        """
        if team and self.pacer.record_arrival(namespace or team, team):
            self.services.raft.announce(arrived=[namespace or team, self.services.clock.wall_ms()])

    async def admit_to_namespace(self, namespace: str, size: int | None = None) -> None:
        """Count an authorized request against `namespace`, and wait if the namespace is paced or its window is full.

        `size` is the body size of a change, or None for a read. Requests without a namespace and those on the Unix
        socket are exempt. Raises Retry if the namespace exceeds a limit.
        """
        ctx = context.current()
        if not namespace or ctx.is_trusted_process:
            return
        self.limits.assign_to_team(namespace)
        key = ctx.pacing_key = (namespace, size is not None)
        ctx.paced_cost = ctx.rate_cost
        cost = ctx.rate_cost + (0 if size is None else WRITE_COST + size / BYTES_PER_COST_UNIT)
        # None means that a new request does not have to wait.
        if self.pacer.queue_length(key) is None:
            self.pacer.charge(key, cost)
        else:
            await self._pace(key, cost)
        # A change enters the window here if its body is empty or has been read, which reserves bytes for it. Otherwise
        # it enters after the body is read (raftsafe.node.api.handlers).
        if size is not None and (ctx.reserved_bytes or not size) and not self.limits.try_enter_window(size):
            await self.wait_for_window(size)

    async def wait_for_window(self, size: int) -> None:
        """Wait for slots in the namespace's window.

        Call it only after the body is read, so that a slow sender blocks nobody. Raises Retry if the namespace exceeds
        its share.
        """
        key = context.current().pacing_key
        if key is not None and not await self._has_priority():
            await self.limits.enter_window(size)
            if self.pacer.queue_length(key) is not None:  # pacing has started meanwhile
                await self._pace(key, WRITE_COST + size / BYTES_PER_COST_UNIT)

    async def _pace(self, key: QueueKey, cost: float) -> None:
        """Charge `cost` to a pacing queue, and wait there unless the caller has priority.

        If the wait times out, a change raises Retry. A read does so only if the queue was long, and is otherwise
        served.
        """
        namespace, is_change = key
        waiting = self.pacer.queue_length(key) or 0
        if await self._has_priority():
            self.pacer.charge(key, cost)
        elif not await self.pacer.wait_and_charge(key, cost) and (is_change or waiting >= MAX_QUEUED_READS):
            raise Retry(
                f"namespace {namespace} is using more than its share of this node while others are making changes",
                code="too_many_requests",
                hint="nothing was changed; send fewer concurrent requests",
                after=1.0,
            )

    async def _has_priority(self) -> bool:
        """Return whether the caller skips the queues: it may update the cluster, and has no other request in progress.

        An operator must be able to repair a flooded namespace, and safe-control serves all namespaces in turn.
        """
        return self.limits.is_only_request_of_caller() and await auth.has_optional_permission(
            self.services, UPDATE_CLUSTER
        )

    async def settle_cost(self, status: int, size: int) -> None:
        """Charge a finished request's pacing queue for the costs added since `admit_to_namespace`.

        An authenticated request that was rejected before that point waits in the queue for rejections instead.
        """
        ctx = context.current()
        if ctx.pacing_key is not None:
            if ctx.rate_cost > ctx.paced_cost:
                self.pacer.charge(ctx.pacing_key, ctx.rate_cost - ctx.paced_cost)
        elif 400 <= status < 500 and ctx.user is not None:
            await self._delay_rejection(size)

    async def _delay_rejection(self, size: int) -> None:
        """Pace a rejected request, so that rejections are limited too but use no namespace's share of this node.

        The request is charged to the one queue for all rejections, and waits there. If that queue is full, it does
        neither.
        """
        waiting = self.pacer.queue_length(REJECTIONS_QUEUE)
        cost = WRITE_COST + size / BYTES_PER_COST_UNIT
        if waiting is None:  # a new request does not have to wait
            self.pacer.charge(REJECTIONS_QUEUE, cost)
        elif waiting < MAX_REQUESTS:
            await self.pacer.wait_and_charge(REJECTIONS_QUEUE, cost)

    def _has_several_namespaces(self) -> bool:
        """Return whether more than one namespace, besides the store's own, has secrets."""
        usage = self.services.store.usage
        user_namespaces = len(usage) - 1 if OWN in usage else len(usage)
        return user_namespaces > 1

    def _delivery_cost(self, name: str) -> float:
        """Return the pacing cost of sending the secret to this node's pods."""
        record = self.services.store.get(name)
        return (
            0
            if record is None
            else self.services.sidecars.audience(record) * (DELIVERY_COST + len(record.sealed) / BYTES_PER_COST_UNIT)
        )

    # Reads.

    async def prepare_read(self, query: ReadQuery) -> None:
        """Prepare to read the local copy with the consistency that the query requests. Raises Retry."""
        if query.consistency == "local":
            self.report_staleness()
            return
        try:
            await self.wait_until_current()
        except Retry as error:
            if error.code == "no_quorum":
                error.hint = f"add {LOCAL_READ} to read this node's own copy, which may be stale"
            raise

    async def wait_until_current(self) -> None:
        """Wait until the local copy has every write that was acknowledged before this request. Raises Retry."""
        raft = self.services.raft
        ctx = context.current()
        index = await raft.read_barrier(ctx.remaining_seconds())
        if not await raft.wait_applied(index, ctx.remaining_seconds()):
            raise Retry("this node has not caught up yet", hint="try again, or use another node", after=1.0)

    def report_staleness(self) -> None:
        """Add a response header that says whether the local copy may be out of date."""
        context.current().stale = "true" if self.services.raft.status().stale else "false"

    def get_record(self, name: str, *, include_deleted: bool = False) -> Record:
        """Return a secret from the local copy.

        Raises Rejected, in the store's own words, if it is missing, or if it is deleted and `include_deleted` is not
        set.
        """
        record = self.services.store.get(name)
        if record is None:
            raise Rejected(f"there is no secret {name}", code="not_found", hint="check the name, or put it first")
        if record.deleted and not include_deleted:
            raise Rejected(f"{name} is deleted", code="deleted", hint="undelete it first, or put a new value")
        return record

    # Changes.

    def origin(self, call: Call[Any, Any], part: str = "") -> Origin:
        """Return the request ID, time and actor for a command. A retry with the same Idempotency-Key gets the same ID.

        `part` distinguishes several commands of one request. Raises Rejected if the key is invalid or was reused.
        """
        clock = self.services.clock
        subject = context.current().subject
        assert subject is not None
        rid = self._idempotency.request_id(call.request, subject, call.data, clock.token(RID_SIZE), part)
        return {"rid": rid, "t": clock.wall_ms(), "actor": authors.actor_of(subject)}

    async def require_writable(self) -> None:
        """Raise Retry if the store's level is too low for any change."""
        if self.services.store.level < LOWEST_WRITABLE:
            await self.wait_until_current()  # only the local copy may be that old, as on a new volume
            require_writable(self.services.store.level)

    async def commit(self, command: commands.Command) -> Written:
        """Propose a change to one secret, and return its response. Raises the store's rejection, or Retry."""
        return _to_written(await self.propose(command))

    async def commit_tentative(self, put: commands.Put) -> Written:
        """Commit a put that has `based_on`. Raises Retry, or Rejected if the caller must decide again.

        That is also the case if the store repeats the result of an earlier attempt that was not tentative. That one may
        have got a canary, which the response must mention.
        """
        result = await self.propose(put)
        if result["ok"] and "tentative" not in result:
            raise Rejected(f"an earlier attempt has written {put.name}", code="conflict", hint="send it again")
        return _to_written(result)

    async def propose(self, command: commands.Command) -> dict[str, Any]:
        """Propose a command and return the store's result, even if that is a rejection. Raises Retry.

        If the command is applied after the request has timed out, its audit line is written then.
        """
        auth.require_authorized()
        ctx = context.current()
        store = self.services.store
        await self.require_writable()
        data = encode(command, store.level)
        declared = await self.check_outcome(command)
        if (marked := declarations.with_preserved(self.services, command, declared)) is not command:
            data = encode(marked, store.level)
        if (
            # Concurrent large changes count towards pacing, unless there is no other namespace to delay.
            len(data) >= SLOT_BYTES
            and ctx.pacing_key
            and self.limits.requests_of_team(ctx.team) > 1
            and self._has_several_namespaces()
        ):
            self.pacer.record_large_change(ctx.team, len(data))
        ctx.proposed = True
        audit.record_command(ctx, command)
        audit_late = functools.partial(self._audit.write_late, ctx, isinstance(command, commands.Grant))
        in_cleanup = cleanups.affected(store, command)
        result = await self.proposals.propose(command.rid, data, ctx.remaining_seconds(), audit_late)
        cleanups.mark(result, command, in_cleanup)
        return result

    async def check_outcome(self, command: commands.Command) -> Container[str]:
        """Raise Rejected if the command has a harmful side effect, or a SafeSecret would revert it. Raises Retry.

        Returns the secrets for which it has compared the command with a SafeSecret.
        """
        action = context.current().action
        if side_effects.are_possible(self.services.store, action, command):
            await self.wait_until_current()
            is_safesecret = authorship.is_safe_control(command.actor, self.services.settings.namespace)
            side_effects.refuse(self.services.store, command, is_safesecret=is_safesecret)
        if specs := await declarations.find_specs(self.services, action, command):
            await self.wait_until_current()
            declarations.refuse_reverted(self.services, command, specs)
        return specs.keys()

    async def wait_until_applied(self, index: int) -> None:
        """Wait until the local copy has the change that this request committed at `index`. Raises Retry."""
        if not await self.services.raft.wait_applied(index, context.current().remaining_seconds()):
            hint = "the change was applied; resend the request with the same Idempotency-Key to get its response"
            raise Retry("this node has not caught up with the change", hint=hint, after=1.0)

    def predict(self, rehearsal: Rehearsal, command: commands.Single | commands.Batch) -> dict[str, Any]:
        """Return or raise what `propose` would, without changing the store.

        `rehearsal` is the store's dry run, which accumulates the effects of the commands that it is given.
        """
        level = self.services.store.level
        require_writable(level)
        encode(command, level)  # it raises for a command that exceeds a limit or the level
        result = _unpack_result(rehearsal.answer(command))
        cleanups.mark(result, command, cleanups.affected(self.services.store, command))
        return result

    def editor(self, origin: Origin, name: str, grants: tuple[str, ...] | None = None, pause: bool = False) -> Editor:
        """Return an editor that builds commands for the secret `name`, and sets its `grants` if given."""
        services = self.services
        return Editor(services.encryptor, services.decryptor, services.clock, origin, name, grants, pause)

    async def edit(self, call: Call[Any, Any], build_command: CommandBuilder, if_version: int | None = None) -> Written:
        """Commit the command that `build_command` derives from one secret, if any, retrying on conflict.

        Raises Rejected or Retry.
        """
        result = await self.retry_on_conflict(call, build_command, if_version)
        if result is None:
            raise Retry(f"{call.name} keeps being modified by other requests", hint="try again in a moment", after=1.0)
        if result is UNCHANGED_RESULT:
            record = self.get_record(call.name)
            return _to_written({"ok": True, "name": record.name, "version": record.version, "index": record.index})
        # Only the result of a batch has the key "changed".
        return _to_written(_single_result(result) if "changed" in result else result)

    async def retry_on_conflict(
        self, call: Call[Any, Any], build_command: CommandBuilder, if_version: int | None = None
    ) -> dict[str, Any] | None:
        """Propose what `build_command` derives from the local copy, and build it again if another change came first.

        Returns the store's result, or None if every attempt conflicted. A conflict is final if the secret does not have
        `if_version`. Raises Retry.

        Each attempt derives its own request ID from the Idempotency-Key, so a retry of the whole request finds the
        attempt that was applied instead of stopping at one that conflicted.
        """
        for attempt in range(MAX_ATTEMPTS):
            await self.wait_until_current()
            origin = self.origin(call, f"try {attempt}" if attempt else "")
            if earlier_result := self.services.store.answered(origin["rid"]):
                result = _unpack_result(earlier_result)
            else:
                built = build_command(origin)
                command = await built if inspect.isawaitable(built) else built
                result = UNCHANGED_RESULT if command is None else await self.propose(command)
            if result["ok"] or result["code"] != "conflict" or self._has_other_version(call.name, if_version):
                return result
        return None

    def _has_other_version(self, name: str, expected: int | None) -> bool:
        """Return whether a version is `expected` and the secret does not have it."""
        record = self.services.store.get(name)
        return expected is not None and (record is None or record.version != expected)


def _single_result(result: dict[str, Any]) -> dict[str, Any]:
    """Convert the result of a batch about one secret to that of a single command."""
    # Each entry of "changed" is (name, version, outcome).
    ((name, version, _),) = result["changed"]
    return {"ok": True, "name": name, "version": version, "index": result["index"], **effects_on_secret(result, name)}


def effects_on_secret(batch_result: dict[str, Any], name: str) -> dict[str, Any]:
    """Return the flags and effects that the result of a batch reports for one of its secrets.

    In that result, a flag is a list of the secrets that it applies to, and an effect is a map by secret name.
    """
    flags = {key: True for key in ("untried", "pruned", "rotation_ended") if name in batch_result.get(key, ())}
    return flags | {key: batch_result[key][name] for key in EFFECTS if name in batch_result.get(key, ())}


def raise_if_rejected(result: dict[str, Any]) -> None:
    if not result["ok"]:
        raise problems.from_result(result["code"], result["message"], result["hint"])


def _to_written(result: dict[str, Any]) -> Written:
    """Convert the result of one change to its response, and record it for the audit line.

    Raises the store's rejection.
    """
    raise_if_rejected(result)
    ctx = context.current()
    answer = msgspec.convert(result, Written)
    ctx.version = answer.version
    ctx.index = answer.index
    audit.record_effects(ctx, answer.name, result)
    return answer


def _unpack_result(packed: bytes) -> dict[str, Any]:
    result: dict[str, Any] = msgpack.unpackb(packed)
    return result
