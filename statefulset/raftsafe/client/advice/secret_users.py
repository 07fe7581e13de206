"""Finds the workloads that still use a Kubernetes Secret. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass

from raftsafe.kube import pod_status, secret_references
from raftsafe.kube.secret_references import dig
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pods import listed_for_replacement
from raftsafe.model.kube.workload import template_path, workload_of
from raftsafe.sidecar.wire import names


@dataclass(frozen=True)
class _Run:
    """A pod of a CronJob."""

    created: str
    """In RFC 3339 and UTC, which sorts as text."""
    secrets: set[str]


def find(objects: Iterable[tuple[str, Document]]) -> dict[str, set[str]]:
    """Return the workloads that still need each Kubernetes Secret, by its full name. `objects` have their kinds.

    If a CronJob is not among them, the pod of its latest run stands for it, even after that has ended.
    """
    needs: dict[str, set[str]] = {}
    listed_cron_jobs: set[str] = set()
    latest_runs: dict[str, _Run] = {}
    for kind, body in objects:
        metadata = body["metadata"]
        title = _workload_title(kind, metadata)
        if _may_run(kind, body):
            needs.setdefault(title, set()).update(_needed_secrets(kind, body))
        if kind == "CronJob":
            listed_cron_jobs.add(title)
        elif kind == "Pod" and workload_of(metadata).kind == "CronJob":
            run = _Run(metadata.get("creationTimestamp", ""), _needed_secrets(kind, body))
            if title not in latest_runs or run.created >= latest_runs[title].created:
                latest_runs[title] = run

    for title, run in latest_runs.items():
        if title not in listed_cron_jobs:
            needs.setdefault(title, set()).update(run.secrets)

    users: dict[str, set[str]] = {}
    for title, secrets in needs.items():
        for name in secrets:
            users.setdefault(name, set()).add(title)
    return users


def _workload_title(kind: str, metadata: Document) -> str:
    """Return a title such as "Deployment shop/web". A pod has that of its workload, so that the two count once."""
    if kind == "Pod":
        workload = workload_of(metadata)
        kind = workload.kind
    else:
        workload = workload_of({"name": metadata["name"]})
    return f"{kind} {metadata['namespace']}/{workload.name}"


def _may_run(kind: str, body: Document) -> bool:
    """Return whether the object runs now, or can start pods later."""
    if kind == "Pod":
        return not pod_status.ended(body) and not body["metadata"].get("deletionTimestamp")
    if kind != "Job":
        return True
    if dig(body, "metadata", "ownerReferences", 0, "kind") == "CronJob":
        return False  # the CronJob stands for its Jobs
    conditions = dig(body, "status", "conditions") or ()
    reached = {condition["type"] for condition in conditions if condition["status"] == "True"}
    return reached.isdisjoint({"Complete", "Failed"})


def _needed_secrets(kind: str, body: Document) -> set[str]:
    """Return the full names of the Kubernetes Secrets that the object refers to, unless the store replaces them."""
    if kind == "Pod":
        template = body
        replaced = []  # a pod has been through the webhook, so nothing in it will still be replaced
    else:
        template = dig(body, *template_path(kind))
        replaced = _replaced_secrets(template)

    needed = []
    for reference in secret_references.in_pod(dig(template, "spec") or {}, ()):
        is_replaced = reference.use == "replaceable" and reference.secret in replaced
        if not is_replaced:
            needed.append(reference.secret)
    return set(names.qualified(needed, body["metadata"]["namespace"]))


def _replaced_secrets(template: Document) -> list[str]:
    """Return the Secrets that the webhook will replace in the pods of this template."""
    annotations = dig(template, "metadata", "annotations") or {}
    labels = dig(template, "metadata", "labels") or {}
    if (labels | annotations).get("raftsafe.io/inject", "false") == "false":
        return []
    return listed_for_replacement(annotations.get("raftsafe.io/replace-secrets", ""))
