"""Finds the pod templates among the manifests that name another Secret than was meant."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.finding import Finding, Level
from raftsafe.cli.doctor.moves import leftovers, references
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload
from raftsafe.cli.doctor.moves.scene import Scene

_HASHED: Final = re.compile(r"(.+)-[2456789bcdfghkmt]{10}")
"""The name of a Secret that Kustomize generates."""
_WITHOUT_SECRETS: Final = ("raftsafe.io", "k8s.io", "monitoring.coreos.com", "keda.sh", "cert-manager.io")
"""The API groups whose objects produce no Secret, or only one that `references.written_by` knows."""
_SERVING_CERTIFICATE: Final = "service.beta.openshift.io/serving-cert-secret-name"


def secrets(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report each required Secret that exists nowhere, and each that has lost its replacement with its name."""
    declared = _declared(each for each in scene.manifests if not each.is_idle_hook)
    declared_later = _declared(scene.manifests)
    creator = next(filter(_may_create_secrets, scene.manifests), None)
    replaced = leftovers.replaced_secrets(workloads)
    for workload in workloads:
        source = workload.source
        required = {each.secret: each for each in reversed(references.find(source)) if not each.optional}
        for name, reference in sorted(required.items()):
            if reference.use != "replaceable" or name in replaced or leftovers.is_stored(scene, name):
                continue  # `leftovers` reports these
            subject = source.at(*reference.path)
            short_name = name.partition("/")[2]
            is_declared = name in (declared_later if source.is_idle_hook else declared)
            if not is_declared and scene.has_kubernetes_secret(name) is False:
                what = f"{subject} needs the Secret {short_name}, which is in neither the cluster nor the input"
                remedy = f"correct the name or create it, unless {creator.title} does" if creator else ""
                level: Level = "warn" if creator or source.is_test or _is_switched_off(source) else "FAIL"
                yield about(
                    source,
                    "references",
                    level,
                    what,
                    remedy or "correct the name, or create the Secret",
                    cause=f"no {name}",
                )
            elif former := _former_name(name, workload):
                what = f"{subject} reads the Kubernetes Secret {short_name}, while {REPLACE} lists {former}"
                remedy = (
                    "Kustomize renames a Secret whose generator changes; refer to the stored name, without a generator"
                )
                yield about(source, "references", "FAIL", what, remedy, cause=f"{name} is renamed")


def _is_switched_off(source: Object) -> bool:
    """Charts turn a feature off by starting no pods for it, and then omit its Secret."""
    spec = source.body.get("spec") or {}
    return spec.get("replicas") == 0 or spec.get("parallelism") == 0 or spec.get("suspend") is True


def _declared(manifests: Iterable[Object]) -> set[str]:
    """Return the Secrets that these objects are or produce."""
    return {
        name
        for each in manifests
        for name in (references.written_by(each), f"{each.namespace}/{each.annotations.get(_SERVING_CERTIFICATE)}")
    }


def _former_name(name: str, workload: Workload) -> str:
    """Return the replaced Secret that has the same name but for its hash, if the pods no longer refer to it."""
    stem = _HASHED.sub(r"\1", name)
    unused = sorted(workload.replaced - workload.referenced)
    return next((each.partition("/")[2] for each in unused if _HASHED.sub(r"\1", each) == stem), "")


def _may_create_secrets(source: Object) -> bool:
    """Return whether it is the resource of an unknown operator, or a role that lets a program create Secrets."""
    if source.kind in ("Role", "ClusterRole"):
        return any(
            {"secrets", "*"}.intersection(rule.get("resources", ()))
            and {"create", "*"}.intersection(rule.get("verbs", ()))
            for rule in source.body.get("rules") or ()
        )
    group = (dig(source.body, "apiVersion") or "").rpartition("/")[0]
    return "." in group and not group.endswith(_WITHOUT_SECRETS) and not references.written_by(source)
