"""Tells from a Kubernetes Secret's metadata who keeps writing it. A copy in the store does not follow such writes.

The metadata may come from a user's file, so any shape is accepted. Only object names are ever quoted from it, because
an annotation can hold the Secret's values.
"""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftsafe.kube import ownership, pod_status

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9.-]{0,252}")
_MANAGED_BY: Final = "app.kubernetes.io/managed-by"
CERT_MANAGER: Final = "cert-manager"
_CONTROLLER_MARKS: Final = {
    "cert-manager.io/certificate-name": CERT_MANAGER,
    "controller.cert-manager.io/fao": CERT_MANAGER,
    "reconcile.external-secrets.io/data-hash": "External Secrets",
    "reconcile.external-secrets.io/created-by": "External Secrets",
    "reconcile.external-secrets.io/managed": "External Secrets",
    "sealedsecrets.bitnami.com/managed": "Sealed Secrets",
    "sealedsecrets.bitnami.com/patch": "Sealed Secrets",
    "sealedsecrets.bitnami.com/skip-set-owner-references": "Sealed Secrets",
    "eck.k8s.elastic.co/owner-name": "the ECK operator",
    "common.k8s.elastic.co/type": "the ECK operator",
    "secrets-store.csi.k8s.io/managed": "the Secrets Store CSI Driver",
    "secrets.hashicorp.com/vso-ownerRefUID": "the Vault Secrets Operator",
    "operator.1password.io/item-path": "the 1Password operator",
    "secrets.doppler.com/version": "the Doppler operator",
    "secrets.infisical.com/version": "the Infisical operator",
    "service.beta.openshift.io/originating-service-name": "OpenShift's service CA",
    "reflector.v1.k8s.emberstack.com/reflects": "Reflector",
    "replicator.v1.mittwald.de/replicate-from": "kubernetes-replicator",
    "replicator.v1.mittwald.de/replicated-at": "kubernetes-replicator",
    "kubed.appscode.com/origin": "Config Syncer",
    "generate.kyverno.io/policy-name": "Kyverno",
}
"""The keys of labels and annotations on the Secrets that a controller writes."""
_ZALANDO_SUFFIX: Final = ".acid.zalan.do"
_CONTROLLER_SUFFIXES: Final = ("operator", "controller")
_DEPLOYERS: Final = ("argocd-controller", "argocd-application-controller", "helm-controller", "kustomize-controller")
_GITOPS_MARKS: Final = {
    "argocd.argoproj.io/tracking-id": "Argo CD",
    "argocd.argoproj.io/instance": "Argo CD",
    "kustomize.toolkit.fluxcd.io/name": "Flux",
}


class Writer(NamedTuple):
    name: str
    """For use in a sentence, such as "cert-manager" or "the Helm release web"."""
    is_controller: bool
    """Whether it can write a new value at any time. Otherwise it does when somebody deploys a change."""


def writer_of(metadata: Mapping[str, Any]) -> Writer | None:
    """Return who keeps writing the Secret with this `metadata`, or None if that shows nobody.

    Controllers come first, because they often copy the labels of an object that a deployment tool has created.
    """
    marks = {**_mapping(metadata.get("labels")), **_mapping(metadata.get("annotations"))}
    if controller := _marked_by(marks, _CONTROLLER_MARKS) or _owner(metadata.get("ownerReferences")):
        return Writer(controller, is_controller=True)
    if marks.get("application") == "spilo" or _name(metadata.get("name")).endswith(_ZALANDO_SUFFIX):
        return Writer("Zalando's Postgres operator", is_controller=True)
    if controller := _writing_controller(metadata.get("managedFields")):
        return Writer(controller, is_controller=True)
    if release := _name(marks.get(ownership.RELEASE)):
        return Writer(f"the Helm release {release}", is_controller=False)
    if tool := _marked_by(marks, _GITOPS_MARKS) or _marked_by(marks, {"helm.sh/hook": "Helm"}):
        return Writer(tool, is_controller=False)
    if manager := _name(marks.get(_MANAGED_BY)):
        return Writer(manager, is_controller=manager.endswith(_CONTROLLER_SUFFIXES))
    return None


def written_ms(metadata: Mapping[str, Any]) -> int:
    """Return when a client that has set values last wrote a Secret that the API server has returned, or 0."""
    entries = (each for each in metadata.get("managedFields") or () if "f:data" in (each.get("fieldsV1") or ()))
    return max((pod_status.ms(each.get("time")) for each in entries), default=0)


def is_deployed_from_git(marks: Mapping[str, Any]) -> bool:
    """Return whether these labels and annotations name Flux or Argo CD, which can undo a change by themselves."""
    return bool(_marked_by(marks, _GITOPS_MARKS))


def _marked_by(marks: Mapping[str, Any], writers: Mapping[str, str]) -> str:
    return next((writer for key, writer in writers.items() if marks.get(key, "false") != "false"), "")


def _owner(references: object) -> str:
    """Name the controller of a custom resource that owns the Secret. Built-in owners only get it deleted with them."""
    owners = [_mapping(each) for each in references] if isinstance(references, list) else []
    for owner in sorted(owners, key=lambda each: not each.get("controller")):
        group = str(owner.get("apiVersion")).rpartition("/")[0]
        kind = owner.get("kind")
        name = owner.get("name")
        if "." in group and _name(kind) and _name(name):
            return f"the controller of {kind} {name}"
    return ""


def _writing_controller(managers: object) -> str:
    """Name an operator that leaves no mark, but has written the values. Those of GitOps tools only deploy."""
    for entry in map(_mapping, managers if isinstance(managers, list) else ()):
        name = _name(entry.get("manager"))
        if (
            name.endswith(_CONTROLLER_SUFFIXES)
            and name not in _DEPLOYERS
            and "f:data" in _mapping(entry.get("fieldsV1"))
        ):
            return "a controller" if name == "controller" else name
    return ""


def _mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}


def _name(value: object) -> str:
    return value if isinstance(value, str) and _NAME.fullmatch(value) else ""
