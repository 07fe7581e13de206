"""Declares what the admin API needs from the rest of the node.

The protocols describe classes in raftsafe.node.delivery, raftsafe.node.keys and raftsafe.node.rotations, which this
layer may not import.
"""

import dataclasses
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Protocol

from msgspec import UNSET, UnsetType

from raftsafe.model.api.answers import LoginRisks, Sidecar, Standing, Verdict
from raftsafe.model.api.answers_cluster import KeyRing, Kms
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.kube.documents import Document
from raftsafe.node.backup.header import StoreKeys
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.certificates.expiry import ExpiryIndex
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.key_transfer import KeyTransfer
from raftsafe.node.crypto.sealing import SealKey
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.settings import Settings
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.tokens.authorizer import Authorizer
from raftsafe.node.tokens.binding_watch import WatchState


class Receipt(Protocol):
    """What one sidecar has reported about its files. Implemented in raftsafe.node.delivery.receipts."""

    @property
    def connected(self) -> bool: ...
    @property
    def placed(self) -> Mapping[str, int]:
        """The version of each secret in the sidecar's files, by name."""
        ...

    def view(self) -> Sidecar:
        """Return the sidecar's entry for the API response."""
        ...


class Sidecars(Protocol):
    """The sidecars that this node serves. Implemented in raftsafe.node.delivery.server."""

    async def receipts(self) -> Sequence[Receipt]:
        """Return a receipt for each sidecar that is connected or has recently left."""
        ...

    def connected_count(self) -> int:
        """Return how many sidecars are connected."""
        ...

    def placed_versions(self, name: str) -> Sequence[int]:
        """Return the version of a secret in the files of each connected sidecar that has it."""
        ...

    def has_failing_applier(self, record: Record) -> bool:
        """Return whether a connected pod of the secret's applier reports that it is unhealthy."""
        ...

    def audience(self, record: Record) -> int:
        """Return how many of this node's sidecars a change of the secret may affect."""
        ...

    def pods_ahead(self, index: int) -> int:
        """Return how many of the pods that contacted this node have seen changes after this log index."""
        ...

    def stats(self) -> Mapping[str, int]:
        """Return the counters and gauges for the metrics."""
        ...

    def rollout(self, record: Record) -> AsyncIterator[Standing]:
        """Yield the rollout status of the secret in each pod of this node."""
        ...

    async def orphaned(self, record: Record) -> Mapping[str, tuple[int, Sequence[Standing]]]:
        """Return, for each lost member, when it was lost and the status of its pods that have not reconnected."""
        ...

    @property
    def lag(self) -> Histogram:
        """The time from a change until a sidecar reports that it is in the pod's files."""
        ...


class Explainer(Protocol):
    """Explains whether a workload gets a secret. Implemented in raftsafe.node.delivery.explain."""

    def explain_secret(self, namespace: str, serviceaccount: str, name: str) -> Verdict:
        """Explain whether a workload gets one secret."""
        ...

    def explain_granted(
        self, namespace: str, serviceaccount: str, within: str, limit: int
    ) -> tuple[list[Verdict], int]:
        """Explain the first `limit` secrets that are granted to a workload, and return their total number too.

        If `within` is not empty, only the secrets of that namespace count.
        """
        ...


class Keys(Protocol):
    """Shows, rotates and retires keys. Implemented in raftsafe.node.keys.rotator."""

    def view(self) -> tuple[KeyRing, ...]:
        """Return the active, next and older keys of each kind, without the key material."""
        ...

    async def begin(self, kind: str) -> str:
        """Start rotating one kind of key, and return the new key's ID."""
        ...

    async def retire(self, kind: str, timeout: float) -> list[str]:
        """Remove the older keys of one kind from the store, and return their IDs."""
        ...

    async def erased(self, kind: str, timeout: float) -> None:
        """Wait until no member has a retired key of this kind in a file."""
        ...


class KmsSwitch(Protocol):
    """Turns KMS encryption of the store's identity on and off. Implemented in raftsafe.node.keys.kms_switch."""

    def view(self) -> Kms | None: ...
    async def turn(self, enabled: bool, timeout: float) -> None:
        """Turn the KMS on or off, and wait until every connected member has loaded the change."""
        ...


class Logins(Protocol):
    """Finds the logins that rotations will break. Implemented in raftsafe.node.rotations.login_watch."""

    at_risk: set[str]

    async def find(self, records: Sequence[Record], *, compares: bool) -> dict[str, LoginRisks]: ...


@dataclasses.dataclass(frozen=True)
class Services:
    """The parts of the node that handlers use."""

    raft: RaftNode
    store: Store
    """The local copy. Handlers only read it: changes go through `raft`."""
    key_metadata: KeyMetadata
    encryptor: Encryptor
    decryptor: Decryptor
    key_transfer: KeyTransfer
    sealing: SealKey
    authorizer: Authorizer
    sidecars: Sidecars
    explainer: Explainer
    clock: Clock
    settings: Settings
    backup_keys: StoreKeys
    keys: Keys
    request_key: bytes = dataclasses.field(repr=False)
    """The 32-byte key from which request IDs are derived (raftsafe.node.api.idempotency)."""
    deadline: float = 5.0
    """How long a request may take, in seconds."""
    renewed_ms: Callable[[], int] = lambda: 0
    """Returns when this node's certificates were issued."""
    clock_status: Callable[[], tuple[int, str]] = lambda: (0, "")
    """Returns the milliseconds that `clock` adds to the host's clock, and any problem with the host's clock."""
    token_watch: Callable[[], WatchState] = lambda: WatchState.OFF
    """Returns the state of the watches that replace periodic token reviews."""
    start_recovery: Callable[[], None] = lambda: None
    """Makes this node recover the store from its local copy, and restart."""
    kms: KmsSwitch | None = None
    """None outside Kubernetes."""
    find_consumers: Callable[[Record], Awaitable[Consumers]] | None = None
    """Asks the API server about the workloads that use a secret."""
    safesecret_specs: Callable[[set[str]], Awaitable[dict[str, Document]]] | None = None
    """Asks the API server for the SafeSecrets of these secrets."""
    logins: Logins | None = None
    restart_trouble: Callable[[], str] = lambda: ""
    """Returns why a new pod would not get this node's keys from Kubernetes, or "" if no reason is known."""
    peer_ca_ends_ms: Callable[[], int] = lambda: 0
    """Returns when the peer CA in the store's identity ends, or 0 if that is unknown."""
    is_token_rejected: Callable[[], bool] = lambda: False
    """Returns whether the API server rejects this node's own token."""

    @functools.cached_property
    def expiries(self) -> ExpiryIndex:
        """Return the index of certificates and validity windows, which is created on first use."""
        return ExpiryIndex(self.store, self.decryptor)

    def kms_view(self) -> Kms | UnsetType:
        """Return the status of the KMS, or UNSET if there is none."""
        return (self.kms.view() if self.kms else None) or UNSET
