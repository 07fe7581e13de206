"""The inputs of one decision about a canary. Pure."""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cached_property

from raftsafe.model.field_changes import FieldChanges
from raftsafe.node.canaries import precedence
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.hold_facts import Holds
from raftsafe.node.canaries.replicas import Replicas
from raftsafe.node.canaries.report import CanaryReport
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import Record


@dataclass(frozen=True, kw_only=True)
class Seen:
    """What the leader sees of one running canary at one moment."""

    record: Record
    by_node: Mapping[str, CanaryReport | None]
    """The last report of each store node that must report, or None if it has sent none."""
    listing: Listing
    """The pods that use the secret, according to the API server."""
    now: float
    """In monotonic seconds."""
    replicas: Mapping[str, Replicas] | None = None
    """By workload. None without an API server."""
    connected: Set[bytes] | None = None
    """The digests of the connected pods, if they are known."""
    changes: FieldChanges | None = None
    """The fields that the version changes. If they are not known, every pod counts as reading one."""
    holds: Holds
    """What the nodes report about held pods."""
    active: Sequence[Record] = ()
    """All secrets whose canaries run."""

    @property
    def canary(self) -> Canary:
        assert self.record.trying is not None
        return self.record.trying

    @cached_property
    def reports(self) -> list[CanaryReport]:
        """The reports that count, because they are about the secret's latest change."""
        return [report for report in self.by_node.values() if report is not None and report.index == self.record.index]

    @cached_property
    def reserved(self) -> Mapping[str, str]:
        """Other canaries' first pods that this one must leave running: their secrets by UID."""
        return precedence.reserved_pods(self.record, self.active, self.listing.pods, self.replicas or {})

    @property
    def all_reported(self) -> bool:
        """Whether every node has sent such a report. Until then, a pod that no report names may still be connected."""
        return len(self.reports) == len(self.by_node)

    @property
    def has_pod_in_wave(self) -> bool:
        """Whether any node serves a pod that a wave has admitted."""
        return any(report.admitted_count for report in self.reports)
