"""Answers a sidecar's HELLO, which opens its stream, and TOKEN, which renews its credentials.

These are the only steps of a stream that wait for anything, so each runs in a task. A HELLO is checked for token,
protocol version and log index, in this order, each with its own deadline. Versions must never go back: a node that is
behind the sidecar waits for its log, and then sends the sidecar elsewhere. So does a node that has applied nothing,
because the sidecar would trust its empty set.

Each store has an ID. If a store is lost and a new one is installed, running pods still have files "from another store",
whose log index and versions mean nothing in the new one.
"""

import asyncio
import logging
import sys
from collections.abc import Awaitable, Callable
from typing import Final

from raftsafe.model.api.answers import NOTIFY_KINDS
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.node.delivery.first_set import FirstSet
from raftsafe.node.delivery.hub_runner import HubRunner
from raftsafe.node.delivery.refusals import OVER_LIMIT_RETRY_MS, Refusals
from raftsafe.node.delivery.roster import Roster
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.delivery.verifiers import Verifier
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons
from raftsafe.sidecar.wire.protocol import VERSIONS, negotiate

log = logging.getLogger("node.delivery.server")  # users search their logs for this name

AHEAD_RETRY_MS: Final = 5_000
"""The retry delay for a sidecar that is ahead of every node. It waits for an operator, or for a node that has just
started.
"""
DOUBT_SECONDS: Final = 600.0
"""For this long after its start, a node may run on a restored volume while pods are still reconnecting."""
REFUSED_AGENTS: Final = tuple(f"safe-sidecar/0.{minor}." for minor in range(1, 6))
"""These sidecars forget a GONE when the next version follows it. If they then fail to write that version, the withdrawn
value stays in the pod. A refused sidecar keeps its files too, but the operator sees it.
"""

SETTLE_POLL_SECONDS = 0.05
TIMEOUT_GRACE_SECONDS = 0.5
"""How long a wait may exceed its own timeout before it is cancelled."""


NoteVerifier = Callable[[Verifier], Awaitable[None]]


