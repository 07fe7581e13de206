"""Says what fails with the value that pods had before a canary: only their check, or the pods themselves. Pure.

A failing `verify` in a Ready pod is no outage. The check may be broken, and then fails with every value. So only
Kubernetes' readiness can justify the advice to skip a canary.
"""

import re
from collections.abc import Iterator
from typing import Final

from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import predicted_roles
from raftsafe.model.api.answers import HIDDEN, Standing
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.api.roles import CHECK_FAILS, Assignment, Check, check_of, combined
from raftsafe.model.kube.workload import JOB_KINDS
from raftsafe.sidecar.wire.reasons import TIMED_OUT, NotifyWords

_MAX_WORKLOADS_SHOWN: Final = 5
_STATUS: Final = re.compile(re.escape(NotifyWords.ANSWERED) + r"(\d{3})\b")
_ONLY_LOOPBACK: Final = re.compile(r"listens only on (?:(?:127\.[\d.]+|::1)(?:, )?)+\)")
_REFUSED_HOST: Final = (400, 403, 421)
"""How servers answer a Host header that they do not expect. Django answers 400, and Rails 403."""
_NO_SUCH_PATH: Final = (404, 405)

_ADD_PROTO: Final = (
    "a redirect never passes, so use a path that needs no login, and if the application redirects to HTTPS, add a "
    'header, as in `raftsafe.io/verify: ":8080/checkout header=X-Forwarded-Proto:https"`'
)
_ADD_HOST: Final = (
    "if the application accepts only certain host names, add one, as in "
    '`raftsafe.io/verify: ":8080/checkout header=Host:shop.example"`'
)
_CORRECT_ADDRESS: Final = (
    'call the port and the address on which the application listens: `raftsafe.io/verify: ":8080/checkout"` calls '
    "the pod's own address, and a URL with 127.0.0.1 calls only that one"
)
_LEAVE_LOOPBACK: Final = (
    "let the application listen on 0.0.0.0 or, if only a proxy in its pod calls it, use the long form, as in "
    "`raftsafe.io/verify: http GET http://localhost:8080/checkout hold=yes`"
)
_CORRECT_PATH: Final = "correct the path in `raftsafe.io/verify`"
_RAISE_TIMEOUT: Final = "if the application needs longer to answer, raise `timeout=` in `raftsafe.io/verify`"
_ANY_ANSWER: Final = "unless that value has stopped working, correct `raftsafe.io/verify` or its endpoint"
_FOREIGN: Final = (
    "a workload in another namespace {risk}, because its check already fails with the present value; "
    "ask its team to correct `raftsafe.io/verify`"
)


def likely_remedy(error: str) -> str:
    """Return the remedy if this error of `verify` suggests a mistake in the check itself, and otherwise ""."""
    answered = _STATUS.search(error)
    status = int(answered[1]) if answered else 0
    if 300 <= status < 400:
        return _ADD_PROTO
    if status in _REFUSED_HOST:
        return _ADD_HOST
    if status in _NO_SUCH_PATH:
        return _CORRECT_PATH
    if _ONLY_LOOPBACK.search(error):
        return _LEAVE_LOOPBACK
    if NotifyWords.REFUSED in error:
        return _CORRECT_ADDRESS
    if error.endswith(TIMED_OUT):
        return _RAISE_TIMEOUT
    return ""


def pods_with_failing_check(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[str, Standing]]:
    """Yield each pod that fails `verify` with the present value although it may be Ready, after its workload's name."""
    listed = {f"{each.namespace}/{each.pod}": each for each in consumers.consumers}
    ready: list[tuple[str, Standing]] = []
    for pod in sorted(rollout.counted, key=full_name):
        consumer = listed.get(full_name(pod))
        if consumer is None:
            ready.append((f"Pod {full_name(pod)}", pod))
        elif consumer.ready is not False and not consumer.leaving:
            ready.append((f"{consumer.kind} {consumer.namespace}/{consumer.workload}", pod))

    passing = {workload for workload, pod in ready if pod.verifies and pod.well}
    for workload, pod in ready:
        # A canary excuses one failing pod among healthy ones. But a held pod has to pass now, and the others' results
        # are as old as those pods.
        is_excused = workload in passing and not _tries_anyway(pod)
        if _fails_check(pod) and _has_present_value(pod, rollout) and not is_excused:
            yield workload, pod


