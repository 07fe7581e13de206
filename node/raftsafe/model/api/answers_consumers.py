"""Declares the response that says what Kubernetes shows of the workloads that use a secret."""

from typing import Annotated, Final

from raftsafe.model.api.answers import HIDDEN, Answer, doc, one_of
from raftsafe.model.kube.cut_off import CAUSES
lazy from raftsafe.model.field_changes import Reading

HIDDEN_NOT_REPLACED: Final = "it is paused, or its update strategy keeps its pods"
"""Replaces `not_replaced`, which can name the workload."""


class Consumer(Answer, frozen=True, kw_only=True):
    """A pod that is granted a secret and requests it, or a workload without pods whose pods would."""

    namespace: Annotated[str, doc(f"{HIDDEN} if you may not see it; its names are then placeholders.")]
    pod: Annotated[str, doc("Empty for a CronJob itself, or a workload without pods.")] = ""
    kind: Annotated[str, doc("The kind of its workload; Pod if it has none.")]
    workload: str
    notify_kind: Annotated[str, doc("none, signal, http or restart.")] = "none"
    verifies: bool = False
    pinned: Annotated[bool, doc("Its application reads the secret only at startup.")] = False
    init: Annotated[bool, doc("It has only an init container.")] = False
    has_probe: Annotated[bool, doc("Its application has a readiness or startup probe.")] = False
    may_restart: Annotated[bool, doc("false: it asks for restarts, but safe-control lacks the permission.")] = True
    not_replaced: Annotated[str, doc("Why a restart of its workload would keep it; empty if it would not.")] = ""
    started_with_value: Annotated[bool, doc("It was created after the newest version became that of all pods.")] = False
    leaving: Annotated[bool, doc("It is terminating, or has completed.")] = False
    ready: Annotated[bool | None, doc("null if it has no status.")] = None
    probes_only_port: Annotated[bool, doc("Its readiness and startup probes only open a TCP connection.")] = False
    serviceaccount: Annotated[str, doc("The service account of the pod.")] = ""
    if_disconnected: Annotated[
        str, one_of("", *CAUSES, description="The cause if no node serves this pod; empty if it needs no connection.")
    ] = ""
    named_fields: Annotated[tuple[str, ...], doc("The fields that it refers to by name.")] = ()
    gets_all_fields: Annotated[bool, doc("false: it is assumed to read only named_fields.")] = True
    pending: Annotated[bool, doc("Its application has not started, or it is a workload that lacks its pods.")] = False
    blocks_update: Annotated[bool, doc("It is not Ready, so its StatefulSet replaces no pod.")] = False
    stops_all_pods: Annotated[bool, doc("Its workload has one pod, and stops it before a new one is Ready.")] = False
    checks_in_container: Annotated[bool, doc("Its `verify` names an init container.")] = False

    @property
    def group(self) -> str:
        """namespace/Kind/name of its workload, as a canary's plan names it."""
        if self.kind == "Pod" and self.serviceaccount:
            return f"{self.namespace}/ServiceAccount/{self.serviceaccount}"
        return f"{self.namespace}/{self.kind}/{self.workload}"

    @property
    def reading(self) -> Reading:
        return Reading(frozenset(self.named_fields), self.gets_all_fields)


class Consumers(Answer, frozen=True, kw_only=True):
    consumers: tuple[Consumer, ...] = ()
    idle_accounts: Annotated[
        tuple[str, ...], doc("The service accounts that are granted the secret by name, and have no consumer.")
    ] = ()
    error: Annotated[str, doc("Why the list is incomplete; empty if it is complete.")] = ""
