"""Merges the responses of several store nodes, because each node knows only the pods that it serves.

A member that did not respond is *absent*. A rollout is not complete while a member is absent, unless its pods are
accounted for: by the list that it gave to the other members, or by Kubernetes (rollouts/census.py).

A node reports a pod as a `Sidecar` (all its secrets) or as a `Standing` (one secret, with a `reason` if the pod is not
up to date). In a `Sidecar`, `want` is the secrets that it requests, `named` those that its variables and files refer
to, and `placed` the versions in its files. A secret is *pinned* if the application reads it only at startup. A *canary*
gives a new version to a few pods first. An *applier* is a workload that must confirm a new version before the others
get it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftsafe.client.decoding import amended, to_json
from raftsafe.client.failures import unavailable
from raftsafe.client.http import Answer
from raftsafe.client.retries import Failure, Stop
from raftsafe.model.api.answers import (
    HIDDEN,
    Applying,
    Canary,
    CanaryVerdict,
    CanaryWorkload,
    FirstPod,
    LostMember,
    Pause,
    Pod,
    Secret,
    Sidecar,
    Standing,
)
from raftsafe.model.api.answers import Rollout as NodeRollout
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

Key = tuple[str, str, str]


def key(pod: Pod) -> Key:
    """Return what identifies a pod across the reports of different nodes."""
    return pod.namespace, pod.pod, pod.serviceaccount


def full_name(pod: Pod) -> str:
    return f"{pod.namespace}/{pod.pod}"


def few_pods(names: Sequence[str], most: int) -> str:
    """List the first `most` of these pod names, and count the pods whose names the store hides."""
    shown = [name for name in names if not name.startswith(HIDDEN)]
    hidden = len(names) - len(shown)
    return ", ".join(filter(None, (output.few(shown, most), f"{hidden} in other namespaces" if hidden else "")))


def split[Data](results: Sequence[Answer[Data] | Failure]) -> tuple[list[Answer[Data]], list[Failure]]:
    """Separate the answers from the failures. Raises ClientError (unavailable) if there is no answer."""
    answers = [result for result in results if isinstance(result, Answer)]
    failures = [result for result in results if not isinstance(result, Answer)]
    if not answers:
        raise unavailable(Stop(tuple(failures)))
    return answers, failures


def unreachable(failures: Sequence[Failure]) -> list[dict[str, str]]:
    """Describe the servers that did not respond, for --json."""
    return [{"server": failure.server, "code": failure.code, "message": failure.message} for failure in failures]


def sidecars[Report: (Sidecar, Standing)](receipts: Iterable[Report]) -> list[Report]:
    """Choose one report for each pod, and return them sorted by pod.

    A connected pod's report wins over a node's record of a disconnected one. Among connected ones, a report with a
    reason for being behind wins, then one with pinned secrets. The newest report breaks ties.
    """
    best = {key(item): item for item in sorted(receipts, key=_preference)}
    return [best[pod_key] for pod_key in sorted(best)]


def _preference(item: Sidecar | Standing) -> tuple[bool, bool, bool, int]:
    """Return the sort key by which `sidecars` prefers one report of a pod to another. The highest wins."""
    is_connected = item.connected
    is_behind = isinstance(item, Standing) and bool(item.reason)
    return is_connected, is_connected and is_behind, is_connected and bool(item.pinned), item.since_ms


def lowest_current_version(secret: Secret | NodeRollout) -> int:
    """Return the lowest version that an up-to-date pod may have.

    While a canary runs or a change waits for its applier, that is the previous version.
    """
    if isinstance(secret, Secret) and secret.applying and secret.applying.released != secret.version:
        return secret.applying.released
    return secret.canary.before if secret.canary and secret.canary.state == "running" else secret.version


def missing_secrets(receipt: Sidecar) -> list[str]:
    """Return the secrets that a sidecar requires and does not have."""
    return sorted({*receipt.want, *(receipt.missing or ())} - set(receipt.optional) - receipt.placed.keys())


def has_no_secret(receipt: Sidecar) -> bool:
    """Return whether a pod asks for whatever it is granted, and has got nothing."""
    names_some = receipt.want or receipt.named or receipt.missing
    has_other_cause = receipt.error or receipt.former
    return not (receipt.placed or names_some or has_other_cause)


def absent_optional_secrets(receipt: Sidecar) -> list[str]:
    """Return the secrets that a pod runs without. That is a problem only if one exists, and is not granted to it."""
    return sorted(set(receipt.optional) - receipt.placed.keys())


def uses(receipt: Sidecar, secret: str) -> bool:
    """Return whether an application would use a secret if it were granted. A pod that names no secret may use any."""
    named = receipt.want or receipt.named
    return not named or secret in named


def relied_on(receipt: Sidecar) -> dict[str, int]:
    """Return the delivered version of each secret that the pod names or that is in the pod's namespace."""
    named = {*receipt.want, *receipt.named}
    own = f"{receipt.namespace}/"
    return {name: version for name, version in receipt.placed.items() if name in named or name.startswith(own)}


