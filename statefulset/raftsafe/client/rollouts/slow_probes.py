"""Names the workloads whose probes can act later than a canary waits for them. Does no I/O."""

import math
from collections.abc import Iterator, Mapping, Sequence

from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.api.evidence import MAX_OBSERVATION_SECONDS, SLOW_PROBES


def _is_slow(pod: Consumer) -> bool:
    return pod.probe_seconds > MAX_OBSERVATION_SECONDS and not pod.leaving


def unproved_pods(rollout: Rollout, pods: Sequence[str], consumers: Mapping[str, Consumer]) -> list[str]:
    """Return those of the pods (namespace/name) whose probes may not have acted when the canary ended."""
    unproved = {each.workload for each in rollout.skipped if each.reason == SLOW_PROBES}

    def is_unproved(pod: Consumer | None) -> bool:
        if pod is None or pod.namespace == HIDDEN:  # its workload is not known by name
            return bool(unproved) or (pod is not None and _is_slow(pod))
        return _is_slow(pod) or f"{pod.namespace}/{pod.kind}/{pod.workload}" in unproved

    return [name for name in pods if is_unproved(consumers.get(name))]


def gaps(consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """Yield the slowest pod of each such workload, with a sentence about it that lacks its subject."""
    by_time = sorted(filter(_is_slow, consumers.consumers), key=lambda pod: pod.probe_seconds)
    for pod in {(pod.namespace, pod.kind, pod.workload): pod for pod in by_time}.values():
        yield (
            pod,
            f"may not notice a wrong value: its probes can take {math.ceil(pod.probe_seconds / 60)} minutes to act, "
            f"and a canary waits {MAX_OBSERVATION_SECONDS / 60:g} at most; shorten their delay or period, or set "
            "`terminationGracePeriodSeconds` in the liveness probe",
        )
