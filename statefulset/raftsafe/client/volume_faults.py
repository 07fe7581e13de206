"""Combines what the store nodes report about volumes that keep a member out of the store. Pure."""

from collections.abc import Collection

from raftsafe.model.api.answers_cluster import DIVERGED, FOREIGN, Status, VolumeFault


def volume_faults(statuses: Collection[Status]) -> list[VolumeFault]:
    """Return each fault once, starting with those that can cost writes."""
    # The members of two stores call each other foreign, so only the store with the majority is heard on that.
    best = max(statuses, key=lambda status: (status.quorum, len(status.connected)), default=None)
    faults = {
        (fault.cause != DIVERGED, fault.node, fault.cause): fault
        for status in statuses
        for fault in status.volume_faults
        if fault.cause != FOREIGN or status is best
    }
    return [faults[key] for key in sorted(faults)]
