"""Before an upgrade, works out what the webhook of this version will do with the next pods of each workload."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from raftsafe.cli.doctor.facts import NextPods, Node, Unknown
from raftsafe.control.injector import admission, merge, needs, vault
from raftsafe.control.injector.annotations import INJECT, PREFIX, PodDenied
from raftsafe.control.injector.patch import INJECTED
from raftsafe.kube.budget import Budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pod import decode
from raftsafe.model.levels import Level
from raftsafe.sidecar.wire import names

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "CronJob")


def next_pods(
    api: Api, nodes: Sequence[Node] | Unknown, budget: Budget, *, vault_json: bool = False
) -> list[NextPods] | Unknown:
    """Return the workloads for which something changes, or none if no node is known to be of an older release.

    `vault_json` is the webhook's setting SAFE_VAULT_JSON.
    """
    if not _has_older_node(nodes):
        return []
    try:
        found = filter(None, (_next_pods_of(*each, vault_json) for each in _templates(api)))
        return [each for each in found if budget.admits("upgrade", each.namespace, each)]
    except ForbiddenError:
        return Unknown("you may not list the workloads and pods of all namespaces", refused=True)
    except UnavailableError as error:
        return Unknown(str(error), unavailable=True)


def roles_losing_reveal(api: Api, nodes: Sequence[Node] | Unknown) -> list[Document] | Unknown:
    """Return the metadata of the roles that name safesecrets/value, but lack the verb that strict reveal requires."""
    if not _has_older_node(nodes):
        return []
    try:
        roles = (role for kind in (kube_paths.CLUSTER_ROLES, kube_paths.ROLES) for role in api.items(kind.everywhere()))
        return [role["metadata"] for role in roles if _loses_reveal(role.get("rules") or ())]
    except ForbiddenError:
        return Unknown("you may not list the roles of all namespaces", refused=True)
    except UnavailableError as error:
        return Unknown(str(error), unavailable=True)


def _loses_reveal(rules: Sequence[Document]) -> bool:
    verbs = {verb for rule in rules if "safesecrets/value" in rule.get("resources", ()) for verb in rule["verbs"]}
    return "get" in verbs and verbs.isdisjoint({"create", "*"})


def _has_older_node(nodes: Sequence[Node] | Unknown) -> bool:
    statuses = () if isinstance(nodes, Unknown) else (node.status for node in nodes if node.status)
    return any(status.newest_level < Level.PLANS for status in statuses)


def _templates(api: Api) -> Iterator[tuple[str, str, Document]]:
    """Yield the title, namespace and pod template of each workload. A pod stands for the template of any other kind."""
    seen = set()
    for kind in _KINDS:
        for workload in api.items(kube_paths.workloads(kind).everywhere(), limit="100"):
            metadata = workload["metadata"]
            title = f"{kind} {metadata['namespace']}/{metadata['name']}"
            seen.add(title)
            owner = workload["spec"].get("jobTemplate") or workload
            yield title, metadata["namespace"], owner["spec"]["template"]
    for listed in api.items(kube_paths.PODS.everywhere(), labelSelector=INJECTED, limit="100"):
        pod = decode(listed)
        title = f"{pod.metadata.workload.kind} {pod.metadata.namespace}/{pod.metadata.workload.name}"
        if title not in seen and not pod.status.has_ended:
            seen.add(title)
            yield title, pod.metadata.namespace, listed


def _next_pods_of(title: str, namespace: str, template: Document, vault_json: bool) -> NextPods | None:
    if namespace in admission.SYSTEM_NAMESPACES:
        return None
    pods = NextPods(title, namespace, decode(template).spec.account)
    try:
        return _predict(pods, template, vault_json)
    except ModuleNotFoundError:
        return replace(pods, needs_jinja=True)


def _predict(pods: NextPods, template: Document, vault_json: bool) -> NextPods | None:
    """Return None if the pods are admitted, and get the same secrets as before."""
    pod = decode(template)
    namespace = pods.namespace
    annotations = pod.metadata.annotations
    if denial := admission.denial(template, namespace, vault_json):
        return replace(pods, denial=denial)
    if (pod.metadata.labels | annotations).get(INJECT) != "true":
        return None
    vault_switch = annotations.get(f"{vault.VAULT}agent-inject", "")
    if vault_switch != "true" and vault_switch.strip() in vault.TRUE:
        return replace(pods, has_only_vault_files=True)
    if annotations.get(f"{PREFIX}secrets", "").strip():
        return None
    try:
        translated = vault.translate(annotations, namespace, always_json=vault_json)
        written, _ = merge.merge_options(template, annotations, translated, namespace)
        options, _ = needs.add_rendered_secrets(written, namespace)
    except PodDenied:  # a pod that is already injected is not denied for its annotations
        return None
    if written.limits_secrets:
        return None
    named = names.qualified((*options.secrets, *options.replace_secrets), namespace)
    has_template_file = any(rule.template_file for rule in options.rules)
    return replace(pods, named=named if options.limits_secrets else None, has_template_file=has_template_file)
