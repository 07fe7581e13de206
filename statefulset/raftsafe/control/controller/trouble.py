"""Finds the problems of pods, from their metadata and the receipts of their sidecars. Pure.

A *trouble* is one problem of one pod, and becomes an Event. It never reveals who else has a secret that the pod is
denied. A sidecar is reported as disconnected only if every store node has responded.

A *verdict* is the store's answer to whether a service account receives a secret, and why not.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.client import merge, rotations
from raftsafe.client.rollouts import notify_checks
from raftsafe.control.injector import restart, vault
from raftsafe.control.injector.admission import SYSTEM_NAMESPACES
from raftsafe.control.injector.annotations import PREFIX, SKIPPED, STATUS, PodDenied, asks_for_injection
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.pods import INIT
from raftsafe.kube import pod_status, pod_summary
from raftsafe.kube.pod_summary import pick
from raftsafe.model.api.answers import Secret, Sidecar, Verdict
from raftsafe.model.kube.workload import JOB_KINDS
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import reasons

SHORT_DELAY_SECONDS: Final = 45.0
"""How long a problem must last before it is reported. A pod, its secret and the grant are often created together."""
LONG_DELAY_SECONDS: Final = 180.0
"""The delay for problems that usually resolve themselves, such as a lost quorum or a reconnecting sidecar."""
MAX_EXPLAINED_SECRETS: Final = 3
"""How many of a pod's missing secrets the store is asked to explain. The rest are only counted."""
MODE: Final = f"{PREFIX}mode"

Metadata = Mapping[str, Any]


@dataclasses.dataclass(frozen=True, slots=True)
class Trouble:
    """A problem of one pod, or of another object that gets an Event."""

    namespace: str
    pod: str
    uid: str
    reason: str
    """The Event's reason: one word in CamelCase."""
    message: str
    delay_seconds: float = 0.0
    """How long the problem must last before it is reported."""
    account: str = ""
    """The pod's service account as `namespace/name`. It is set only if secrets are missing."""
    lacks: tuple[str, ...] = ()
    """The secrets that the pod lacks. If there are any, `with_verdicts` must supply the message."""
    optional: tuple[str, ...] = ()
    """The secrets in `lacks` that the pod runs without, unless they exist and only their grant is missing."""
    subject: str = ""
    """What the message is about. If this changes, the Event is updated at once."""


def not_injected(pods: Iterable[Metadata], own_namespace: str) -> Iterator[Trouble]:
    """Yield a trouble for each pod that asked for injection but has no sidecar, as when it predates the webhook.

    A pod with an invalid `inject` value is included, because the webhook would have denied it.
    """
    for metadata in pods:
        labels = metadata.get("labels") or {}
        annotations = metadata.get("annotations") or {}
        if (
            metadata["namespace"] in SYSTEM_NAMESPACES | {own_namespace}
            or INJECTED in labels
            or annotations.get(STATUS) == SKIPPED
            or metadata.get("deletionTimestamp")
        ):
            continue
        try:
            asks = asks_for_injection(labels, annotations)
        except PodDenied:
            asks = True
        if asks:
            yield _trouble_of(metadata, reasons.NOT_INJECTED)


def summary(metadata: Metadata) -> Metadata:
    """Reduce a pod's metadata to what `troubles_of_sidecars` and `cannot_follow` read, so that all pods fit in
    memory.
    """
    annotations = pod_summary.settings(metadata, (MODE, restart.NOTIFY, *vault.FETCH_ONCE_ANNOTATIONS))
    owners = pod_summary.controller(metadata) if _is_job(metadata) else {}
    return pick(metadata, ("namespace", "name", "uid", "deletionTimestamp")) | owners | {"annotations": annotations}


def _is_job(metadata: Metadata) -> bool:
    """Return whether the pod runs to completion, and so needs no restart."""
    return restart.owner(metadata)[0] in JOB_KINDS


