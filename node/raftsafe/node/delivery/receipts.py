"""Defines receipts, which say which versions a pod has in its files, and keeps those of disconnected pods.

A pod that has left is remembered for a while, so that a rolling restart does not look like an empty cluster.
"""

from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from raftsafe.model.api.answers import Sidecar
from raftsafe.sidecar.wire import messages as m

DEPARTED_RETENTION_MS: Final = 600_000
"""Ten minutes: longer than a rolling restart keeps any one pod away."""
MAX_DEPARTED: Final = 20_000
"""Twice the sidecars that one node serves. Beyond it, the oldest receipts are dropped."""
INIT_RETENTION_MS: Final = 86_400_000
"""One day. A pod with only an init container may run for a long time, and no node learns when it ends."""
MAX_INIT_RECEIPTS: Final = 2000
MAX_WORKLOADS: Final = 1024
"""For how many service accounts the newest receipt is at hand, so that the next one can share its parts."""
SHARED_FIELDS: Final = (
    "index",
    "placed",
    "report",
    "want",
    "named",
    "optional",
    "excluded",
    "pinned",
    "denied",
    "agent",
    "mode",
)
"""The fields that take most of a receipt's memory, and that are usually equal in the pods of a workload."""
REPORT_FIELDS: Final = tuple(name for name in Sidecar.__struct_fields__ if name in m.Report.__annotations__)
"""The fields of a report that the admin API shows."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """What one sidecar last reported, and what this node knows about its stream."""

    pod: str
    namespace: str
    serviceaccount: str
    node: str
    since_ms: int
    """When its stream began, or when it ended if it is not `connected`."""
    index: int
    """The log index of its files."""
    placed: Mapping[str, int]
    """The version of each secret in its files."""
    error: str
    """An error code, or "" if there is none."""
    mode: str
    """Either "run" for a sidecar, or "init" for an init container."""
    agent: str
    at_ms: int = 0
    """When the report arrived, by this node's clock, or 0 if it has only sent HELLO."""
    want: frozenset[str] = frozenset()
    """The secrets that it asks for. Empty means those of its namespace, and those in `named`."""
    optional: frozenset[str] = frozenset()
    """The secrets that it asks for or names, but does not wait for."""
    excluded: frozenset[str] = frozenset()
    """The secrets that it does not want, even if they are granted."""
    report: m.Report | None = None
    """Further details, or None if it has only sent HELLO."""
    connected: bool = True
    stale: bool = False
    """Whether this may be out of date, because the sidecar is no longer connected to this node."""
    left: bool = False
    """Whether it sent BYE, so that no rollout waits for it."""
    pinned: frozenset[str] = frozenset()
    """The secrets that its application reads only at startup."""
    named: frozenset[str] = frozenset()
    """If `want` is empty: the secrets that its variables and rendered files name."""
    denied: Mapping[str, str] | None = None
    """The reason code for each secret that it asks for and does not get."""
    former: frozenset[str] = frozenset()
    """The secrets that it still has from a lost store."""
    pod_uid: str = ""
    """The UID in its token, or "" if the token is bound to no pod."""
    tries_at_startup: bool = False
    """Whether a new pod like this one can start with a version that is still in its canary."""
    notify_kind: str = ""
    """How it notifies its application, or "" if it does not report that."""
    verifies: bool = False
    """Whether it reports that it has a `verify` check."""
    trial_indexes: Mapping[str, int] | None = None
    """By secret, the log index from which its files have the version on trial, as far as this node knows."""
    holds: bool = False
    """Whether its `verify` check has `hold=yes`."""

    @property
    def key(self) -> tuple[str, str, str]:
        return (self.namespace, self.serviceaccount, self.pod)

    @property
    def known_notify_kind(self) -> str:
        """Return `notify_kind`, or "sent" for a client that omits it and has notified its application."""
        return self.notify_kind or ("sent" if self.report is not None and self.report.notified else "")

    def departed(self, wall_ms: int, left: bool = False, like: Receipt | None = None) -> Receipt:
        """Return a copy that is marked as disconnected at `wall_ms`. To save memory, it shares its equal parts with
        `like`, a departed receipt of the same namespace.
        """
        shared = {} if like is None else self._equal_parts_of(like)
        return replace(self, since_ms=wall_ms, connected=False, stale=True, left=left, **shared)

    def _equal_parts_of(self, other: Receipt) -> dict[str, Any]:
        return {name: part for name in SHARED_FIELDS if (part := getattr(other, name)) == getattr(self, name)}

    def view(self) -> Sidecar:
        """Convert the receipt for the admin API. Fields that the sidecar has not reported are None."""
        reported: dict[str, Any] = {name: getattr(self.report, name, None) for name in REPORT_FIELDS}
        return Sidecar(
            pod=self.pod,
            namespace=self.namespace,
            serviceaccount=self.serviceaccount,
            node=self.node,
            connected=self.connected,
            since_ms=self.since_ms,
            at_ms=self.at_ms,
            index=self.index,
            placed=dict(self.placed),
            want=tuple(sorted(self.want)),
            optional=tuple(sorted(self.optional)),
            pinned=tuple(sorted(self.pinned)),
            tries_at_startup=self.tries_at_startup,
            notify_kind=self.known_notify_kind,
            verifies=self.verifies,
            holds=self.holds,
            named=tuple(sorted(self.named)),
            error=self.error,
            stale=self.stale,
            left=self.left,
            mode=self.mode,
            agent=self.agent,
            denied=dict(self.denied or {}),
            former=tuple(sorted(self.former)),
            **reported,
        )


