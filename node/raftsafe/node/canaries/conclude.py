"""Builds the verdict of a version that all pods keep. Pure."""

from raftsafe.model.canaries import Evidence, Gap, Waiver
from raftsafe.model.field_changes import unread_field
from raftsafe.node.canaries.look import MAX_PROBE_SECONDS, STATUS_DELAY_SECONDS, Look
from raftsafe.node.store import findings
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.verdict import Passed, Untried


def verdict(record: Record, plan: Plan, look: Look) -> Passed | Untried | None:
    """Return the verdict once nothing is awaited, or None if running pods read the version and none has proved it."""
    assert record.trying is not None
    planned = {each.workload for each in plan.participants}
    left_out = (each for each in look.workloads.values() if each.pods and each.name not in planned)
    found = [(each.name, Gap.TOO_MANY) for each in left_out]
    found += [(each.workload, Gap.SLOW_PROBES) for each in plan.participants if _has_slow_probes(each, look)]
    found += [(unread_field(record.name, field), Gap.UNREAD) for field in look.unread]
    gaps = findings.gaps(record.trying, plan, found)
    proved = findings.proofs(plan)
    is_resumed = record.trying.pause == "resumed"
    # The user's own check says more than a pod that has only kept running.
    if proved and (not is_resumed or proved[0].evidence in (Evidence.CHECK, Evidence.PROBE)):
        return Passed(proved, gaps)
    if not proved and not has_running_reader(look):
        return Untried(Waiver.NO_READER, gaps=gaps)
    return Untried(Waiver.RESUMED, gaps=gaps) if is_resumed else None


def has_running_reader(look: Look) -> bool:
    return any(each.is_reader and each.pods for each in look.workloads.values())


def _has_slow_probes(participant: Participant, look: Look) -> bool:
    pod = look.workload(participant.workload).find(participant.pod, participant.uid)
    if pod is None or pod.spec.watch_seconds is not None:
        return False
    return pod.spec.probes.after_change + STATUS_DELAY_SECONDS > MAX_PROBE_SECONDS
