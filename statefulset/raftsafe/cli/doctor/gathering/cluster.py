"""Gathers facts about the cluster around the store: its namespaces, the clients' priorities, and signs of overload."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.client.rollouts.cut_off import RunningPod
from raftsafe.control.injector.patch import INJECTED
from raftsafe.install.installation import delivery_address
from raftsafe.kube.budget import Budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.pod_summary import of_event
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pod import decode

if TYPE_CHECKING:
    from raftsafe.kube.api import Api


def read(api: Api, namespace: str, budget: Budget | None = None) -> dict[str, Any]:
    """Return these fields of `Installed`. Each is Unknown if its list fails."""
    budget = budget or Budget()
    clients = _or_unknown("pods of all namespaces", lambda: _clients(api, namespace))
    priorities, running = clients if isinstance(clients, tuple) else (clients, clients)
    return {
        "client_priorities": priorities,
        "running_pods": running,
        "failed_creations": _or_unknown(
            "events", lambda: _events(api, kube_paths.EVENTS.everywhere(), "FailedCreate", "load", budget)
        ),
        "preemptions": _or_unknown(
            "events", lambda: _events(api, kube_paths.EVENTS.within(namespace), "Preempted", "pods", budget)
        ),
    }


def _or_unknown(description: str, query: Callable[[], object]) -> object:
    try:
        return query()
    except ForbiddenError:
        return Unknown(f"you may not list {description}", refused=True)
    except UnavailableError as error:
        return Unknown(str(error), unavailable=True)


def _clients(api: Api, namespace: str) -> tuple[dict[str, int], list[RunningPod]]:
    """Return the priority of each of the store's injected pods, and the pods that must be connected."""
    address = delivery_address(namespace)  # a cluster may have several stores
    priorities = {}
    running = []
    # Small pages, because whole pods are large, and another list of them is read at the same time.
    for listed in api.items(kube_paths.PODS.everywhere(), labelSelector=INJECTED, limit="100"):
        if address in str(listed.get("spec")) and not (pod := decode(listed)).status.has_ended:
            priorities[f"{pod.metadata.namespace}/{pod.metadata.name}"] = pod.spec.priority
            running.append(RunningPod.of(pod, namespace))
    return priorities, list(filter(None, running))


def _events(api: Api, path: str, reason: str, check: str, budget: Budget) -> list[Document]:
    listed = api.items(path, fieldSelector=kube_paths.fields({"reason": reason}))
    summaries = ((event["metadata"]["namespace"], of_event(event)) for event in listed)
    return [event for namespace, event in summaries if budget.admits(check, namespace, event)]
