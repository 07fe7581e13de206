"""Builds the shell commands that remedies suggest, adapted to the examined installation. Performs no cluster I/O.

A `spec` is the spec of a StatefulSet or a Deployment.
"""

import functools
from collections.abc import Sequence
from typing import Any

from raftsafe.cli.doctor.facts import Facts, Installed
from raftsafe.install import manifests, released
from raftsafe.install.installation import CONTROL, NAMESPACE, STATEFULSET
from raftsafe.kube import ownership
from raftsafe.model import shell


@functools.cache
def default_manifests() -> Sequence[Any]:
    """Return the manifests that `safe install` prints without options. Do not modify the cached result."""
    options = manifests.Options(
        image=released.image("node"), control_image=released.image("control"), sidecar_image=released.image("sidecar")
    )
    return manifests.install(manifests.load(), options)


def kubectl(facts: Facts, command: str) -> str:
    """Format a kubectl command for the store's namespace."""
    return f"`kubectl -n {facts.namespace} {command}`"


def on_pod(verb: str, namespace: str, pod: str, *options: str) -> str:
    """Format a kubectl command for a team's pod. A sidecar whose token names no pod can report any name."""
    return f"`kubectl -n {shell.names(namespace)} {verb} {shell.names(pod)} {shell.quoted(*options)}".rstrip() + "`"


def safe(facts: Facts, command: str) -> str:
    """Format a `safe` command for the examined store, with its namespace and the context that the user chose."""
    context = f" --context {shell.quoted(facts.context)}" if facts.context else ""
    namespace = "" if facts.namespace == NAMESPACE else f" --store-namespace {facts.namespace}"
    return f"`safe{context}{namespace} {command}`"


def reapply(facts: Facts, *, other_sidecar: bool = False) -> str:
    """Format the command that reapplies the manifests. With `other_sidecar`, it also sets the sidecar's image, for
    which it has the placeholder IMAGE.
    """
    documents = facts.installed.documents if isinstance(facts.installed, Installed) else {}
    annotations = ownership.annotations_of(documents.get(f"StatefulSet {STATEFULSET}", {}))
    # Helm sets this annotation on the objects of a release.
    if release := annotations.get(ownership.RELEASE):
        namespace = annotations.get(ownership.RELEASE_NAMESPACE, facts.namespace)
        value = " --set images.sidecar=IMAGE" if other_sidecar else ""
        return (
            f"`helm -n {shell.names(namespace)} upgrade {shell.names(release)} CHART --reset-then-reuse-values{value}`"
        )
    option = " --sidecar-image IMAGE" if other_sidecar else ""
    return safe(facts, f"install{option} | kubectl apply -f -")


def sidecar_image(facts: Facts) -> str:
    """Return the sidecar image that safe-control injects into new pods, or "" if it is unknown."""
    documents = facts.installed.documents if isinstance(facts.installed, Installed) else {}
    control = documents.get(f"Deployment {CONTROL}")
    return env_value(control["spec"], manifests.SIDECAR) if control and "template" in control["spec"] else ""


def has_kms(statefulset: Any) -> bool:
    """Return whether the pods of this StatefulSet, which may be None, run a KMS plugin."""
    return bool(statefulset and "template" in statefulset["spec"] and env_value(statefulset["spec"], "SAFE_KMS_SOCKET"))


def configured_size(statefulset: Any) -> int:
    """Return how many members the StatefulSet is configured for, regardless of its current replicas."""
    return len(_peers(statefulset["spec"])) or manifests.REPLICAS[0]


def _peers(spec: Any) -> list[str]:
    """Return the addresses of the members that the StatefulSet's SAFE_PEERS lists."""
    return [peer for peer in env_value(spec, "SAFE_PEERS").split(",") if peer]


def env_value(spec: Any, name: str) -> str:
    """Return the value of an environment variable of the main container, or "" if it is not set."""
    return next(
        (str(entry.get("value", "")) for entry in main_container(spec).get("env") or () if entry["name"] == name), ""
    )


def main_container(spec: Any) -> Any:
    """Return the main container, which is the first one in the pod template."""
    return (spec["template"]["spec"].get("containers") or [{}])[0]
