"""Finds the verdict of a version in a record of any storage level. Pure."""

from raftsafe.model.canaries import Cause, Waiver
from raftsafe.node.store import interim
from raftsafe.node.store.records import UNDONE, UNTRIED, Record, Version
from raftsafe.node.store.verdict import Gaps, Passed, Undone, Untried, Verdict


def of_version(record: Record, version: Version) -> Verdict | None:
    """Return how the canary of the current or an older version has ended. None if it had none, or still runs."""
    is_current = version.version == record.version
    if stored := (record.verdict if is_current else version.verdict):
        return stored
    canary = record.last_canary
    if canary is not None and canary.undone and canary.version == version.version:
        return interim.undone_for(canary.why)
    if version.mark == UNDONE:
        return Undone(Cause.UNKNOWN)
    skipped = record.skipped if is_current else ()
    if version.mark == UNTRIED:
        waiver = Waiver.NO_CANARY if is_current and record.no_canary else Waiver.UNKNOWN
        return Untried(waiver, gaps=interim.gaps_in(skipped))
    proofs = interim.proofs_in(skipped)
    return Passed(proofs, interim.gaps_in(skipped)) if proofs else None


def has_no_trace(record: Record) -> bool:
    """Return whether the record shows no canary, running or ended. It spares a list of secrets the other functions."""
    return record.verdict is None and not (record.mark or record.skipped) and record.last_canary is None


def latest(record: Record) -> tuple[int, Verdict] | None:
    """Return the number and the verdict of the current version, or of the undone one that it replaces."""
    canary = record.last_canary
    if canary is not None and not canary.undone:
        return None
    if canary is None or canary.version == record.version:
        verdict = of_version(record, record.content())
        return None if verdict is None else (record.version, verdict)
    tried = record.find(canary.version)
    verdict = None if tried is None else of_version(record, tried)
    return canary.version, verdict or interim.undone_for(canary.why)


def gaps(record: Record) -> Gaps:
    """Return what the ended canary of the current version has not tested."""
    if isinstance(record.verdict, Passed | Untried):
        return record.verdict.gaps
    return interim.gaps_in(record.skipped) if record.canary is None else ()
