"""Lists and describes canaries: new versions of a secret that a few pods try before the others receive them.

The leader stores a *plan*, with one *first pod* for each workload, and the other pods keep the version `before`. Once
the first pods have passed, the version is *released* to all pods. How the canary has ended is stored as its *verdict*.

A function with the parameter `namespace` words its text for that namespace's team, and names nothing of another one.
"""

import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import GAPS, HIDDEN, UNDONE_BY, Canary, CanaryVerdict, CanaryWorkload, FirstPod, Secret
from raftsafe.model.canaries import Evidence, Gap, Step, Waiver, Way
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
NO_PROOF: Final = "no workload can test the value"
_WAIVERS: Final[dict[str, str]] = {
    Waiver.PROMOTED: "without a complete test, because it was promoted{by}",
    Waiver.RESUMED: "without proof, because its pause was resumed{by}",
    Waiver.NO_CANARY: "untested, because it was written with --no-canary{by}",
    Waiver.NO_READER: "untested, because no running pod is known to read what it changes",
    Waiver.NO_VERIFY: "untested, because no workload has `raftsafe.io/verify` any longer",
}


def list_secrets(client: Client, namespace: str = "") -> dict[str, Secret]:
    """Return the secrets with a running or undone canary, from one node's local state. Raises ClientError."""
    secrets: dict[str, Secret] = {}
    after = ""
    for page_number in range(1, 2 * MAX_PAGES + 1):
        query = queries.ListQuery(namespace=namespace, canary=True, consistency="local", after=after)
        page = client.get(routes.LIST_SECRETS, query=query)
        secrets |= {secret.name: secret for secret in page.data.secrets if secret.canary and not secret.deleted}
        if not page.data.next:
            break
        # "0" sorts right after "/", so this skips the rest of the namespace.
        after = page.data.next if page_number < MAX_PAGES else f"{page.data.next.partition('/')[0]}0"
    return secrets


def list_canaries(client: Client, namespace: str = "") -> dict[str, Canary]:
    """Return the canary of each secret of `list_secrets`."""
    return {name: secret.canary for name, secret in list_secrets(client, namespace).items() if secret.canary}


def one_line(text: str) -> str:
    """Keep text that a pod or a user has chosen from passing for a line of ours, such as the outcome."""
    return " ".join(text.split())


def describe_canary(
    canary: Canary, namespace: str = "", *, foreign: bool = False, verdict: CanaryVerdict | None = None
) -> str:
    """Describe a canary's progress or result.

    With `namespace`, the reason for an undo needs the `verdict`, which says whose pod has failed. Set `foreign` if the
    secret belongs to another namespace, to also hide who undid the canary and the reason that they gave.
    """
    subject = f"version {canary.version}"
    kept = "do not get the secret" if canary.absent else f"have version {canary.before}"
    if canary.state == "undone":
        return describe_undone(canary.version, _reason_for(namespace, canary, verdict, foreign=foreign))
    if later := describe_later_start(canary):
        return f"{subject} is stored; {later}"
    if canary.is_paused:
        return f"{subject} is in a paused canary: one pod of each workload at most has it"
    if canary.is_released:
        return f"{subject} is in a canary; all pods get it, and a failure still undoes it"
    if canary.is_blocked:
        return f"{subject} is in a canary that is blocked: {describe_block(canary, namespace)}"
    if canary.behind:
        return f"{subject} is in a canary that {describe_behind(canary, namespace)}"
    trying = [first for first in canary.first_pods if can_try(first) and first.step != Step.QUEUED]
    if not trying:
        return f"{subject} is in a canary that no pod has joined yet; pods {kept}"
    return f"{subject} is in a canary; one pod of {name_each(trying, namespace)} tries it, and the others {kept}"


def describe_policy(secret: Secret) -> str:
    """Say whether the writes of a secret get a canary without asking for one, and why."""
    if secret.always_canary is True:
        return "are tried in a canary, because of always-canary: yes"
    if secret.always_canary is False:
        return "go to all pods untried, because of always-canary: no"
    if secret.verified:
        return "are tried in a canary, because a workload has raftsafe.io/verify"
    return "go to all pods untried, because no workload of its namespace checks it with raftsafe.io/verify"


def describe_undone(version: int, why: str) -> str:
    """Introduce the store's sentence about an undo. For a user's undo, that has the verb already."""
    outcome = why if why.startswith(UNDONE_BY) else f"undone: {why}"
    return f"the canary of version {version} was {outcome}"


def _reason_for(namespace: str, canary: Canary, verdict: CanaryVerdict | None, *, foreign: bool) -> str:
    if namespace and verdict is None:
        return "`safe rollout status` shows the cause"
    failed_in = "" if verdict is None else verdict.namespace
    if namespace and failed_in not in ("", namespace):
        return "because of a pod in another namespace"
    if foreign and not failed_in:
        return "the cause is visible in the secret's namespace"
    return one_line(canary.why)


def is_proved(verdict: CanaryVerdict) -> bool:
    """Return whether a check or a probe has passed. A pod that has only kept running may fail with every request."""
    return any(proof.evidence in (Evidence.CHECK, Evidence.PROBE) for proof in verdict.proofs)


def can_try(first: FirstPod) -> bool:
    return first.way != Way.NONE and not first.obstacle