class HelloCheck:
    """Checks a HELLO against the state of this node, without touching the connection."""

    def __init__(
        self,
        node: str,
        cluster: str,
        verify: Callable[[str], Awaitable[Workload]],
        index: Callable[[], int],
        wait_applied: Callable[[int, float], Awaitable[bool]],
        settled: Callable[[], bool],
        limits: Limits,
        stale: Callable[[], bool],
        store: Callable[[], str],
        inherits: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._node = node
        self._cluster = cluster
        self._verify = verify
        """Verifies a token. Raises Rejected with a token_* code, or Retry."""
        self._index = index
        """Returns the log index that this node has applied."""
        self._wait_applied = wait_applied
        """Waits for a log index with a timeout, and returns whether it was applied in time."""
        self._settled = settled
        """Returns False while this node has just started and may still receive what it missed."""
        self._limits = limits
        self._stale = stale
        """Returns whether this node has no quorum or is lagging."""
        self._store = store
        """Returns the ID of this node's store, or "" while it is unknown."""
        self._inherits = inherits
        """Returns whether this store was restored from the one with the given ID."""

    async def identify(self, token: str) -> Workload:
        """Return the workload that a token proves. Raise Rejected if it is invalid, or Retry if it cannot be verified
        now.
        """
        try:
            async with asyncio.timeout(self._limits.verifying):
                return await self._verify(token)
        except TimeoutError:
            raise Retry(f"{self._node} could not fetch the token signing keys in time") from None

    def choose_version(self, hello: m.Hello) -> int:
        """Return the protocol version for the stream, or raise Rejected if this node cannot serve the client."""
        if hello.agent.startswith(REFUSED_AGENTS):
            raise Rejected(
                f"this sidecar is too old for {self._node}, which serves those from 0.6.0 on",
                code=reasons.VERSION,
                hint="recreate the pod, which keeps its files until then; if the new pod is refused too, upgrade the "
                "installation's sidecar image",
            )
        version = negotiate(hello.versions)
        if version is None:
            supported = ", ".join(map(str, VERSIONS))
            raise Rejected(
                f"{self._node} supports only protocol version {supported}",
                code=reasons.VERSION,
                hint="upgrade whichever is older, nodes first",
            )
        return version

    def welcome(self, hello: m.Hello, version: int, stale: bool, heartbeats_per_ping: int = 1) -> m.Welcome:
        heartbeat_ms = round(self._limits.heartbeat * heartbeats_per_ping * 1000)
        is_restored_from_it = self.is_from_other_store(hello) and self._inherits(hello.store)
        return m.Welcome(
            version, self._node, self._index(), heartbeat_ms, stale, self._cluster, self._store(), is_restored_from_it
        )

    def is_from_other_store(self, hello: m.Hello) -> bool:
        """Return whether the sidecar's files are from another store, so that its index and versions mean nothing
        here.
        """
        return bool(hello.store) and self._store() not in ("", hello.store)

    def is_ahead(self, hello: m.Hello) -> bool:
        """Return whether the sidecar has seen changes of this store that this node has not applied."""
        return hello.index > self._index() and not self.is_from_other_store(hello)

    def kept_secrets(self, hello: m.Hello) -> frozenset[str]:
        """Return the secrets whose files the pod has from a lost store.

        A pod that has already moved to this store lists them in `hello.former`. For a pod that comes from another
        store, they are all its secrets, or none if this store was restored from that one.
        """
        if not self.is_from_other_store(hello):
            return frozenset(hello.former)
        return frozenset() if self._inherits(hello.store) else frozenset((*hello.have, *hello.former))

    def inherited_secrets(self, hello: m.Hello) -> tuple[str, ...]:
        """Return the secrets in the pod's files if they are from the store that this one was restored from."""
        return (*hello.have, *hello.former) if self.is_from_other_store(hello) and self._inherits(hello.store) else ()

    async def catch_up(self, hello: m.Hello) -> None:
        """Wait until this node has applied everything that the sidecar has seen, or raise Retry.

        The error code is NODE_BEHIND if this node is in contact with the majority, because the missing entries will
        then never arrive. Only a node in contact with the majority may replace files from another store. Otherwise a
        node whose volume is left over from an earlier store would bring that store's old values back.
        """
        while not self._settled():  # noqa: ASYNC110  # lasts seconds after a start, and has no event
            await asyncio.sleep(SETTLE_POLL_SECONDS)
        if self.is_from_other_store(hello) and self._stale():
            raise Retry(
                f"{self._node} has no quorum or is lagging, and this pod's files are from another store",
                code=reasons.UNAVAILABLE,
                hint="another node may belong to that store; the files are unchanged",
            )
        # Wait for at least index 1, because a node that has applied nothing would send an empty set.
        index = 1 if self.is_from_other_store(hello) else max(hello.index, 1)
        if index <= self._index():
            return
        try:
            async with asyncio.timeout(self._limits.behind + TIMEOUT_GRACE_SECONDS):
                reached = await self._wait_applied(index, self._limits.behind)
        except TimeoutError:
            reached = False
        if not reached and index > 1 and self.is_from_other_store(hello):
            await self.catch_up(hello)  # a new store got its identity meanwhile, so the sidecar's index does not apply
        elif not reached:
            raise Retry(
                f"{self._node} is at log index {self._index()}, but this sidecar has seen index {index}",
                code=reasons.NODE_BEHIND if self._index() and not self._stale() else reasons.UNAVAILABLE,
                hint="another node may already have it; if none does, the store was restored from an older backup: "
                "recreate the pod, which keeps its files until then",
            )


class Greeter:
    """Turns a connection into a subscriber or refuses it, and renews its token."""

    def __init__(
        self,
        node: str,
        check: HelloCheck,
        first_set: FirstSet,
        runner: HubRunner,
        roster: Roster,
        refusals: Refusals,
        limits: Limits,
        is_large_store: Callable[[], bool],
        note_verifier: NoteVerifier | None = None,
    ) -> None:
        self._note_verifier = note_verifier
        self._node = node
        self._is_large_store = is_large_store
        self._check = check
        self._first_set = first_set
        self._runner = runner
        self._roster = roster
        self._refusals = refusals
        self._limits = limits
        self.counters: dict[str, int] = dict.fromkeys(("welcomed", "renewed", "behind", "foreign"), 0)
        """For the metrics: accepted HELLOs, renewed tokens, sidecars ahead of this node, and sidecars from another
        store.
        """
        self.ahead: dict[tuple[str, str], int] = {}
        """The log index that each pod had seen when this node was behind it, by namespace and pod name."""

    def greet(self, connection: Connection, hello: m.Hello) -> None:
        """Start checking a HELLO. The connection is then either subscribed or refused."""
        self._start_task(connection, self._greet, hello)

    def renew(self, connection: Connection, renewal: m.Token) -> None:
        """Start checking a new token for an open stream. The stream ends if it is for another workload."""
        if connection.task is None:  # one at a time; the sidecar will soon try again
            self._start_task(connection, self._renew, renewal)

    def _start_task[Request: (m.Hello, m.Token)](
        self, connection: Connection, handle: Callable[[Connection, Request], Awaitable[None]], request: Request
    ) -> None:
        connection.task = asyncio.get_running_loop().create_task(self._run_or_refuse(connection, handle, request))

    async def _run_or_refuse[Request: (m.Hello, m.Token)](
        self, connection: Connection, handle: Callable[[Connection, Request], Awaitable[None]], request: Request
    ) -> None:
        """Run a handler, and turn any exception that it raises into a refusal of the connection."""
        try:
            await handle(connection, request)
        except Rejected as error:
            self._refusals.refuse(connection, error.code, error.message, error.hint)
        except Retry as error:
            code = error.code if error.code == reasons.CANARY_WAIT else reasons.UNAVAILABLE
            self._refusals.unavailable(connection, error.message, error.hint, int(error.after * 1000), code)
        except Exception as error:  # an untrusted token must not be able to stop the listener
            log.error("greeting failed: %s", type(error).__name__)
            self._refusals.unavailable(connection, f"{self._node} could not verify the token")
        finally:
            connection.task = None

    async def _greet(self, connection: Connection, hello: m.Hello) -> None:
        """Verify a HELLO, wait until this node is recent enough for the sidecar, and welcome it.

        A sidecar that is ahead of the whole store is refused with a long retry delay. The hub records it, and one that
        is too old, so that they appear in the list of pods.
        """
        identity = await self._check.identify(hello.token)
        connection.namespace = sys.intern(identity.namespace)
        connection.serviceaccount = sys.intern(identity.serviceaccount)
        connection.pod = identity.pod or _printable(hello.pod)
        connection.expires = identity.expires
        connection.token = hello.token
        try:
            version = self._check.choose_version(hello)
        except Rejected as error:
            self._runner.record_refusal(self._subscription(connection, identity, hello), hello.index, error.code)
            raise
        if self._check.is_ahead(hello):
            self.ahead[connection.namespace, connection.pod] = hello.index
            if len(self.ahead) > self._limits.connections:
                del self.ahead[next(iter(self.ahead))]
        try:
            await self._check.catch_up(hello)
            await self._first_set.check(identity, hello)
        except Retry as error:
            if error.code != reasons.NODE_BEHIND:
                raise
            self.counters["behind"] += 1
            self._runner.record_refusal(self._subscription(connection, identity, hello), hello.index, error.code)
            self._refusals.unavailable(connection, error.message, error.hint, AHEAD_RETRY_MS, error.code)
        if hello.verifies and not connection.ended:
            verifier = self._subscription(connection, identity, hello).verifier
            if verifier is not None and self._note_verifier is not None:
                await self._note_verifier(verifier)
        if not connection.ended:
            self._welcome(connection, identity, hello, version)

    def _welcome(self, connection: Connection, identity: Workload, hello: m.Hello, version: int) -> None:
        """Send WELCOME and subscribe the connection, unless its pod or this node has too many streams."""
        if self._roster.streams_of_pod(connection) >= self._limits.per_pod:
            message = f"this pod already has {self._limits.per_pod} streams to {self._node}"
            self._refusals.refuse(connection, reasons.TOO_MANY_REQUESTS, message, after_ms=OVER_LIMIT_RETRY_MS)
            return
        # A full node still accepts namespaces that have few streams, so that one namespace cannot lock the others out.
        full = len(self._roster.subscribed) >= self._limits.connections
        if full and self._roster.streams_of_namespace(connection) >= self._limits.reserve / 2:
            self._refusals.unavailable(connection, f"{self._node} already has {self._limits.connections} connections")
            return
        subscription = self._subscription(connection, identity, hello)
        if subscription.is_new and self._runner.exceeds_limit(subscription):
            raise Rejected(
                f"{connection.namespace}/{connection.serviceaccount} is granted more than {names.MAX_SECRETS} secrets, "
                "which is the most that a pod can hold",
                code=reasons.TOO_LARGE,
                hint="list the secrets that the pod needs in its annotation raftsafe.io/secrets",
            )
        # This node's own count is current, whereas the lists of the other nodes arrive with a delay.
        if self._is_large_store() or self._roster.pod_count > self._limits.large_store_pods:
            connection.heartbeats_per_ping = self._limits.slow_heartbeats
        stale = self._runner.update_staleness()
        connection.prepare(self._check.welcome(hello, version, stale, connection.heartbeats_per_ping))
        self.counters["welcomed"] += 1
        if self._check.is_from_other_store(hello):
            self.counters["foreign"] += 1
            log.warning("pod %s has files from another store: sending all its secrets", connection.pod)
        self._runner.subscribe(connection, identity, subscription)
        # Flush later, so that WELCOME and the first secrets can share one write.
        asyncio.get_running_loop().call_soon(connection.flush)

    def _subscription(self, connection: Connection, identity: Workload, hello: m.Hello) -> Subscription:
        """Build the hub's subscription from a HELLO. Versions from another store are ignored, so that the pod is sent
        everything.
        """
        is_from_other_store = self._check.is_from_other_store(hello)
        return Subscription(
            namespace=connection.namespace,
            serviceaccount=connection.serviceaccount,
            pod=connection.pod,
            instance=hello.instance,
            agent=hello.agent,
            have={} if is_from_other_store else hello.have,
            want=frozenset(hello.want),
            mode=hello.mode,
            pinned=names.qualified(hello.pinned, connection.namespace),
            named=frozenset(hello.named),
            resumed=not is_from_other_store and hello.index > 0,
            former=tuple(hello.have) if is_from_other_store else (),
            kept=self._check.kept_secrets(hello),
            inherited=self._check.inherited_secrets(hello),
            removed={} if is_from_other_store else hello.removed,
            pod_uid=identity.pod_uid or "",
            tries_at_startup=hello.tries_at_startup and bool(identity.pod_uid),
            notify_kind=hello.notify_kind if hello.notify_kind in NOTIFY_KINDS else "",
            verifies=hello.verifies,
            holds=hello.holds,
            watches_reads=hello.watches_reads,
            optional=frozenset(hello.optional),
            excluded=frozenset(hello.excluded),
            is_new=hello.index == 0 and not hello.have,
            written=hello.written,
            doubtful_after_ms=self._doubtful_after_ms(connection, hello),
        )

    def _doubtful_after_ms(self, connection: Connection, hello: m.Hello) -> int | None:
        """Return this node's start if a sidecar may have missed a restore of the volumes, and otherwise None.

        Other clients are promised that the versions in their HELLO are not sent again.
        """
        if not hello.agent.startswith("safe-sidecar/"):
            return None
        was_ahead = (connection.namespace, connection.pod) in self.ahead
        if was_ahead or self._runner.seconds_since_start() < DOUBT_SECONDS:
            return self._runner.started_ms
        return None

    async def _renew(self, connection: Connection, renewal: m.Token) -> None:
        """Verify a new token, and adopt it unless it expires earlier.

        The stream ends if the token is for another service account or pod. A token that is bound to no pod is accepted.
        """
        try:
            identity = await self._check.identify(renewal.token)
        except (Retry, Rejected) as error:
            # A refusal by the API server may be temporary, and the previous token is still being reviewed.
            if error.code not in (reasons.UNAVAILABLE, reasons.TOKEN_REVOKED, reasons.TOKEN_ISSUER):
                raise
            log.warning("a new token could not be verified now, so the previous one still applies: %s", error.message)
            return
        is_same_workload = (identity.namespace, identity.serviceaccount) == (
            connection.namespace,
            connection.serviceaccount,
        )
        if not is_same_workload or (identity.pod is not None and identity.pod != connection.pod):
            self._refusals.refuse(connection, reasons.TOKEN_SUBJECT, "the new token belongs to another workload or pod")
            return
        if identity.expires >= connection.expires:
            connection.expires = identity.expires
            connection.token = renewal.token
            self._roster.wake(connection)
            self._runner.trail.renewed(connection, identity)
        self.counters["renewed"] += 1


def _printable(pod: str) -> str:
    """Replace the unprintable characters in a client's pod name. In a log, a line break would let it forge an audit
    line.
    """
    return pod if pod.isprintable() else "".join(char if char.isprintable() else "?" for char in pod)
