"""Decides which restarts a rollout waits for. Pure.

A pod with `notify: restart` has a new version in its files long before its application uses it. The rollout waits for
such a pod unless Kubernetes shows that safe-control will not replace it. A *consumer* is a pod as Kubernetes has it.
"""

import dataclasses
from typing import Final

from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import evidence, plan
from raftsafe.model.api.answers import HIDDEN, Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Gap
from raftsafe.model.kube.workload import JOB_KINDS, RESTARTABLE_KINDS

_UNLISTED: Final = "Kubernetes does not list it as a pod that uses the secret"
_CANNOT_START: Final = "a new pod would wait for a secret that is missing; `safe doctor` names it"


class PendingRestarts:
    """Follows the restarts for one secret across the polls of its rollout."""

    def __init__(self) -> None:
        self._workloads: set[str] = set()
        """Those that were seen to wait for a restart. They are followed until their new pods are Ready."""

    def concern(self, rollout: Rollout) -> bool:
        """Return whether `add_to` could add anything, so that the consumers are worth a request."""
        return not (rollout.tried or rollout.awaits_applier) and bool(self._workloads or _asking(rollout))

    def add_to(self, rollout: Rollout, consumers: Consumers) -> Rollout:
        """Return the rollout with the pods that it waits for, and with those that nothing will restart."""
        listed = evidence.by_pod(consumers)
        restarting = set()
        not_restarted = {}
        unlisted = "" if consumers.error else _UNLISTED  # an incomplete list does not show that a pod stays
        for pod in _asking(rollout):
            consumer = listed.get(name := full_name(pod))
            why = _why_kept(consumer) if consumer else unlisted
            if why := why or (_CANNOT_START if pod.lacks_secret else ""):
                not_restarted[name] = why
                continue
            restarting.add(name)
            if consumer is not None:
                self._workloads.add(consumer.group)
        blocking = [name for name in sorted(restarting & listed.keys()) if listed[name].blocks_update]
        restarting |= self._unfinished(consumers)
        return dataclasses.replace(
            rollout,
            restarting=sorted(restarting),
            not_restarted=not_restarted,
            restarting_workloads=sorted({listed[name].group for name in restarting & listed.keys()}),
            blocking=[name for name in blocking if listed[name].namespace != HIDDEN],
        )

    def _unfinished(self, consumers: Consumers) -> set[str]:
        """Return the new pods that are not Ready, and the last old pods of a workload that has no new one yet."""
        pods = [each for each in consumers.consumers if each.pod and each.group in self._workloads]
        has_pods = {each.group for each in consumers.consumers if not each.leaving}
        starting = [pod for pod in pods if pod.started_with_value and pod.ready is False and not pod.leaving]
        last = [pod for pod in pods if pod.group not in has_pods]
        return {f"{pod.namespace}/{pod.pod}" for pod in (*starting, *last)}


def _asking(rollout: Rollout) -> list[Standing]:
    """Return the pods that have asked for a restart, or will after their debounce."""

    def will_ask(pod: Standing) -> bool:
        """A secret from another namespace that has only been added may cause no restart."""
        is_own = rollout.name.startswith(f"{pod.namespace}/")
        return bool(pod.tries_at_startup and (pod.in_use or (pod.in_use == 0 and is_own)))

    outdated = (pod for pod in rollout.outdated if pod.counts)
    return [pod for pod in outdated if pod.is_restart_due or will_ask(pod)]


def _why_kept(consumer: Consumer) -> str:
    """Return why the rollout does not wait for a pod that asks to be replaced, or "" if it does."""
    if consumer.kind in JOB_KINDS:
        return "the pod of a Job completes with the value that it has"
    if consumer.kind not in RESTARTABLE_KINDS:
        return f"safe-control cannot restart it; {plan.REMEDIES[Gap.NO_WORKLOAD]}"
    if not consumer.may_restart:
        return f"safe-control lacks the permission to restart it; {plan.REMEDIES[Gap.RESTARTS_OFF]}"
    return consumer.not_replaced