def describe_block(canary: Canary, namespace: str = "") -> str:
    """Say why a blocked canary waits for a user."""
    with_obstacle = [first for first in canary.first_pods if first.obstacle]
    blocking = [first for first in with_obstacle if first.is_required] or with_obstacle
    workloads = (CanaryWorkload(workload=first.workload, reason=first.obstacle) for first in blocking)
    return describe_workloads(workloads, namespace) or NO_PROOF


def describe_behind(canary: Canary, namespace: str = "") -> str:
    """Name the canary that comes first, in a sentence that lacks its subject."""
    other = "another namespace's secret" if is_foreign(canary.behind, namespace) else canary.behind
    return f"waits for the canary of {other}, which needs the same workload"


def describe_decision(secret: str) -> str:
    """Name the two commands that end a pause."""
    return f"to continue: `safe rollout resume {secret} --check COMMAND`; to go back: `safe rollout undo {secret}`"


def describe_way_out(secret: str) -> str:
    """Name the two commands that end a blocked canary."""
    return f"to deliver it untested: `safe rollout promote {secret}`; to go back: `safe rollout undo {secret}`"


def is_foreign(name: str, namespace: str = "") -> bool:
    """Return whether a name that begins with its namespace must not be shown."""
    own_namespace = name.partition("/")[0]
    return own_namespace == HIDDEN or namespace not in ("", own_namespace)


def name_pod(pod: str) -> str:
    return "a pod in another namespace" if is_foreign(pod) else pod


def name_workload(workload: str, namespace: str = "") -> str:
    """Turn namespace/Kind/name into "Kind namespace/name"."""
    if is_foreign(workload, namespace):
        return "a workload in another namespace"
    own_namespace, _, kind_and_name = workload.partition("/")
    kind, _, name = kind_and_name.partition("/")
    return f"{kind} {own_namespace}/{name}"


def name_workloads(workloads: Iterable[str], namespace: str = "") -> str:
    """Name every one of these workloads, as `name_workload` does."""
    return ", ".join(dict.fromkeys(name_workload(workload, namespace) for workload in workloads))


def name_each(first_pods: Iterable[FirstPod], namespace: str = "") -> str:
    """Name the first few workloads of a plan, to follow "one pod of"."""
    names = list(dict.fromkeys(name_workload(first.workload, namespace) for first in first_pods))
    named = output.few(names, MAX_WORKLOADS_SHOWN)
    return f"each of {named}" if len(names) > 1 else named


def describe_later_start(canary: Canary | None) -> str:
    """Say when a canary starts, or return "" unless it waits for that time."""
    if canary is None or not canary.not_before_ms or canary.not_before_ms <= time.time() * 1000:
        return ""
    return f"the canary does not start before {output.when(canary.not_before_ms)}"


def describe_blocking(pods: Sequence[str]) -> list[str]:
    """Say how to replace the pods (namespace/name) that a StatefulSet waits for, in one line for each namespace."""
    by_namespace: dict[str, list[str]] = {}
    for pod in pods:
        namespace, _, name = pod.partition("/")
        by_namespace.setdefault(namespace, []).append(name)
    hint = "hint: a StatefulSet replaces no pod while one is not Ready; delete those that need the new value to recover"
    return [f"{hint}: {delete_command(namespace, *names)}" for namespace, names in by_namespace.items()]


def describe_gap(reason: str) -> str:
    """Word a reason as a sentence that lacks its subject. One that only another release knows is printed as it is."""
    return GAPS[Gap(reason)] if reason in Gap else reason


def describe_workloads(workloads: Iterable[CanaryWorkload], namespace: str = "") -> str:
    """Say why workloads have not tried a version."""
    phrases = (f"{name_workload(each.workload, namespace)} {describe_gap(each.reason)}" for each in workloads)
    return output.few(list(dict.fromkeys(phrases)), MAX_WORKLOADS_SHOWN)


def describe_skipped(skipped: Sequence[CanaryWorkload], namespace: str = "") -> list[str]:
    """Return a line each about skipped workloads, unchecked ones, slow probes, and fields that no pod reads."""
    untried = [entry for entry in skipped if entry.reason not in (Gap.UNREAD, Gap.SLOW_PROBES, Gap.UNCHECKED)]
    workloads = describe_workloads(untried, namespace)
    unchecked = name_workloads((entry.workload for entry in skipped if entry.reason == Gap.UNCHECKED), namespace)
    slow = describe_workloads((entry for entry in skipped if entry.reason == Gap.SLOW_PROBES), namespace)
    fields = [entry.workload.rpartition("/")[2] for entry in skipped if entry.reason == Gap.UNREAD]
    unread = f"untried fields, which no pod is known to read: {output.few(fields, MAX_WORKLOADS_SHOWN)}"
    lines = (
        workloads and f"did not try it: {workloads}",
        unchecked and f"not checked: {unchecked}",
        slow and f"not proved: {slow}; keep the old value valid until those could have acted",
        unread if fields else "",
    )
    return list(filter(None, lines))


def describe_untried(version: int, no_canary: bool = False, verdict: CanaryVerdict | None = None) -> str:
    """Say why all pods get a version without proof, and who has decided that."""
    waiver = Waiver.NO_CANARY if no_canary else ""
    by = ""
    if verdict is not None:
        waiver = waiver or verdict.waiver
        by = verdict.by and f" by {one_line(verdict.by)}"
    if waiver in _WAIVERS:
        return f"version {version} goes to all pods {_WAIVERS[waiver].format(by=by)}"
    if version == 1:
        return "version 1 goes to all pods untested, because a first value has no canary"
    return f"version {version} goes to all pods without a complete test: no pod could test it, or it was promoted early"
