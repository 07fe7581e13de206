"""Finds the workloads that are due for a restart, and what prevents one. Pure.

A sidecar reports in its *receipt* whether secrets that its application uses have changed since it started. The receipt
also shows whether a new pod could start: it cannot while a secret named in `secrets`, `env` or `render` is missing, or
a file cannot be rendered.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from raftsafe.client import merge
from raftsafe.control.injector.restart import NOTIFY, WORKLOADS, owner
from raftsafe.kube import pod_summary
from raftsafe.kube.pod_summary import pick
from raftsafe.model import shell
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube import workloads as workload_rules
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

RESTARTED_AT: Final = workload_rules.RESTARTED_AT
KUBECTL_RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
"""The annotation with which users restart a workload."""
_REVISION_LABEL: Final = "controller-revision-hash"
POD: Final = "Pod"
"""The workload kind used for a pod that has no controller."""
MAX_NAMED_SECRETS: Final = 3

Metadata = Mapping[str, Any]
Workload = tuple[str, str]
"""Kind and name."""


@dataclass
class Outdated:
    """The state of a workload whose pods need to be replaced."""

    pods: list[Metadata] = field(default_factory=list)
    """The pods that run with old values."""
    versions: dict[str, int] | None = None
    """The versions of the secrets that its pods rely on, or None if no pod can write its files."""
    mixed: bool = False
    """Whether those versions differ between pods."""
    cannot_start: str = ""
    """Why a new pod would not start, or "" if it would."""


def summary(pod: Metadata) -> Metadata:
    """Reduce a pod's metadata to what restarts depend on, so that all pods fit in memory."""
    annotations = pod_summary.settings(pod, (NOTIFY,))
    annotations |= _restart_marks(pod)
    identity = pick(pod, ("name", "uid", "creationTimestamp", "deletionTimestamp"))
    labels = pick(pod.get("labels"), (_REVISION_LABEL,))
    return identity | pod_summary.controller(pod) | {"annotations": annotations, "labels": labels}


def without(pods: Iterable[Metadata], excluded: Iterable[Metadata]) -> list[Metadata]:
    """Return the pods of one namespace that are not among `excluded`."""
    names = {pod["name"] for pod in excluded}
    return [pod for pod in pods if pod["name"] not in names]


def controller_of(pod: Metadata) -> Workload:
    """Return the pod's controller, or the pod itself if it has none."""
    kind, name = owner(pod)
    return (kind, name) if kind else (POD, pod["name"])


def outdated(
    pods: Iterable[Metadata],
    receipts: Mapping[str, Sidecar],
    workload: Callable[[Metadata], Workload] = controller_of,
    rejected: Container[str] = (),
    waiting: Container[str] = (),
) -> dict[Workload, Outdated]:
    """Return the workloads with a pod that asks for a restart, or that is in `rejected` because it started with an
    undone version. `receipts` holds those of connected sidecars, by pod name.

    `workload` returns the workload that a pod belongs to. A version is *undone* if its canary failed. The versions of
    the `waiting` secrets are left out, because a restart for another secret cannot wait until those are the same.
    """
    workloads: dict[Workload, Outdated] = {}
    for pod in pods:
        receipt = receipts.get(pod["name"])
        if receipt is None or pod.get("deletionTimestamp"):
            continue
        state = workloads.setdefault(workload(pod), Outdated())
        state.cannot_start = state.cannot_start or cannot_start(receipt)
        if receipt.notify == RESTART_DUE or pod["name"] in rejected:
            state.pods.append(pod)
        if receipt.error not in (reasons.NO_SPACE, reasons.WRITE_FAILED):  # such a pod is not waited for
            state.versions = state.versions or {}
            for name, version in merge.relied_on(receipt).items():
                if name in waiting:
                    continue
                first_seen = state.versions.setdefault(name, version)
                if version != first_seen:
                    state.mixed = True
                    break
    for state in workloads.values():
        if state.versions is None:
            state.cannot_start = state.cannot_start or "none of its pods can write the current files"
    return {key: state for key, state in workloads.items() if state.pods}


def cannot_start(receipt: Sidecar) -> str:
    """Return why a new pod like this one would not start, or "" if it would."""
    missing = merge.missing_secrets(receipt)
    is_starting = not (receipt.index or receipt.error or receipt.denied)  # it has yet to write its first files
    if missing and not is_starting:
        return f"they would wait for {output.few(sorted(missing), MAX_NAMED_SECRETS)}"
    return receipt.render or (receipt.error if receipt.error == reasons.RENDER_FAILED else "")


def unsupported(kind: str, name: str) -> str:
    """Return why workloads of this kind are not restarted and what to do instead, or "" if they are."""
    if kind in WORKLOADS:
        return ""
    if kind == POD:
        return "no workload would replace this pod; recreate it"
    if kind == "Job":
        return "its pod has a value that does not work; delete the pod, or wait for the next run, which gets a new one"
    if kind == "Rollout":
        return f"safe-control does not restart an Argo Rollout; run `kubectl argo rollouts restart {shell.names(name)}`"
    return f"safe-control restarts only {', '.join(WORKLOADS)}; delete the pods of this {kind}"


def restarted_at(spec: Mapping[str, Any]) -> str | None:
    """Return the annotation of a workload's pod template, or None if it was never restarted."""
    return workload_rules.restarted_at(spec["template"])


def moment_of(pod: Metadata) -> str | None:
    """Return the annotation that a pod has from its template, or None if that was never restarted."""
    return workload_rules.restart_mark((pod.get("annotations") or {}).get(RESTARTED_AT))


def has_template_of(document: Mapping[str, Any], pod: Metadata) -> bool:
    """Return False if the pod's own metadata shows that its workload has got another template since it was created.

    That is so after any restart, and after any release of a StatefulSet.
    """
    revision = (document.get("status") or {}).get("updateRevision")
    if revision and (pod.get("labels") or {}).get(_REVISION_LABEL, revision) != revision:
        return False
    return _restart_marks(pod) == _restart_marks(document["spec"]["template"].get("metadata") or {})


def _restart_marks(metadata: Metadata) -> dict[str, str | None]:
    moments = pick(metadata.get("annotations"), (RESTARTED_AT, KUBECTL_RESTARTED_AT))
    return {key: workload_rules.restart_mark(moment) for key, moment in moments.items()}
