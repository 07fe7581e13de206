"""Defines what a sidecar asks the hub for when it connects."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from raftsafe.node.delivery.verifiers import Verifier


@dataclass(frozen=True, slots=True)
class Subscription:
    """A verified identity, and what its HELLO asked for."""

    namespace: str
    serviceaccount: str
    pod: str
    instance: str
    """Identifies the sidecar's process."""
    agent: str = ""
    have: Mapping[str, int] = field(default_factory=dict)
    """The versions that it claims to have in its files."""
    want: frozenset[str] = frozenset()
    """The secrets that it asks for. Empty means those of its namespace, and those in `named`."""
    mode: str = "run"
    """"run" for a sidecar, and "init" for an init container."""
    pinned: frozenset[str] = frozenset()
    """The secrets that its application reads only at startup."""
    named: frozenset[str] = frozenset()
    """The secrets that the pod's variables and rendered files name."""
    optional: frozenset[str] = frozenset()
    """The secrets in `want` or `named` that the pod does not wait for."""
    excluded: frozenset[str] = frozenset()
    """The secrets that it does not want, even if they are granted."""
    resumed: bool = False
    """Whether it has received secrets from this store before."""
    former: tuple[str, ...] = ()
    """The secrets in its files, if those are from another store."""
    kept: frozenset[str] = frozenset()
    """The secrets that it has from a lost store."""
    inherited: tuple[str, ...] = ()
    """The secrets in its files, if this store was restored from the one that they came from."""
    removed: Mapping[str, int] = field(default_factory=dict)
    """The last versions of secrets that were removed from its files."""
    pod_uid: str = ""
    """The UID in its token, or "" if the token is bound to no pod."""
    tries_at_startup: bool = False
    """Whether it may start with a version on trial. That needs a pod UID, by which its health is looked up."""
    is_new: bool = False
    """Whether it has no files yet, so that its application has not started."""
    notify_kind: str = ""
    """How it notifies its application, or "" if it does not report that."""
    verifies: bool = False
    """Whether it reports that it has a `verify` check."""
    holds: bool = False
    """Whether that check has `hold=yes`."""
    watches_reads: bool = False
    """Whether that check fails until the application has reread the versions on trial."""
    written: Mapping[str, int] = field(default_factory=dict)
    """When each version in `have` was written, as far as the sidecar knows."""
    doubtful_after_ms: int | None = None
    """If it does not know, a version that the store has written after this time may differ from the pod's."""

    @property
    def verifier(self) -> Verifier | None:
        """What its check covers, or None without a check. An init container runs none."""
        if not self.verifies or self.mode == "init":
            return None
        return Verifier(self.namespace, self.serviceaccount, self.want, self.named, self.excluded)
