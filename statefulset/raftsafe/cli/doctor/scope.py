"""Limits the facts to what concerns one namespace: its pods, the secrets that it owns or gets, and the store itself."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

import msgspec

from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.client.rollouts.hung_pods import HungPods
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube.documents import Document


def only_in(namespace: str, facts: Facts) -> Facts:
    """Leave out the pods and secrets of other namespaces.

    A test fails for a fact that is neither limited here, nor listed there with the reason why it may stay whole.
    """

    def concerns(secret: Secret) -> bool:
        return not {namespace, "*"}.isdisjoint(map(_namespace_of, (secret.name, *secret.grants)))

    secrets = _kept(facts.secrets, concerns)
    shared = set() if isinstance(secrets, Unknown) else {secret.name for secret in secrets}

    def is_own(name: str) -> bool:
        return _namespace_of(name) == namespace or name in shared

    quotas = facts.quotas
    if not isinstance(quotas, Unknown):
        own = tuple(each for each in quotas.namespaces if each.namespace == namespace)
        quotas = msgspec.structs.replace(quotas, namespaces=own, store=quotas.store if own else None)
    return replace(
        facts,
        installed=facts.installed if isinstance(facts.installed, Unknown) else _installed(namespace, facts.installed),
        sidecars=_kept(facts.sidecars, lambda sidecar: sidecar.namespace == namespace),
        secrets=secrets,
        generated=_kept(facts.generated, concerns),
        with_applier=_kept(facts.with_applier, concerns),
        expiring=_kept(facts.expiring, concerns),
        canaries=_by_name(facts.canaries, is_own),
        canary_gaps=_by_name(facts.canary_gaps, is_own),
        login_risks=_by_name(facts.login_risks, is_own),
        crashes=[
            each
            for each in facts.crashes
            if (each.namespace == namespace if isinstance(each, HungPods) else is_own(each.secret))
        ],
        quotas=quotas,
    )


def _installed(namespace: str, installed: Installed) -> Installed:
    def is_own(name: str) -> bool:
        return _namespace_of(name) == namespace

    def is_inside(document: Document) -> bool:
        return bool(document["metadata"].get("namespace") == namespace)

    return replace(
        installed,
        pending_pods=_kept(installed.pending_pods, lambda pair: is_inside(pair[0])),
        not_injected=_kept(installed.not_injected, is_own),
        safesecrets=_kept(installed.safesecrets, is_inside),
        failed_creations=_kept(installed.failed_creations, lambda e: e["involvedObject"].get("namespace") == namespace),
        running_pods=_kept(installed.running_pods, lambda pod: pod.namespace == namespace),
        next_pods=_kept(installed.next_pods, lambda pods: pods.namespace == namespace),
        roles_losing_reveal=_kept(installed.roles_losing_reveal, lambda role: role.get("namespace") == namespace),
        cut_off={pod: cause for pod, cause in installed.cut_off.items() if is_own(pod)},
        client_priorities=_by_name(installed.client_priorities, is_own),
        left_out=[(check, where) for check, where in installed.left_out if where == namespace],
    )


def _namespace_of(name: str) -> str:
    return name.partition("/")[0]


def _kept[Item](items: Iterable[Item] | Unknown, keep: Callable[[Item], bool]) -> list[Item] | Unknown:
    return items if isinstance(items, Unknown) else list(filter(keep, items))


def _by_name[Item](items: Mapping[str, Item] | Unknown, keep: Callable[[str], bool]) -> dict[str, Item] | Unknown:
    return items if isinstance(items, Unknown) else {name: item for name, item in items.items() if keep(name)}