def troubles_of_sidecars(
    pods: Iterable[Metadata],
    receipts: Iterable[Sidecar],
    stale: Collection[str],
    whole: bool,
    may_restart: Callable[[str], bool] = lambda _: True,
) -> Iterator[Trouble]:
    """Yield the troubles of injected pods, given the receipts from all nodes.

    `stale` names the stale nodes, and `whole` is true if every node has responded. `may_restart` returns whether
    safe-control may restart a namespace's workloads.
    """
    by_pod: dict[tuple[str, str], Sidecar] = {}
    for receipt in receipts:
        key = receipt.namespace, receipt.pod
        # A pod that has moved between store nodes has several receipts. The connected one is current.
        if receipt.connected or key not in by_pod:
            by_pod[key] = receipt
    for metadata in pods:
        if metadata.get("deletionTimestamp"):
            continue
        needs_restarts = restart.wants_restart(metadata.get("annotations")) and not _is_job(metadata)
        if needs_restarts and not may_restart(metadata["namespace"]):
            # This is not checked at admission. Denying the pod would turn an option that was forgotten in an upgrade
            # into an outage, and nobody sees the warnings of a Deployment's pods.
            yield _trouble_of(metadata, reasons.RESTARTS_OFF)
        pod_receipt = by_pod.get((metadata["namespace"], metadata["name"]))
        if pod_receipt is not None and pod_receipt.connected:
            yield from _troubles_of_sidecar(metadata, pod_receipt, stale)
        elif whole and _sidecar_keeps_running(metadata):
            yield _trouble_of(metadata, reasons.DISCONNECTED, LONG_DELAY_SECONDS)


def is_canary_wait(trouble: Trouble, waiting: Collection[str]) -> bool:
    """Return whether a trouble only says that a pod has no connection, and the pod's UID is among those `waiting`."""
    return trouble.uid in waiting and trouble.reason == reasons.event(reasons.DISCONNECTED)


def inits_without_connection(pods: Iterable[Metadata], receipts: Iterable[Sidecar]) -> set[tuple[str, str]]:
    """Return the namespace and name of each pod in mode init that is not connected. It may already have its files."""
    connected = {(receipt.namespace, receipt.pod) for receipt in receipts if receipt.connected}
    return {(pod["namespace"], pod["name"]) for pod in pods if not _sidecar_keeps_running(pod)} - connected


def still_fetching(pods: Iterable[Mapping[str, Any]], unconnected: Collection[tuple[str, str]]) -> Iterator[Trouble]:
    """Yield a trouble for each of the unconnected pods whose init container is running. `pods` include their status."""
    for pod in pods:
        metadata = pod["metadata"]
        if (metadata["namespace"], metadata["name"]) in unconnected and _is_fetching(pod):
            yield _trouble_of(metadata, reasons.DISCONNECTED, LONG_DELAY_SECONDS)


def _is_fetching(pod: Mapping[str, Any]) -> bool:
    names = (status.get("name", "") for status in (pod.get("status") or {}).get("initContainerStatuses") or ())
    # The name has a number at its end if one of the pod's own containers has the plain one.
    return any(name.startswith(INIT) and pod_status.is_container_running(pod, name) for name in names)


def cannot_follow(
    pods: Iterable[Metadata], receipts: Iterable[Sidecar], secrets: Iterable[Secret]
) -> Iterator[Trouble]:
    """Yield a trouble for each pod that blocks the rotations of a secret.

    A rotation with overlap keeps the old value until every pod uses the new one. A pod that reads the secret only at
    startup, and is not restarted automatically, makes it wait until somebody recreates the pod.
    """
    secret_by_pod = {
        (receipt.namespace, receipt.pod): name for receipt, name in rotations.cannot_follow(secrets, receipts)
    }
    for metadata in pods:
        if name := secret_by_pod.get((metadata["namespace"], metadata["name"])):
            message = f"this pod {rotations.CANNOT_FOLLOW.format(secret=name)}; {rotations.CANNOT_FOLLOW_REMEDY}"
            yield Trouble(*_pod_identity(metadata), "CannotFollowRotation", message)


def cannot_notify(pods: Iterable[Mapping[str, Any]], receipts: Iterable[Sidecar], now_ms: int) -> Iterator[Trouble]:
    """Report the pods whose application has started, and that a signal would not reach. `pods` include their status."""
    failing = {(receipt.namespace, receipt.pod): receipt for receipt in notify_checks.failing(receipts)}
    for pod in pods:
        namespace, name, uid = _pod_identity(pod["metadata"])
        receipt = failing.get((namespace, name))
        if receipt is not None and notify_checks.is_confirmed(receipt, pod, now_ms):
            message = f"the application cannot be notified when its secrets change: {receipt.notify_check}"
            yield Trouble(namespace, name, uid, "CannotNotify", message)


