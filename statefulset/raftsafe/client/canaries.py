"""Lists and describes canaries: new versions of a secret that a few pods try before the others receive them.

A canary proceeds in *waves* of pods, while the others keep the version `before`. It is `undone` if it was rolled back,
and `blamed` is then the namespace of the pod that caused that, if any. `restarting` is the service account whose pods
must restart to try the version. `absent` means that the secret was deleted before the canary.
"""

import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from raftsafe.model import shell
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import HIDDEN, UNDONE_BY, WORKLOAD_STATES, Canary, CanaryWorkload, Standing
from raftsafe.model.api.evidence import SLOW_PROBES, UNCHECKED
from raftsafe.model.field_changes import UNREAD
from raftsafe.terminal import output
lazy from raftsafe.model.kube.workloads import delete_command

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_WORKLOADS_SHOWN: Final = 5
MAX_PAGES: Final = 20
"""How many pages of 100 canaries are read in order.

At most a few dozen canaries run at once; the rest were undone and never followed up. After these pages, up to as many
more each start at the next namespace, so that one namespace cannot hide the others.
"""


def list_canaries(client: Client, namespace: str = "") -> dict[str, Canary]:
    """Return the canary of each secret that has one, from one node's local state. Raises ClientError."""
    canaries: dict[str, Canary] = {}
    after = ""
    for page_number in range(1, 2 * MAX_PAGES + 1):
        query = queries.ListQuery(namespace=namespace, canary=True, consistency="local", after=after)
        page = client.get(routes.LIST_SECRETS, query=query)
        canaries |= {secret.name: secret.canary for secret in page.data.secrets if secret.canary and not secret.deleted}
        if not page.data.next:
            break
        # "0" sorts right after "/", so this skips the rest of the namespace.
        after = page.data.next if page_number < MAX_PAGES else f"{page.data.next.partition('/')[0]}0"
    return canaries


def describe_canary(canary: Canary, namespace: str = "", *, foreign: bool = False) -> str:
    """Describe a canary's progress or result.

    With `namespace`, pods of other namespaces are not named. Set `foreign` if the secret belongs to another namespace,
    to also hide who undid the canary and the reason that they gave.
    """
    if canary.state == "undone":
        why = canary.why
        if namespace and canary.blamed not in ("", namespace):
            why = "because of a pod in another namespace"
        elif foreign and not canary.blamed:
            why = "the cause is visible in the secret's namespace"
        outcome = why if why.startswith(UNDONE_BY) else f"undone: {why}"
        return f"the canary of version {canary.version} was {outcome}"
    if later := describe_later_start(canary):
        return f"version {canary.version} is stored; {later}"
    if canary.is_paused:
        return f"version {canary.version} is in a paused canary: one pod of each workload at most has it"
    if canary.restart_stage == "all":
        return f"version {canary.version} is in a canary; the remaining workloads restart with it"
    if canary.first_pods:
        return f"version {canary.version} is in a canary; one pod of {describe_first_pods(canary, namespace)} tries it"
    if canary.restarting:
        is_hidden = namespace and not canary.restarting.startswith(f"{namespace}/")
        account = "a service account in another namespace" if is_hidden else canary.restarting
        return f"version {canary.version} is in a canary; new pods of {account} start with it"
    # A canary ends early once all pods are in it, and the number of pods is not known here.
    wave = f"wave {canary.wave} of {'at most ' if canary.wave < canary.waves else ''}{canary.waves}"
    kept = "do not get the secret" if canary.absent else f"have version {canary.before}"
    if canary.wave == 1 and not canary.pod:  # if all pods read the secret only at startup, no wave follows
        return f"version {canary.version} is in a canary that no pod has joined yet; pods {kept}"
    others = f"; the others {kept}" if canary.wave < canary.waves else ", in all pods that can take part"
    return f"version {canary.version} is in a canary, {wave}{others}"


def describe_decision(secret: str) -> str:
    """Name the two commands that end a pause."""
    return f"to continue: `safe rollout resume {secret} --check COMMAND`; to go back: `safe rollout undo {secret}`"


def describe_first_pods(canary: Canary, namespace: str = "") -> str:
    """Name the workloads in which one pod goes first. With `namespace`, those of other namespaces are not named."""
    names = (name_workload(first.workload, namespace) for first in canary.first_pods)
    named = output.few(list(dict.fromkeys(names)), MAX_WORKLOADS_SHOWN)
    return f"each of {named}" if len(canary.first_pods) > 1 else named


