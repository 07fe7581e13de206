"""Turns a step of a canary into a command for the Raft log, an audit event and a log line."""

import logging
from collections.abc import Iterable
from typing import Any

from raftsafe.node.canaries.progress import Rollback
from raftsafe.node.canaries.startup import WorkloadStep
from raftsafe.node.canaries.trial import Step
from raftsafe.node.store import commands
from raftsafe.node.store.canary import FirstPod
from raftsafe.node.store.commands import one_line
from raftsafe.node.store.records import Record
from raftsafe.node.writes.committer import AuditEvent

log = logging.getLogger("node.canary")


def audited_command(
    step: Step, record: Record, origin: commands.Origin, has_hold: bool = False
) -> tuple[commands.Command, AuditEvent]:
    """Build the command for a step of the canary of `record`, and its audit event."""
    if isinstance(step, Rollback):
        undo = commands.Undo(name=record.name, if_version=record.version, why=one_line(step.why), **origin)
        return undo, AuditEvent("canary.undo", {"reason": undo.why})
    first_pods = None
    last = None
    wave_pods = None
    if isinstance(step, WorkloadStep):
        first_pods = step.first_pods
        last = step.last
        wave_pods = step.wave_pods
        step = step.admission
    admit = commands.Admit(
        name=record.name,
        index=record.index,
        wave=step.wave,
        pod=step.pod,
        bound=step.bound,
        untried=step.untried,
        account=step.account,
        restart_stage=step.restart_stage,
        tried=step.tried,
        skipped=step.skipped,
        first_pods=first_pods,
        last=last,
        pods=wave_pods,
        has_hold=has_hold,
        **origin,
    )
    fields: dict[str, Any] = {"wave": int(step.wave), "pod": step.pod or None}
    if wave_pods:
        fields["pods"] = list(wave_pods)
    if step.untried:
        fields["untried"] = True
    if step.account:
        fields["serviceaccount"] = step.account
    if step.restart_stage:
        fields["restart_stage"] = step.restart_stage
    if step.skipped:
        fields["skipped"] = [f"{workload}: {reason}" for workload, reason in step.skipped]
    if changes := _first_pod_changes(record, first_pods):
        fields["first_pods"] = changes
    return admit, AuditEvent("canary.admit", fields)


def _first_pod_changes(record: Record, first_pods: Iterable[FirstPod] | None) -> list[str]:
    """Describe the step of each workload whose entry differs from the stored one."""
    stored = record.trying.first_pods if record.trying else ()
    return [f"{first.workload}: {_describe_first_pod(first)}" for first in first_pods or () if first not in stored]


def _describe_first_pod(first: FirstPod) -> str:
    if first.awaits_restart:
        return f"restart {first.evict}"
    if first.evict:
        return f"evict {first.evict}"
    if first.is_vacant:
        return "vacant"
    return first.outcome or f"admit {first.uid}"


def log_step(record: Record, step: Step) -> None:
    """Log a committed step of a canary: a rollback, or the admission of a service account's new pods, of all pods
    without a test, or of a wave.
    """
    if isinstance(step, Rollback):
        log.warning("version %d of %s was undone: %s", record.version, record.name, step.why)
    elif isinstance(step, WorkloadStep) and step.wave_pods:
        log.info("version %d of %s: paused at %s", record.version, record.name, ", ".join(step.wave_pods))
    elif isinstance(step, WorkloadStep):
        stage = "paused" if step.last is None else f"restart stage all, except {len(step.last)}"
        changes = _first_pod_changes(record, step.first_pods) or [stage]
        log.info("version %d of %s: %s", record.version, record.name, "; ".join(changes))
    elif step.account and step.restart_stage != "all":
        log.info("version %d of %s: new pods of %s start with it", record.version, record.name, step.account)
    elif step.restart_stage:
        log.info("version %d of %s: restart stage %s", record.version, record.name, step.restart_stage)
    elif step.untried:
        log.warning(
            "version %d of %s goes to all pods without a canary: no pod could test it", record.version, record.name
        )
    else:
        log.info("version %d of %s: wave %d %s", record.version, record.name, step.wave, step.pod)
