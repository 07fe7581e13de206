"""Builds the nodes' responses about a rollout, and combines them with the pods that Kubernetes lists."""

from raftsafe.client import merge
from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.census import Census, Consumers
from raftsafe.model.api.answers import Rollout, Sidecar, Standing

from ...fakes.answers import made

NODES = ["safe-0", "safe-1", "safe-2"]


def pod(name="p", node="safe-0", version=2, **changes):
    base = {
        "pod": name, "namespace": "a", "serviceaccount": "x", "node": node, "connected": True, "since_ms": 100,
        "at_ms": 0, "version": version, "reason": "", "detail": "", "counts": True,
    }  # fmt: skip
    return made(Standing, **base | changes)


def answer(node, *pods, version=2, stale=False, members=NODES, **more):
    return made(Rollout, name="a/b", node=node, version=version, stale=stale, members=members, pods=pods, **more)


def sidecar(name="p", told=9, unwell="", **more):
    return made(
        Sidecar, pod=name, namespace="a", connected=True, index=9, told=told, unwell=unwell, **{"notified": 1} | more
    )


def accounted(*pods, following=(), once=(), inits=(), nodes=NODES[:2], grants=("a/x",)):
    """Only m2 is NotReady, and every pod that exists takes the secret."""
    first, *others = nodes
    found = merge.rollout([answer(first, *pods, init_pods=inits), *map(answer, others)])
    there = {each.name: each for each in following}
    looked_up = {("a", each.pod): there.get(each.pod) for each in pods if not each.connected}
    return census.apply_census(found, Census(looked_up, frozenset({"m2"}), Consumers(grants, 50, following, once)))
