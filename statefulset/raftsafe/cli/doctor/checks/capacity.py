"""Checks how the store fares in a full or busy cluster: node pressure, overload, and its pods' priority."""

import re
from collections.abc import Container, Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor import commands, outages
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few, installation_check, recent_events
from raftsafe.install.installation import CONTROL, service_host
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document
from raftsafe.terminal import output

_PRESSURES: Final = {"MemoryPressure": "memory", "DiskPressure": "disk", "PIDPressure": "PID"}
_TIMEOUT: Final = re.compile("deadline exceeded|Client.Timeout|TLS handshake timeout|i/o timeout")
_RECENT_MS: Final = 60_000
"""How long a timeout is reported if the pod is ready."""
_THROTTLED_MS: Final = 360_000
"""The same if it is not ready. A kubelet repeats a frequent Event only every five minutes."""


def pressure(facts: Facts) -> Iterator[Finding]:
    """Report the Kubernetes nodes whose kubelet evicts pods. There is no `ok`, because only some nodes are read."""
    if not isinstance(installed := facts.installed, Installed):
        return
    down = outages.down_nodes(facts)
    for name, node in installed.machines.items():
        kinds = [kind for kind in _PRESSURES if pod_status.condition(node or {}, kind).get("status") == "True"]
        if not kinds or name in down:
            continue
        own = [_name(pod) for pod in _own_pods(installed) if outages.kubernetes_node_of(installed, pod) == name]
        subject = f"Kubernetes node {name} is under {' and '.join(_PRESSURES[kind] for kind in kinds)} pressure"
        what = f"{subject} ({', '.join(kinds)}), so its kubelet evicts pods" + (f"; it hosts {few(own)}" if own else "")
        remedy = f"limit or move the pods that use the most: `kubectl describe node {name}` lists its pods"
        yield Finding("pressure", _level(installed, own), what, remedy, subject)


def load(facts: Facts) -> Iterator[Finding]:
    """Report running pods that answer too late. There is no `ok`, because only timeouts leave evidence."""
    if not isinstance(installed := facts.installed, Installed):
        return
    down = outages.down_nodes(facts)
    running = [pod for pod in _own_pods(installed) if _is_running(pod) and pod_status.machine(pod) not in down]
    slow = [_name(pod) for pod in running if _probes_time_out(facts, installed, pod)]
    # Admissions also time out if they go to a Kubernetes node that is down.
    is_webhook_up = not down and any(map(pod_status.is_serving, outages.own_pods(installed)[1]))
    delayed = _admission_timeouts(facts, installed) if is_webhook_up else []
    admissions = f"the webhook timed out for pods of {few(delayed)}"
    remedy = "raise the CPU request, or free CPU on the Kubernetes nodes: `kubectl describe nodes` shows what is used"
    if slow:
        what = f"{few(slow)}: overloaded or starved of CPU; the kubelet's probes time out"
        yield Finding("load", _level(installed, slow), what + (f", and {admissions}" if delayed else ""), remedy)
    elif delayed:
        what = f"{admissions}: {CONTROL} is overloaded or starved of CPU, or the API server cannot reach it"
        yield Finding("load", "warn", what, f"{remedy}; if every creation fails, open the webhook's port")


def _probes_time_out(facts: Facts, installed: Installed, pod: Document) -> bool:
    """Return whether the pod's latest failed probe is recent and timed out. A refusal has another cause."""
    max_age_ms = _RECENT_MS if pod_status.is_serving(pod) else _THROTTLED_MS
    for event in recent_events(facts, installed.warnings, max_age_ms):
        if event.get("reason") == "Unhealthy" and event["involvedObject"].get("uid") == pod["metadata"].get("uid"):
            message = event.get("message", "")
            return bool(_TIMEOUT.search(message)) and not (message.startswith("Startup") and pod_status.is_serving(pod))
    return False


def _admission_timeouts(facts: Facts, installed: Installed) -> list[str]:
    """Return the workloads for which this store's webhook has just timed out."""
    host = service_host(CONTROL, facts.namespace)
    owners = (
        event["involvedObject"]
        for event in recent_events(facts, installed.failed_creations, _RECENT_MS)
        if host in event.get("message", "") and _TIMEOUT.search(event["message"])
    )
    return sorted({f"{owner.get('namespace')}/{owner.get('name')}" for owner in owners})


def _level(installed: Installed, affected: Container[str]) -> Level:
    """Return FAIL if an affected pod is missing from a majority of members, or from a webhook without replicas."""
    members, control = outages.own_pods(installed)
    for pods, needed in ((members, len(members) // 2 + 1), (control, 1)):
        unready = [_name(pod) for pod in pods if not pod_status.is_serving(pod)]
        if len(pods) - len(unready) < needed and any(name in affected for name in unready):
            return "FAIL"
    return "warn"


@installation_check("priority")
def priority(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn about injected pods that can preempt the pods that they need in order to start."""
    clients = installed.client_priorities
    if isinstance(clients, Unknown):
        yield Finding("priority", "skipped", clients.why)
        return
    own = {_name(pod): pod["spec"].get("priority", 0) for pod in _own_pods(installed) if not pod_status.ended(pod)}
    if not own or not all(outages.own_pods(installed)):
        yield Finding("priority", "skipped", "the store's pods are missing or cannot be listed")
        return
    lowest = min(own.values())
    highest = max(clients.values(), default=0)
    higher = sorted((name for name in clients if clients[name] > lowest), key=lambda name: (-clients[name], name))
    if not higher:
        yield Finding("priority", "ok", f"no injected pod outranks the store (priority {lowest})")
        return
    what = (
        f"{output.counted(len(higher), 'injected pod outranks', 'injected pods outrank')} "
        f"{few([name for name in own if own[name] < highest])} (priority {lowest}), and can preempt the store and "
        f"then wait for it: {few([f'{name} ({clients[name]})' for name in higher])}"
    )
    remedy = (
        f"set the store's priorityClassName to a PriorityClass of at least {highest}, or lower these pods' priority, "
        "or keep their secrets in Kubernetes Secrets"
    )
    if not lowest:
        remedy += f"; {commands.reapply(facts)} sets the default class"
    yield Finding("priority", "warn", what, remedy)


def _own_pods(installed: Installed) -> Sequence[Document]:
    return [pod for pods in outages.own_pods(installed) for pod in pods]


def _is_running(pod: Document) -> bool:
    return (pod.get("status") or {}).get("phase") == "Running" and not pod["metadata"].get("deletionTimestamp")


def _name(pod: Document) -> str:
    return str(pod["metadata"]["name"])