class Departed:
    """The receipts of pods that are no longer connected to this node, oldest first."""

    __slots__ = ("_inits", "_newest", "_receipts")

    def __init__(self) -> None:
        self._receipts: OrderedDict[tuple[str, str, str], Receipt] = OrderedDict()
        """The last receipt of each pod, by namespace, service account and pod name."""
        # The receipts of init containers. There is one for each service account and set of versions, so that the pods
        # of a CronJob do not fill it.
        self._inits: OrderedDict[tuple[str, str, frozenset[tuple[str, int]]], Receipt] = OrderedDict()
        self._newest: OrderedDict[tuple[str, str], Receipt] = OrderedDict()
        """The newest receipt of each namespace and service account."""

    def __len__(self) -> int:
        return len(self._receipts)

    def put(self, receipt: Receipt, wall_ms: int, left: bool = False) -> None:
        """Remember the receipt of a pod that has disconnected. `left` means that it sent BYE.

        An init container with pinned secrets is remembered for longer, because its pod keeps running with those
        versions.
        """
        workload = receipt.namespace, receipt.serviceaccount
        departed = receipt.departed(wall_ms, left, like=self._newest.get(workload))
        _add(self._newest, workload, departed, MAX_WORKLOADS)
        _add(self._receipts, departed.key, departed, MAX_DEPARTED)
        if departed.mode == "init" and departed.pinned and departed.placed:
            _add(
                self._inits,
                (departed.namespace, departed.serviceaccount, frozenset(departed.placed.items())),
                departed,
                MAX_INIT_RECEIPTS,
            )

    def forget(self, namespace: str, serviceaccount: str, pod: str) -> None:
        """Drop the receipt of a pod that has reconnected."""
        self._receipts.pop((namespace, serviceaccount, pod), None)

    def expire(self, wall_ms: int) -> None:
        _expire(self._receipts, wall_ms, DEPARTED_RETENTION_MS)
        _expire(self._newest, wall_ms, DEPARTED_RETENTION_MS)
        _expire(self._inits, wall_ms, INIT_RETENTION_MS)

    def all(self) -> list[Receipt]:
        return list(self._receipts.values())

    def init_receipts(self) -> list[Receipt]:
        """Return the last day's receipts of pods that have only an init container."""
        return list(self._inits.values())


def _add[Key](receipts: OrderedDict[Key, Receipt], key: Key, receipt: Receipt, limit: int) -> None:
    """Add a receipt as the newest, and drop the oldest beyond `limit`."""
    receipts.pop(key, None)
    receipts[key] = receipt
    while len(receipts) > limit:
        receipts.popitem(last=False)


def _expire[Key](receipts: OrderedDict[Key, Receipt], wall_ms: int, keep_ms: int) -> None:
    """Drop the receipts that are older than `keep_ms`, or in the future because the clock was set back."""
    while receipts:
        key, receipt = next(iter(receipts.items()))
        if 0 <= wall_ms - receipt.since_ms <= keep_ms:
            return
        del receipts[key]
