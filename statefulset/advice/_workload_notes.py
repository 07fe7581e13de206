"""Decides from a namespace's objects which workloads miss a write, and which grants reach none. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from node.model._documents import Document
from node.model._workload import template_path, workload_of
from sidecar.wire import names
from statefulset import output
from statefulset.advice._input_notes import Note
from statefulset.advice.near_misses import near_miss
from statefulset.kube import _secret_references, pod_status
from statefulset.kube._secret_references import dig

_MAX_NAMED: Final = 10


def secret_users(objects: Iterable[tuple[str, Document]]) -> dict[str, set[str]]:
    """Return the workloads that still need each Kubernetes Secret, by its full name. `objects` have their kinds.

    If a CronJob is not among them, the pod of its latest run stands for it, even after that has ended.
    """
    needs: dict[str, set[str]] = {}
    cron_jobs: set[str] = set()
    latest_runs: dict[str, tuple[str, set[str]]] = {}
    for kind, body in objects:
        metadata = body["metadata"]
        workload = workload_of(metadata if kind == "Pod" else {"name": metadata["name"]})
        title = f"{workload.kind if kind == 'Pod' else kind} {metadata['namespace']}/{workload.name}"
        if kind == "CronJob":
            cron_jobs.add(title)
        if _may_run(kind, body):
            needs.setdefault(title, set()).update(_needed_secrets(kind, body))
        if kind == "Pod" and workload.kind == "CronJob":
            run = metadata.get("creationTimestamp", ""), _needed_secrets(kind, body)
            latest_runs[title] = max(run, latest_runs.get(title, run), key=lambda each: each[0])
    users: dict[str, set[str]] = {}
    unlisted = [(title, needed) for title, (_, needed) in latest_runs.items() if title not in cron_jobs]
    for title, needed in (*needs.items(), *unlisted):
        for name in needed:
            users.setdefault(name, set()).add(title)
    return users


def _may_run(kind: str, body: Document) -> bool:
    """A CronJob stands for its Jobs."""
    if kind == "Pod":
        return not pod_status.ended(body) and not body["metadata"].get("deletionTimestamp")
    reached = {each["type"] for each in dig(body, "status", "conditions") or () if each["status"] == "True"}
    is_run = dig(body, "metadata", "ownerReferences", 0, "kind") == "CronJob"
    return kind != "Job" or (reached.isdisjoint({"Complete", "Failed"}) and not is_run)


def _needed_secrets(kind: str, body: Document) -> set[str]:
    """A pod has been through the webhook, so nothing in it will still be replaced."""
    template = body if kind == "Pod" else dig(body, *template_path(kind))
    replaced = []
    annotations, labels = (dig(template, "metadata", key) or {} for key in ("annotations", "labels"))
    if kind != "Pod" and (labels | annotations).get("raftsafe.io/inject", "false") != "false":
        replaced = annotations.get("raftsafe.io/replace-secrets", "").replace(",", " ").split()
    references = _secret_references.in_pod(dig(template, "spec") or {}, ())
    needed = (each.secret for each in references if each.use != "replaceable" or each.secret not in replaced)
    return set(names.qualified(needed, body["metadata"]["namespace"]))


def about_secret_users(name: str, users: Collection[str], *, has_applier: bool) -> Iterator[Note]:
    """Name the workloads that miss the changes of a secret, because they use the Kubernetes Secret."""
    harm = "changes in the store do not reach it"
    remedy = f"move them to the store as `safe doctor -n {name.partition('/')[0]}` describes"
    if has_applier:
        harm = "a rotation ends that login"
        remedy = f"{remedy}; the database itself may keep it"
    if users:
        text = f"the Kubernetes Secret {name} is still used by {output.few(sorted(users), _MAX_NAMED)}, and {harm}"
        yield Note("SecretStillUsed", f"{text}; {remedy}")


def about_accounts(
    name: str, grants: Iterable[str], accounts: Mapping[str, Collection[str]], *, are_all: bool = True
) -> Iterator[Note]:
    """Warn of the grants to service accounts that do not exist. `accounts` has the names in each known namespace.

    Unless those `are_all`, a grant gets a warning only if it resembles one of them.
    """
    for grant in grants:
        namespace, _, account = grant.partition("/")
        if namespace not in accounts or account == "*" or account in accounts[namespace]:
            continue
        meant = near_miss(account, accounts[namespace]) or _with_one_typo(account, accounts[namespace])
        if meant or are_all:
            why = "which does not exist" if are_all else "as which no pod runs"
            advice = f"did you mean {namespace}/{meant}?" if meant else "unless it is created later, check its name"
            yield Note("UnknownServiceAccount", f"{name} is granted to the service account {grant}, {why}; {advice}")


def _with_one_typo(typed: str, known: Iterable[str]) -> str:
    """Return a name from which `typed` differs in one letter or by a swap. Short names are never a near miss."""
    for name in sorted(known):
        differences = [pair for pair in zip(name, typed, strict=False) if pair[0] != pair[1]]
        is_slip = len(differences) == 1 or (len(differences) == 2 and sorted(name) == sorted(typed))
        if len(name) == len(typed) and is_slip and "".join(differences[0]).isalpha():
            return name
    return ""