def _troubles_of_sidecar(metadata: Metadata, receipt: Sidecar, stale: Collection[str]) -> Iterator[Trouble]:
    """Yield the troubles that a connected sidecar's receipt shows."""
    optional = tuple(merge.absent_optional_secrets(receipt))
    if lacks := (*merge.missing_secrets(receipt), *optional):
        account = f"{receipt.namespace}/{receipt.serviceaccount}"
        # The message stays empty until `with_verdicts` supplies the store's explanation.
        yield Trouble(*_pod_identity(metadata), "SecretMissing", "", SHORT_DELAY_SECONDS, account, lacks, optional)
    if receipt.error in (reasons.NO_SPACE, reasons.WRITE_FAILED):
        yield _trouble_of(metadata, receipt.error, SHORT_DELAY_SECONDS)
    if receipt.render:
        yield _trouble_of(metadata, reasons.RENDER_FAILED, SHORT_DELAY_SECONDS, detail=receipt.render)
    if receipt.notify == RESTART_DUE:
        if not _is_job(metadata):
            yield _trouble_of(metadata, reasons.RESTART_DUE, LONG_DELAY_SECONDS)
    elif receipt.notify:
        yield _trouble_of(metadata, reasons.NOTIFY_FAILED, SHORT_DELAY_SECONDS, detail=receipt.notify)
    if (health_problem := merge.unhealthy_reason(receipt)) and not reasons.is_wait_for_room(health_problem):
        yield _trouble_of(metadata, reasons.NOT_WELL, SHORT_DELAY_SECONDS, detail=health_problem)
    if receipt.node in stale:
        yield _trouble_of(metadata, reasons.STALE, LONG_DELAY_SECONDS, node=receipt.node)


def _trouble_of(metadata: Metadata, code: str, delay_seconds: float = 0.0, **details: str) -> Trouble:
    """Return the trouble for a reason code, with `details` filled into its standard message."""
    namespace, pod, uid = _pod_identity(metadata)
    message = reasons.NOTES[code].format(namespace=namespace, pod=pod, **details)
    return Trouble(namespace, pod, uid, reasons.event(code), message, delay_seconds)


def _pod_identity(metadata: Metadata) -> tuple[str, str, str]:
    """Return the pod's namespace, name and UID."""
    return metadata["namespace"], metadata["name"], metadata.get("uid") or ""


def _sidecar_keeps_running(metadata: Metadata) -> bool:
    """Return whether the pod's sidecar keeps running. In mode init, it exits after fetching the files once."""
    annotations = metadata.get("annotations") or {}
    # Without a mode annotation, the annotations of Vault's injector may select mode init.
    mode: str = annotations.get(MODE, "init" if vault.may_fetch_once(annotations) else "")
    return mode.strip() != "init"


def with_verdicts(trouble: Trouble, verdicts: Sequence[Verdict]) -> Trouble | None:
    """Return the trouble with the reason and message from the store's verdicts on its first missing secrets. Return
    None if all are allowed, since their delivery is then only pending.
    """
    refused = [
        verdict
        for verdict in verdicts
        if not verdict.allowed and (verdict.secret not in trouble.optional or verdict.code == reasons.NOT_GRANTED)
    ]
    if not refused:
        return None
    sentences = [_describe_denial(verdict, trouble.account) for verdict in refused]
    if unexplained := len(set(trouble.lacks[len(verdicts) :]) - set(trouble.optional)):
        sentences.append(f"{unexplained} more")
    return dataclasses.replace(trouble, reason=reasons.event(refused[0].code), message="; ".join(sentences))


def _describe_denial(verdict: Verdict, account: str) -> str:
    """Describe a denial. For a missing grant, omit the store's detail, which reveals who else has the secret."""
    detail = f"it is not granted to {account}" if verdict.code == reasons.NOT_GRANTED else verdict.detail
    hint = f" ({verdict.hint})" if verdict.hint else ""
    return f"this pod does not receive {verdict.secret}: {detail}{hint}"