def unhealthy_reason(receipt: Sidecar) -> str:
    """Return why an application is unhealthy, or "" if it is healthy or the render or notify error says the same."""
    return "" if receipt.unwell in (receipt.render, receipt.notify) else receipt.unwell or ""


@dataclass(frozen=True)
class Rollout:
    """The progress of the newest version of a secret across all pods."""

    name: str
    version: int
    pods: Sequence[Standing]
    """One report for each pod with a sidecar."""
    absent: Sequence[str]
    """The members that did not respond."""
    failures: Sequence[Failure] = field(default=())
    canary: Canary | None = None
    """The canary that is running or was undone, if any."""
    init_pods: Sequence[Standing] = ()
    """The pods with only an init container. The store cannot tell whether they are still running."""
    untried: bool = False
    """Whether the version went to all pods without the canary that it should have had."""
    stale: bool = False
    """Whether every node that responded is stale."""
    accounted: bool = False
    """Whether `pods` includes every running pod that uses the secret, according to Kubernetes."""
    obstacle: str = ""
    """Why the pods could not be compared with those in Kubernetes."""
    listed: Sequence[str] = ()
    """The absent members whose last pod list is known. Those pods are included in `pods` until they reconnect."""
    away: Mapping[Key, str] = field(default_factory=dict)
    """The NotReady Kubernetes node of each disconnected pod that is on one. Such a pod is *stranded*."""
    verdict: CanaryVerdict | None = None
    """How the canary of the newest version has ended, or that of the undone version which it replaces."""
    skipped: Sequence[CanaryWorkload] = ()
    """The workloads that the canary of this version has left out."""
    applying: Applying | None = None
    """The wait for the applier, if there is one."""
    restarting: Sequence[str] = ()
    """The pods that safe-control is going to replace, and their replacements until those are Ready."""
    not_restarted: Mapping[str, str] = field(default_factory=dict)
    """Why each other pod that asks for a restart gets none, by namespace/name."""
    unlisted: str = ""
    """Why neither the store nor the user could list the running pods, so that a cut-off one may be missing."""
    unstarted: Sequence[str] = ()
    """The pods and workloads that are to use the secret, if none of them has started."""
    refused: Sequence[Standing] = ()
    """The pods that ask for the secret in vain, if it is granted only to service accounts that have no pod."""
    is_granted: bool = True
    """False if the secret is known to be granted to nobody."""
    pause: Pause | None = None
    """The pods at which a paused canary has stopped; None until it has a plan."""
    unproved: Sequence[str] = ()
    """After a canary has passed: a line for each way in which a wrong value could have passed it too."""
    restarting_workloads: Sequence[str] = ()
    """The workloads of `restarting` that are known, as namespace/Kind/name."""
    blocking: Sequence[str] = ()
    """The pods of `restarting` that are not Ready, and so keep their StatefulSet from replacing any."""
    no_canary: bool = False
    """Whether the version is `untried` because its writer has skipped the canary."""

    @property
    def awaits_applier(self) -> bool:
        """Whether applications do not get the newest version, because the applier has not confirmed it."""
        return self.applying is not None and self.applying.released != self.version

    def stranded_on(self, pod: Standing) -> str:
        """Return the NotReady Kubernetes node of a disconnected pod, or "" for any other pod."""
        return self.away.get(key(pod), "")

    @property
    def has_gaps(self) -> bool:
        """Whether the nodes alone cannot account for every pod."""
        return bool(self.absent) or not all(pod.connected for pod in self.pods)

    @property
    def unasked(self) -> Sequence[str]:
        """The members that may serve pods which are not among `pods`."""
        return () if self.accounted else [node for node in self.absent if node not in self.listed]

    @property
    def orphans(self) -> list[Standing]:
        """The pods that an absent member served and that have not reconnected, unless they are stranded."""
        return [pod for pod in self.pods if pod.node in self.absent and not self.stranded_on(pod)]

    @property
    def stranded(self) -> list[Standing]:
        """The pods on NotReady Kubernetes nodes that are not known to have the newest version."""
        # Leave out the pods that do not have the secret and are not going to get it.
        recipients = (pod for pod in self.pods if pod.version or pod.reason not in reasons.NOT_WAITED_FOR)
        return [pod for pod in recipients if self.stranded_on(pod) and (pod.version or 0) < self.version]

    @property
    def silent(self) -> list[Standing]:
        """The other disconnected pods that are not waited for, and are not known to have the newest version."""
        recipients = (pod for pod in self.pods if not pod.connected and pod.reason not in reasons.NOT_WAITED_FOR)
        behind = (pod for pod in recipients if (pod.version or 0) < self.version)
        return [pod for pod in behind if not (pod.counts or self.stranded_on(pod) or pod.node in self.absent)]

    @property
    def counted(self) -> list[Standing]:
        """The pods that the rollout waits for."""
        return [pod for pod in self.pods if pod.counts]

    @property
    def unused(self) -> bool:
        """Whether no pod has the secret or is going to get it."""
        refused = all(pod.reason == reasons.NOT_GRANTED and pod.version is None for pod in self.pods)
        return refused and not self.init_pods and not self.unasked

    @property
    def current(self) -> int:
        """How many counted pods are up to date. During a canary, the pods outside it need only the old version."""
        return sum(1 for pod in self.counted if not pod.reason)

    @property
    def with_newest(self) -> int:
        """How many counted pods have the newest version."""
        return sum(1 for pod in self.counted if not pod.reason and (not self.tried or pod.version == self.version))

    @property
    def outdated(self) -> list[Standing]:
        """The pods whose application uses a different version than their files have, until it restarts."""
        return [pod for pod in self.pods if pod.pinned and pod.version not in (None, pod.in_use)]

    @property
    def locked_out(self) -> list[Standing]:
        """The pods whose login has ended, and that wait for safe-control to restart their workload."""
        return [pod for pod in self.counted if pod.login_ended and pod.tries_at_startup]

    @property
    def _vouching(self) -> list[Standing]:
        """The pods whose `verify` check judges the newest version, once all pods get that.

        Another team's check may not use the secret at all, so it counts only if the owner has none.
        """
        if self.tried or self.awaits_applier:
            return []
        checking = [pod for pod in self.counted if _checks_version(pod, self.version)]
        appliers = [pod for pod in checking if pod.outside_canary]
        applications = [pod for pod in checking if not pod.outside_canary]
        own = [pod for pod in applications if self.name.startswith(f"{pod.namespace}/")]
        return appliers + (own or applications)

    @property
    def unchecked(self) -> list[Standing]:
        """The applications whose check has no result for the newest version yet."""
        return [pod for pod in self._vouching if not pod.outside_canary and (pod.well is None or pod.is_checking)]

    @property
    def failing(self) -> list[Standing]:
        """The pods that fail their check with the newest version."""
        return [pod for pod in self._vouching if pod.well is False and not pod.is_checking]

    @property
    def is_refused(self) -> bool:
        """Whether pods ask for the secret, and it is certain that none of them will get it."""
        return bool(self.refused) and not (self.unlisted or self.tried or self.awaits_applier)

    @property
    def blocking_pods(self) -> list[str]:
        """The pods that a StatefulSet waits for, in a canary or a restart, as namespace/name."""
        blocked = (first for first in self.first_pods if first.blocking_pod and first.namespace != HIDDEN)
        return [*self.blocking, *(first.blocking_pod for first in blocked)]

    @property
    def first_pods(self) -> Sequence[FirstPod]:
        """The plan of the running canary; empty until the leader has stored it."""
        return self.canary.first_pods if self.canary is not None and self.tried and self.canary.is_planned else ()

    @property
    def is_blocked(self) -> bool:
        """Whether the canary cannot prove the version, and waits for a user. A pause does that in any case."""
        return self.canary is not None and self.tried and self.canary.is_blocked and not self.is_paused

    @property
    def tried(self) -> bool:
        """Whether a canary is running: a few pods try the newest version, and the others keep the previous one."""
        return self.canary is not None and self.canary.state == "running"

    @property
    def is_paused(self) -> bool:
        """Whether the canary stops at its first pods until somebody resumes it."""
        return self.canary is not None and self.canary.is_paused

    @property
    def undone(self) -> bool:
        """Whether the last canary was undone."""
        return self.canary is not None and self.canary.state == "undone"

    @property
    def complete(self) -> bool:
        """Whether every counted pod is up to date, no pod can be missing from the list, and nothing delays it.

        `current` alone does not say so, because it also counts the pods that keep the previous version during a canary.
        """
        is_waiting = self.unasked or self.tried or self.awaits_applier or self.locked_out or self.restarting
        is_unproved = self.unlisted or self.unstarted or self.refused
        return self.current == len(self.counted) and not (is_waiting or is_unproved)

    @property
    def expired(self) -> bool:
        """Whether the secret has expired, so that waiting is pointless.

        This is false during a canary, because the new version has its own validity window.
        """
        expired = [pod.reason == reasons.EXPIRED for pod in self.counted]
        if self.applying is not None and self.awaits_applier:  # the released version has its own window too
            has_applier = any(pod.outside_canary for pod in self.counted)
            return has_applier and all(expired) and not self.applying.released
        return not self.tried and any(expired)

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "version": self.version,
            "complete": self.complete,
            "current": self.current,
            "total": len(self.counted),
            "pods": [pod_json(pod, self.stranded_on(pod)) for pod in self.pods],
            "init_pods": [to_json(pod) for pod in self.init_pods],
            "untried": self.untried,
            "skipped": [to_json(workload) for workload in self.skipped],
            "unproved": self.unproved,
            "restarting": self.restarting,
            "blocking_pods": self.blocking_pods,
            "not_restarted": self.not_restarted,
            "absent": self.absent,
            "unaccounted": self.unasked,
            "stranded": [full_name(pod) for pod in self.stranded],
            "unreachable": unreachable(self.failures),
            **({} if self.applying is None else {"applying": to_json(self.applying)}),
            **({} if self.canary is None else {"canary": to_json(self.canary)}),
            **({} if self.verdict is None else {"verdict": to_json(self.verdict)}),
            **({} if self.pause is None else {"pause": to_json(self.pause)}),
        }


