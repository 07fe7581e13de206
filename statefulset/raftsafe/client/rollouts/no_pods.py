"""Decides whether a rollout in which no started pod has the secret is complete. Pure.

It is if no pod should have the secret: nobody is granted it, or nothing is deployed that asks for it.
"""

import dataclasses
from collections.abc import Sequence

from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.kube.workload import JOB_KINDS


def with_unstarted(rollout: Rollout, consumers: Consumers) -> Rollout:
    """Add the pods and workloads that ask for the secret and have not started, unless a pod has started or has it.

    A pod that has the secret may stay Pending for reasons of its own, such as an init container or an image.
    """
    served = {full_name(pod) for pod in rollout.counted if pod.connected and not pod.reason}
    present = [each for each in consumers.consumers if not each.leaving]
    if any(each.pod and (not each.pending or _name(each) in served) for each in present):
        return rollout
    # The pod of a Job may wait for its turn for any time, and reads the newest version when it starts.
    waiting = (each for each in present if each.pending and each.kind not in JOB_KINDS)
    # Of a workload without pods, it is not known whether it names another namespace's secret.
    own = (each for each in waiting if each.pod or rollout.name.startswith(f"{each.namespace}/"))
    return dataclasses.replace(rollout, unstarted=sorted(set(map(_name, own))))


def with_refused(rollout: Rollout, grants: Sequence[str]) -> Rollout:
    """Add the pods that a secret without users is refused to, if its grants were probably meant for them.

    Any team's pod can ask for any secret, so only those count that are in its own namespace or in a granted one.
    """
    if not grants:
        return dataclasses.replace(rollout, is_granted=False, unlisted="")
    namespaces = {name.partition("/")[0] for name in (rollout.name, *grants)}
    refused = [pod for pod in rollout.pods if pod.namespace in namespaces and (pod.connected or pod.init)]
    return rollout if rollout.unstarted else dataclasses.replace(rollout, refused=refused)


def _name(consumer: Consumer) -> str:
    if consumer.namespace == HIDDEN:
        return "a workload in another namespace"
    if consumer.pod:
        return f"{consumer.namespace}/{consumer.pod}"
    return f"{consumer.kind} {consumer.namespace}/{consumer.workload}, which has no pod with a sidecar"