def name_workload(workload: str, namespace: str = "") -> str:
    """Turn namespace/Kind/name into "Kind namespace/name". With `namespace`, one of another namespace is not named."""
    own_namespace, _, kind_and_name = workload.partition("/")
    if own_namespace == HIDDEN or namespace not in ("", own_namespace):
        return "a workload in another namespace"
    kind, _, name = kind_and_name.partition("/")
    return f"{kind} {own_namespace}/{name}"


def name_workloads(workloads: Iterable[str], namespace: str = "") -> str:
    """Name every one of these workloads, as `name_workload` does."""
    return ", ".join(dict.fromkeys(name_workload(workload, namespace) for workload in workloads))


def is_in_wave(pod: Standing) -> bool:
    """Return whether the pod is in the canary, and its application gets the new version while it runs."""
    return pod.in_canary and not pod.pinned


def describe_wave(canary: Canary, pods: Iterable[Standing]) -> str:
    """Number the present wave. A canary ends early once all pods are in it, so few pods have fewer waves."""
    running = sum(1 for pod in pods if not (pod.pinned or pod.outside_canary))
    return f"wave {canary.wave} of {max(canary.wave, min(canary.waves, running))}"


def describe_later_start(canary: Canary | None) -> str:
    """Say when a canary starts, or return "" unless it waits for that time."""
    if canary is None or not canary.not_before_ms or canary.not_before_ms <= time.time() * 1000:
        return ""
    return f"the canary does not start before {output.when(canary.not_before_ms)}"


def pending_hint(secret: str, canary: Canary) -> str:
    """Explain what can delay a canary that restarts pods, and how to end it."""
    namespace = canary.first_pods[0].namespace if canary.first_pods else canary.restarting.partition("/")[0]
    check = "" if namespace == HIDDEN else f"; check `kubectl get pods -n {shell.names(namespace)}`"
    return (
        "until a pod has tried the value, the canary has no time limit while its new pods are Pending, terminating or "
        f"on a NotReady Kubernetes node{check}; to end it: `safe rollout undo {secret}`"
    )


def describe_blocking(pods: Sequence[str]) -> list[str]:
    """Say how to replace the pods (namespace/name) that a StatefulSet waits for, in one line for each namespace."""
    by_namespace: dict[str, list[str]] = {}
    for pod in pods:
        namespace, _, name = pod.partition("/")
        by_namespace.setdefault(namespace, []).append(name)
    hint = "hint: a StatefulSet replaces no pod while one is not Ready; delete those that need the new value to recover"
    return [f"{hint}: {delete_command(namespace, *names)}" for namespace, names in by_namespace.items()]


def describe_workloads(workloads: Iterable[CanaryWorkload], namespace: str = "") -> str:
    """Say why a canary waits for workloads, or has skipped them. With `namespace`, others' are not named."""
    phrases = (
        f"a workload in another namespace {WORKLOAD_STATES.get(workload.reason, workload.reason)}"
        if workload.namespace == HIDDEN or namespace not in ("", workload.namespace)
        else workload.description
        for workload in workloads
    )
    return output.few(list(dict.fromkeys(phrases)), MAX_WORKLOADS_SHOWN)


def describe_skipped(skipped: Sequence[CanaryWorkload], namespace: str = "") -> list[str]:
    """Return a line each about skipped workloads, unchecked ones, slow probes, and fields that no pod reads."""
    untried = [entry for entry in skipped if entry.reason not in (UNREAD, SLOW_PROBES, UNCHECKED)]
    workloads = describe_workloads(untried, namespace)
    unchecked = name_workloads((entry.workload for entry in skipped if entry.reason == UNCHECKED), namespace)
    slow = describe_workloads((entry for entry in skipped if entry.reason == SLOW_PROBES), namespace)
    fields = [entry.workload.rpartition("/")[2] for entry in skipped if entry.reason == UNREAD]
    unread = f"untried fields, which no pod is known to read: {output.few(fields, MAX_WORKLOADS_SHOWN)}"
    lines = (
        workloads and f"did not try it: {workloads}",
        unchecked and f"not checked: {unchecked}",
        slow and f"not proved: {slow}; keep the old value valid until those could have acted",
        unread if fields else "",
    )
    return list(filter(None, lines))


def describe_untried(version: int, no_canary: bool = False) -> str:
    if no_canary:
        return f"version {version} goes to all pods untested, because it was written with --no-canary"
    if version == 1:
        return "version 1 goes to all pods untested, because no pod could test it first"
    # The store does not record whether a held pod had passed its check before an early promotion.
    return f"version {version} goes to all pods without a complete test: no pod could test it, or it was promoted early"