def _tries_anyway(pod: Standing) -> bool:
    """A workload that holds tries the value in any case. Another one is skipped if some pod can try it instead."""
    return bool(pod.holds and pod.tries_at_startup)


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


def describe_failing_checks(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[str]:
    """Return a sentence for each such workload, with one pod, its answer and the remedy.

    With `namespace`, the workloads of other namespaces are not named.
    """
    sentences: dict[str, str] = {}
    roles = predicted_roles.predict(consumers, rollout)
    last = (each for each in consumers.consumers if _is_last(roles.get(predicted_roles.workload_of(each))))
    last_pods = {f"{each.namespace}/{each.pod}" for each in last}
    for workload, pod in pods_with_failing_check(rollout, consumers):
        risk = _risk(pod, is_last=full_name(pod) in last_pods)
        if pod.namespace == HIDDEN or namespace not in ("", pod.namespace):
            sentences[risk] = _FOREIGN.format(risk=risk)
        elif workload not in sentences:
            sentences[workload] = _describe_failing_check(workload, pod, risk)
    return list(sentences.values())[:_MAX_WORKLOADS_SHOWN]


def _is_last(assignment: Assignment | None) -> bool:
    return assignment is not None and assignment.reason == CHECK_FAILS


def _risk(pod: Standing, *, is_last: bool) -> str:
    if is_last:
        return "gets the value last, without trying it"
    return "can undo a right value" if _tries_anyway(pod) else "may not try the value, or can undo a right one"


def _describe_failing_check(workload: str, pod: Standing, risk: str) -> str:
    answer = pod.unwell.replace("; ", ", ")  # doctor takes what follows the first semicolon as the remedy
    return (
        f"{workload} {risk}, because its check already fails with the present value ({full_name(pod)}: {answer}); "
        f"{likely_remedy(pod.unwell) or _ANY_ANSWER}"
    )


def describe_unproven_check(rollout: Rollout, consumers: Consumers) -> list[str]:
    """Say so if the check of the held workload has no result yet, as right after its pods have started."""
    held = predicted_roles.held_pods(consumers, rollout)
    names = {f"{each.namespace}/{each.pod}" for each in held}
    pods = [pod for pod in rollout.pods if full_name(pod) in names and pod.connected and pod.verifies]
    with_present_value = [pod for pod in pods if _has_present_value(pod, rollout)]
    if not with_present_value or combined(map(check_of, pods)) is not Check.UNKNOWN:
        return []
    return [
        f"{predicted_roles.describe_workload(held[0])} can undo a right value, because its check has not passed with "
        "the present one yet; `safe doctor` shows whether it does"
    ]


def describe_outage(rollout: Rollout, consumers: Consumers) -> list[str]:
    """Say so if no pod is Ready with the present value, as after its provider has revoked it."""
    pods = [each for each in consumers.consumers if each.pod and not each.leaving and each.kind not in JOB_KINDS]
    if consumers.error or not pods:
        return []
    # None means that a pod's readiness is unknown, which is no evidence of an outage.
    if any(pod.ready is not False for pod in pods):
        return []
    # A pod that is unready with the new value speaks against that value.
    if any(pod.connected and (pod.in_canary or pod.started_on_trial) and pod.well is False for pod in rollout.pods):
        return []
    return [
        f"no pod that uses {rollout.name} is Ready, so a canary protects nothing, and an undo would bring the previous "
        f"value back; to give the new one to all pods now: safe rollout promote {rollout.name}"
    ]