def _checks_version(pod: Standing, version: int) -> bool:
    used_version = pod.in_use if pod.pinned else pod.version
    has_other_problem = bool(pod.reason) or pod.notification_failed
    is_bystander = pod.outside_canary and pod.pinned
    return pod.connected and pod.verifies and used_version == version and not (is_bystander or has_other_problem)


def pod_json(pod: Pod, stranded_on: str) -> dict[str, Any]:
    """Convert a pod's report for --json, adding its NotReady Kubernetes node if it is stranded."""
    return to_json(pod) | ({"stranded_on": stranded_on} if stranded_on else {})


def rollout(answers: Sequence[NodeRollout], failures: Sequence[Failure] = ()) -> Rollout:
    """Merge the responses of one or more nodes, adding the last known pods of the members that did not respond."""
    newest = max(answers, key=lambda answer: (answer.version, answer.index))
    members = {member for answer in answers for member in answer.members}
    absent = sorted(members - {answer.node for answer in answers})
    last_pod_lists = _absent_members_pods(answers, absent)
    # The pods that an absent member last served.
    orphans = [
        amended(pod, detail=f"{node} served it") for node, member in last_pod_lists.items() for pod in member.pods
    ]
    pods = [*_marked_if_behind(answers, newest), *(pod for pod in orphans if not pod.init)]
    init_pods = [pod for answer in answers for pod in answer.init_pods]
    init_pods += [amended(pod, version=0) for pod in orphans if pod.init]  # 0: the version that it read is unknown
    return Rollout(
        name=answers[0].name,
        version=newest.version,
        pods=sidecars(pods),
        absent=absent,
        failures=failures,
        canary=newest.canary,
        init_pods=sidecars(init_pods),
        untried=newest.untried,
        no_canary=bool(newest.no_canary),
        applying=newest.applying or None,
        verdict=newest.verdict or None,
        skipped=newest.skipped,
        stale=all(answer.stale for answer in answers),
        listed=sorted(last_pod_lists),
        pause=newest.pause or None,
    )


def _marked_if_behind(answers: Sequence[NodeRollout], newest: NodeRollout) -> Iterator[Standing]:
    """Yield every reported pod, adding a reason to those that are behind without their node knowing it.

    A node that lacks the newest version considers its pods up to date. A pod outside a running canary is not behind.
    """
    lowest_version = lowest_current_version(newest)
    stale_nodes = {answer.node for answer in answers if answer.stale}
    for answer in answers:
        for pod in answer.pods:
            expected = newest.version if pod.in_canary else lowest_version
            if pod.reason or (pod.version or 0) >= expected:
                yield pod
            elif not pod.connected:
                yield amended(pod, reason=reasons.DISCONNECTED)
            else:
                yield amended(pod, reason=reasons.STALE if pod.node in stale_nodes else reasons.POD_BEHIND)


def _absent_members_pods(answers: Sequence[NodeRollout], absent: Sequence[str]) -> dict[str, LostMember]:
    """Return, for each absent member, the most recent list of its pods that another node has.

    Stale nodes are ignored: without a quorum, they know neither that list nor the newest version.
    """
    reports = [member for answer in answers if not answer.stale for member in answer.lost]
    return {
        member.node: member for member in sorted(reports, key=lambda member: member.since_ms) if member.node in absent
    }
