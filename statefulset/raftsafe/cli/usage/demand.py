"""Decides which secrets pods and pod templates ask for. Pure.

A secret that is called unused gets deleted, so every doubt counts as a use. For example, a template uses a secret that
it names even if the grant or `raftsafe.io/inject` is missing.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from raftsafe.control.injector import merge, vault
from raftsafe.control.injector.annotations import INJECT, PREFIX, PodDenied
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube import pods as specs
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pod import decode
from raftsafe.model.kube.pods import list_items
from raftsafe.sidecar.wire import names

_WORD: Final = re.compile(r"[a-z0-9./-]+")
_QUOTED: Final = re.compile(r"""(?<=["'])[a-z0-9./-]+(?=["'])""")
"""In a template, any string may be a secret's name."""


class Demand:
    """Which of the objects that were added ask for what. `store` is the store's namespace.

    A *user* is the workload that such an object belongs to, in words, such as "CronJob shop/nightly".
    """

    def __init__(self, store: str) -> None:
        self._store = store
        self._by_name: dict[str, set[str]] = defaultdict(set)
        self._by_grant: dict[str, set[str]] = defaultdict(set)
        """The users that get everything that they are granted, by each grant that matches them."""
        self._by_namespace: dict[str, set[str]] = defaultdict(set)
        """Those of them whose service account is unknown."""

    def includes(self, secret: Secret) -> bool:
        return bool(self.users(secret))

    def users(self, secret: Secret) -> set[str]:
        found = set(self._by_name.get(secret.name, ()))
        for grant in secret.grants:
            found.update(self._by_grant.get(grant, ()))
            found.update(self._by_namespace.get(grant.partition("/")[0], ()))
        return found

    def add(self, resource: Document, kind: str = "Pod") -> None:
        """Add a pod, or one of Kubernetes' own workloads."""
        namespace = resource["metadata"]["namespace"]
        user = _user(resource, kind)
        for template in _templates(resource):
            self._add_template(template, namespace, user, default_account="default")

    def add_custom(self, resource: Document, namespaces: Collection[str], kind: str = "") -> None:
        """Add a custom resource, whose pods run in one of these namespaces.

        Its operator may choose their service account, and may copy the resource's own annotations to them.
        """
        for template in _templates(resource, is_custom=True):
            for namespace in namespaces:
                self._add_template(template, namespace, _user(resource, kind), default_account="")

    def _add_template(self, template: Document, namespace: str, user: str, *, default_account: str) -> None:
        pod = decode(template)
        sidecars = specs.environments(pod, self._store)
        named, is_limited = _from_annotations(template, pod.metadata.annotations, namespace)
        for environment in sidecars:
            named.update(_from_settings(environment))
        for name in names.qualified(named, namespace):
            self._by_name[name].add(user)

        if sidecars:
            takes_all = any(not environment.get("SAFE_SECRETS") for environment in sidecars)
        else:
            inject = (pod.metadata.labels | pod.metadata.annotations).get(INJECT, "false")
            takes_all = inject != "false" and not is_limited
        spec = template["spec"]
        account = spec.get("serviceAccountName") or spec.get("serviceAccount") or default_account
        # In a custom resource, the account can be a placeholder, such as {{inputs.account}}.
        if takes_all and kube_paths.is_object_name(str(account)):
            for grant in (f"{namespace}/{account}", f"{namespace}/*", f"*/{account}", "*/*"):
                self._by_grant[grant].add(user)
        elif takes_all:
            self._by_namespace[namespace].add(user)
            self._by_namespace["*"].add(user)


def _user(resource: Document, kind: str) -> str:
    """Name the workload of an object, so that a Deployment and its pods count as one."""
    metadata = decode({"metadata": resource.get("metadata") or {}}).metadata
    name = metadata.name
    if metadata.controller is not None:
        kind = metadata.workload.kind
        name = metadata.workload.name
    return f"{kind} {metadata.namespace}/{name}" if metadata.namespace else f"{kind} {name}"


def _templates(resource: Document, *, is_custom: bool = False) -> Iterator[Document]:
    """Yield each pod template, at any depth."""
    remaining: list[Any] = [{key: part for key, part in resource.items() if key != "status"}]
    while remaining:
        part = remaining.pop()
        if isinstance(part, list):
            remaining += part
        elif isinstance(part, dict) and _is_template(part):
            yield part
            if is_custom:  # a Prometheus has `podMetadata` beside its `containers`
                remaining.append(part["spec"])
        elif isinstance(part, dict):
            if is_custom:
                yield from _bare_metadata(part)
            remaining += part.values()


def _bare_metadata(part: Document) -> Iterator[Document]:
    """Yield a template for the metadata that a custom resource has without a pod spec, as in `podAnnotations`."""
    labels: dict[str, Any] = {}
    annotation_sets = []
    for key, value in part.items():
        if not isinstance(value, dict) or key == "matchLabels":
            continue
        if key.lower().endswith("labels"):
            labels |= value
        elif any(name.startswith((PREFIX, vault.VAULT)) for name in value):
            annotation_sets.append(value)
    if INJECT in labels and not annotation_sets:
        annotation_sets.append({})
    for found in annotation_sets:
        yield {"metadata": {"annotations": found, "labels": labels}, "spec": {"containers": []}}


def _is_template(part: Document) -> bool:
    return isinstance(part.get("spec"), dict) and "containers" in part["spec"]


def _from_annotations(template: Document, annotations: Mapping[str, str], namespace: str) -> tuple[set[str], bool]:
    """Return the secrets that annotations name, and whether the webhook limits the pod to those."""
    texts = [text for key, text in annotations.items() if key.startswith((PREFIX, vault.VAULT))]
    if not texts:
        return set(), False
    try:
        translated = vault.translate(annotations, namespace)
        options, _ = merge.merge_options(template, annotations, translated, namespace)
        named = {*options.replace_secrets, *_from_settings(options.environment)}
        named.update(name for rule in options.rules for name in rule.secrets)  # raises for invalid rules
    except PodDenied, KeyError, TypeError, AttributeError:  # nobody validates the template in a custom resource
        return {word for text in texts for word in _WORD.findall(text)}, False
    return named, options.limits_secrets or specs.names_any(annotations)


def _from_settings(environment: Mapping[str, str]) -> Iterator[str]:
    """Yield the secrets that a sidecar's settings name."""
    yield from list_items(environment.get("SAFE_SECRETS", ""))
    for rule in specs.rules_of(environment):
        yield from rule.secrets
        yield from _QUOTED.findall(rule.template)
    replaced = specs.replacement_of(environment)
    if replaced:
        yield from replaced.referenced()
