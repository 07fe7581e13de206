"""Builds the shell commands that remedies suggest, adapted to the examined installation. Performs no cluster I/O.

A `spec` is the spec of a StatefulSet or a Deployment.
"""

import functools
from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftsafe.cli.doctor.facts import Facts, Installed
from raftsafe.install import manifests, released
from raftsafe.install.installation import CONTROL, NAMESPACE, STATEFULSET, STRICT_REVEAL
from raftsafe.kube import ownership
from raftsafe.model import shell

_FLAG_OPTIONS: Final = {
    "SAFE_REQUIRE_POD_TOKENS": "--require-pod-tokens",
    STRICT_REVEAL: "--strict-reveal",
    "SAFE_VAULT_JSON": "--vault-json",
}
"""Boolean environment variables, and the flags of `safe install` that turn them on."""
_VALUE_OPTIONS: Final = {
    manifests.SIDECAR: "--sidecar-image",
    "SAFE_QUOTA": "--quota",
    "SAFE_REPLACE_AFTER": "--replace-after",
    "SAFE_WEBHOOK_PORT": "--webhook-port",
}
"""Environment variables, and the options of `safe install` that set them."""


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


def reapply(facts: Facts, *, other_sidecar: bool = False, strict_reveal: bool = False) -> str:
    """Format the command that reapplies the manifests with the options that they were installed with.

    An omitted option would revert to its default, for example from five store nodes to three. With `other_sidecar`,
    the command also sets the sidecar's image, for which it has the placeholder IMAGE. With `strict_reveal`, it
    also turns that on.
    """
    documents = facts.installed.documents if isinstance(facts.installed, Installed) else {}
    statefulset = documents.get(f"StatefulSet {STATEFULSET}")
    control = documents.get(f"Deployment {CONTROL}")
    annotations = ownership.annotations_of(statefulset or {})
    # Helm sets this annotation on the objects of a release.
    if release := annotations.get(ownership.RELEASE):
        namespace = annotations.get(ownership.RELEASE_NAMESPACE, facts.namespace)
        value = " --set images.sidecar=IMAGE" if other_sidecar else ""
        value += " --set strictReveal=true" if strict_reveal else ""
        return f"`helm -n {shell.names(namespace)} upgrade {shell.names(release)} CHART --reuse-values{value}`"
    options = list(_install_options(statefulset, control))
    if other_sidecar:
        options = [
            *(option for option in options if not option.startswith("--sidecar-image ")),
            "--sidecar-image IMAGE",
        ]
    if strict_reveal and "--strict-reveal" not in options:
        options.append("--strict-reveal")
    if facts.namespace != NAMESPACE:
        options.insert(0, f"--namespace {facts.namespace}")
    return f"`{' '.join(['safe install', *options])} | kubectl apply -f -`"


def sidecar_image(facts: Facts) -> str:
    """Return the sidecar image that safe-control injects into new pods, or "" if it is unknown."""
    documents = facts.installed.documents if isinstance(facts.installed, Installed) else {}
    control = documents.get(f"Deployment {CONTROL}")
    return env_value(control["spec"], manifests.SIDECAR) if control and "template" in control["spec"] else ""


def _install_options(statefulset: Any, control: Any) -> Iterator[str]:
    """Yield the `safe install` options that reproduce the live StatefulSet and Deployment. Either may be None."""
    defaults = {document["kind"]: document for document in default_manifests()}
    if statefulset is not None and "template" in statefulset["spec"]:
        default = defaults["StatefulSet"]["spec"]
        spec = statefulset["spec"]
        if len(peers := _peers(spec)) != len(_peers(default)) and len(peers) in manifests.REPLICAS:
            yield f"--replicas {len(peers)}"
        if (image := main_container(spec).get("image")) != main_container(default)["image"]:
            yield f"--image {shell.names(str(image))}"
        claims = spec.get("volumeClaimTemplates")
        if not claims:
            yield "--ephemeral"
        else:
            yield from _storage_options(claims[0]["spec"], default["volumeClaimTemplates"][0]["spec"])
        if "runAsUser" not in spec["template"]["spec"].get("securityContext", {}):
            yield "--assigned-user"
        yield from _env_options(spec, default)
        if has_kms(statefulset):
            yield "--kms FILE"
    if control is not None and "template" in control["spec"]:
        default = defaults["Deployment"]["spec"]
        spec = control["spec"]
        if (image := main_container(spec).get("image")) != main_container(default)["image"]:
            yield f"--control-image {shell.names(str(image))}"
        yield from _env_options(spec, default)


def _env_options(spec: Any, default: Any) -> Iterator[str]:
    """Yield the `safe install` options for the environment variables that differ from the defaults."""
    for name, option in _VALUE_OPTIONS.items():
        if (value := env_value(spec, name)) not in ("", env_value(default, name)):
            yield f"{option} {shell.quoted(value)}"
    yield from (option for name, option in _FLAG_OPTIONS.items() if env_value(spec, name) == "true")


def _storage_options(claim: Any, default: Any) -> Iterator[str]:
    """Yield the `safe install` options for a PVC template's StorageClass and size, if they are not the defaults."""
    if "storageClassName" in claim:
        # An empty name means no StorageClass.
        yield f"--storage-class {shell.quoted(claim['storageClassName'] or '')}"
    if (size := claim["resources"]["requests"]["storage"]) != default["resources"]["requests"]["storage"]:
        yield f"--storage-size {size}"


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
