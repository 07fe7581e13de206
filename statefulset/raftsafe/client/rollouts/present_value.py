"""Names the checks that already fail with the value that pods had before a canary, although those are Ready. Pure.

Either that value has stopped working, or the check is broken, and would undo a right value too.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts.plan import Remark
from raftsafe.model.api.answers import Standing
from raftsafe.model.api.answers_consumers import Consumers

_MAX_WORKLOADS_SHOWN: Final = 5
_CORRECT_IT: Final = "unless that value has stopped working, correct `raftsafe.io/verify` or its endpoint"
_RISK: Final = "can undo a right value, because its check already fails with the present value"
_ASK_TEAM: Final = "ask its team to correct `raftsafe.io/verify`"


def _pods_with_failing_check(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[str, Standing]]:
    """Yield each pod that fails `verify` with the present value although it may be Ready, after its workload."""
    listed = {f"{each.namespace}/{each.pod}": each for each in consumers.consumers}
    ready: list[tuple[str, Standing]] = []
    for pod in sorted(rollout.counted, key=full_name):
        consumer = listed.get(full_name(pod))
        if consumer is None:
            ready.append((f"{pod.namespace}/Pod/{pod.pod}", pod))
        elif consumer.ready is not False and not consumer.leaving:
            ready.append((consumer.group, pod))

    passing = {workload for workload, pod in ready if pod.verifies and pod.well}
    for workload, pod in ready:
        # One failing pod among healthy ones says nothing about the check. But in pods that are restarted, a passed
        # check is as old as its pod.
        is_excused = workload in passing and not (pod.holds and pod.tries_at_startup)
        if _fails_check(pod) and _has_present_value(pod, rollout) and not is_excused:
            yield workload, pod


def _fails_check(pod: Standing) -> bool:
    """A failed notification, or a file that is not rendered, also makes a pod unhealthy."""
    has_other_cause = bool(pod.reason) or pod.notification_failed
    return pod.connected and pod.verifies and pod.well is False and not has_other_cause


def _has_present_value(pod: Standing, rollout: Rollout) -> bool:
    if pod.in_canary or pod.started_on_trial or pod.held or pod.outside_canary:
        return False
    if pod.pinned:
        return pod.in_use in (None, pod.version)
    # Right after an undo, the answer of a pod that reloads may still be about the undone value.
    return not rollout.undone


def failing_checks(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[Remark]:
    """Return a remark for each such workload, with one pod's answer. With `namespace`, others' are not named."""
    remarks: dict[str, Remark] = {}
    for workload, pod in _pods_with_failing_check(rollout, consumers):
        subject = canaries.name_workload(workload, namespace)
        if canaries.is_foreign(workload, namespace):
            remark = Remark(f"{subject} {_RISK}", _ASK_TEAM)
        else:
            problem = f"{subject} {_RISK} ({full_name(pod)}: {canaries.one_line(pod.unwell)})"
            remark = Remark(problem, _CORRECT_IT)
        remarks.setdefault(subject, remark)
    return list(remarks.values())[:_MAX_WORKLOADS_SHOWN]


def describe_failing_checks(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[str]:
    """Return each of the `failing_checks` as a sentence."""
    return list(map(str, failing_checks(rollout, consumers, namespace)))
